'use strict';
// Conversion to JSON of objects whose fields are getters or bigints.

/** Returns a plain object with these fields. Bigints become strings, because JSON has none. */
function pickFields(object, names) {
  return Object.fromEntries(names.map((name) => [name, toJsonValue(object[name])]));
}

function toJsonValue(value) {
  if (typeof value === 'bigint') return String(value);
  return value?.constructor === Object ? pickFields(value, Object.keys(value)) : value;
}

function toJSON() {
  return pickFields(this, Object.keys(this));
}

/** Gives each part of a report that contains a bigint a hidden `toJSON`. Returns the report. */
function addToJson(report) {
  if (typeof report !== 'object') return report;
  const values = Object.values(report).map(addToJson);
  if (!values.some((value) => typeof value === 'bigint')) return report;
  return Object.defineProperty(report, 'toJSON', { value: toJSON });
}

/** Where a message was stored. It inherits `toJSON`, because `addToJson` would slow appends. */
class Receipt {
  constructor(position, queueOffset, end, storeMs, isDuplicate) {
    this.position = position;
    this.queueOffset = queueOffset;
    this.end = end;
    this.storeMs = storeMs;
    this.isDuplicate = isDuplicate;
  }
}
Object.defineProperty(Receipt.prototype, 'toJSON', { value: toJSON });

module.exports = { Receipt, addToJson, pickFields };
