'use strict';
// Errors of this package have the class and the codes of spanlog's.

const { SpanlogError } = require('spanlog');

/** Creates an error with the code `SPANLOG_` and `kind` in uppercase. */
function failure(kind, message) {
  return new SpanlogError({ kind, message });
}

/** Reports an error that no call can return. */
function warn(action, error) {
  process.emitWarning(`failed to ${action}: ${error.message}`, 'SpanlogWarning', error.code);
}

/** Calls `run`, and reports its error as a warning. */
function attempt(action, run) {
  try {
    return run();
  } catch (error) {
    // An error of the table gets its message in an earlier microtask.
    queueMicrotask(() => warn(action, error));
    return undefined;
  }
}

module.exports = { attempt, failure, warn };
