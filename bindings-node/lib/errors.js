'use strict';
// Errors as users see them: SpanlogError for errors of the Rust core, and classes of Node.js for
// invalid arguments. All of them have a string `code`.

const { isNativeError } = require('node:util').types;
const { addToJson, pickFields } = require('./json');

/** Fields that are bigints. JSON contains them as strings. */
const BIGINTS = ['offset', 'limit'];

/** An error of the Rust core. */
class SpanlogError extends Error {
  constructor({ kind, message, path, range, topic, errno, ...numbers }) {
    super(message);
    this.code = `SPANLOG_${kind.toUpperCase()}`;
    if (path != null) this.path = path;
    for (const name of BIGINTS) {
      if (numbers[name] != null) this[name] = BigInt(numbers[name]);
    }
    if (range != null) {
      this.range = addToJson({ start: BigInt(range.start), end: BigInt(range.end) });
    }
    if (topic != null) this.topic = topic;
    if (errno != null) this.errno = errno;
  }

  get name() {
    return 'SpanlogError';
  }

  toJSON() {
    return pickFields(
      this,
      ['name', 'code', 'message', 'path', 'offset', 'limit', 'range', 'topic', 'errno'],
    );
  }
}

/** Creates the error for an argument of the wrong type. */
function wrongType(message) {
  return Object.assign(new TypeError(message), { code: 'SPANLOG_INVALID' });
}

/** Creates the error for a number that is out of range. */
function outOfRange(message) {
  return Object.assign(new RangeError(message), { code: 'SPANLOG_INVALID' });
}

/** Creates the error for a call on a closed handle. */
function closed(what = 'store') {
  return new SpanlogError({ kind: 'closed', message: `closed: the ${what} was closed` });
}

/** Handles an error in an iteration: closing ends it, and any other error is thrown again. */
function endIfClosed(error) {
  if (error?.code !== 'SPANLOG_CLOSED') throw error;
}

/**
 * Converts an error of the native module, which contains its fields as JSON, to the error that
 * users see. The error need not be an instance of this file's `Error`: Jest loads the package into
 * a context with its own globals.
 */
function toPublicError(error) {
  if (!isNativeError(error) || error.code?.startsWith?.('SPANLOG_')) return error;
  if (error.message.startsWith('{"')) return new SpanlogError(JSON.parse(error.message));
  if (/^InvalidArg$|Expected$/.test(error.code)) return wrongType(error.message);
  return new SpanlogError({ kind: 'internal', message: `internal: ${error.message}` });
}

/** Calls the native module and converts its errors. */
function native(call) {
  try {
    return call();
  } catch (error) {
    throw toPublicError(error);
  }
}

/** Like `native`, for calls that return a promise. */
async function nativeAsync(call) {
  try {
    return await call();
  } catch (error) {
    throw toPublicError(error);
  }
}

module.exports = {
  SpanlogError, closed, endIfClosed, native, nativeAsync, outOfRange, toPublicError, wrongType,
};
