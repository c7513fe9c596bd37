'use strict';
// Conversion of numbers. Positions and queue offsets are returned as bigints, and accepted as
// bigints or as integers up to 2^53 - 1. Times, sizes and counts are numbers.

const { outOfRange, wrongType } = require('./errors');
const { addToJson } = require('./json');

const MAX_U64 = 2n ** 64n - 1n;

/** Converts a position or queue offset to a bigint. */
function toOffset(name, value) {
  if (typeof value === 'bigint') {
    if (value >= 0n && value <= MAX_U64) return value;
  } else if (typeof value !== 'number') {
    throw wrongType(`${name} must be a bigint or an integer, not ${typeof value}`);
  } else if (Number.isSafeInteger(value) && value >= 0) {
    return BigInt(value);
  }
  throw outOfRange(`${name} is ${value}: it must be from 0 to 2^64 - 1, and a bigint from 2^53 on`);
}

/** Checks an integer. Returns `preset` if it is undefined. */
function toInteger(name, value, preset, max = Number.MAX_SAFE_INTEGER, min = 0) {
  if (value === undefined) return preset;
  if (typeof value !== 'number') throw wrongType(`${name} must be a number, not ${typeof value}`);
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw outOfRange(`${name} is ${value}: it must be an integer from ${min} to ${max}`);
}

/** Checks a duration in milliseconds. A fraction is rounded up, so that only 0 becomes 0. */
function toDuration(name, value, preset, max, min) {
  const isPositive = typeof value === 'number' && value > 0;
  return toInteger(name, isPositive ? Math.ceil(value) : value, preset, max, min);
}

/** Checks a time in milliseconds since 1970. By default it rounds down, like the store's clock. */
function toTime(name, value, round = Math.floor) {
  return toInteger(name, typeof value === 'number' ? round(value) : value);
}

/** Like `toTime`, for a time to search for. An infinite one is before or after all messages. */
function toSearchTime(name, value) {
  if (value === Infinity) return Number.MAX_SAFE_INTEGER;
  return value === -Infinity ? 0 : toTime(name, value);
}

/** Fields of results that are bigints. */
const BIGINTS = new Set([
  'limit', 'preparedPosition',
  // Generated from the reports (bigints):
  'acknowledged', 'appended', 'base', 'device', 'divergedAt', 'end', 'flushed', 'indexed',
  'leaderEnd', 'leaderStart', 'max', 'min', 'next', 'offset', 'position', 'queueOffset', 'reading',
  'scannedFrom', 'start',
  // End of the generated lines.
]);

/**
 * Parses a result of the native module. Converts the names of fields to camel case, and omits
 * fields that are null. `JSON.stringify` accepts the result.
 */
function parseReport(text) {
  // Quotes within strings are escaped, so only fields match. JSON.parse would round large numbers.
  const converted = text.replace(/"(\w+)":(\d*)/g, (_, field, digits) => {
    const name = field.replace(/_(.)/g, (_pair, letter) => letter.toUpperCase());
    return `"${name}":${digits !== '' && BIGINTS.has(name) ? `"${digits}"` : digits}`;
  });
  const report = JSON.parse(converted, (name, value) => {
    if (value === null) return undefined;
    return typeof value === 'string' && BIGINTS.has(name) ? BigInt(value) : value;
  });
  return addToJson(report);
}

/**
 * Converts arguments to JSON for the native module. Throws for values that JSON would omit or
 * change.
 */
function toJson(args) {
  return JSON.stringify(args, (name, value) => {
    if (typeof value === 'bigint') return String(value);
    if (typeof value === 'number' && !Number.isFinite(value)) {
      throw outOfRange(`${name} is ${value}`);
    }
    if (typeof value === 'function' || typeof value === 'symbol') {
      throw wrongType(`${name} must not be a ${typeof value}`);
    }
    return value;
  });
}

const MAX_U32 = 2 ** 32 - 1;
const MAX_I32 = 2 ** 31 - 1;
const MIN_I32 = -(2 ** 31);

module.exports = {
  MAX_I32, MAX_U32, MAX_U64, MIN_I32, parseReport, toDuration, toInteger, toJson, toOffset,
  toSearchTime, toTime,
};
