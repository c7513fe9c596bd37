'use strict';
// Verification of a store.

const { native, nativeAsync } = require('./errors');
const { parseReport } = require('./numbers');

/** Runs the verification that `start` creates, and returns its result. */
async function run(start, { signal, onProgress }) {
  signal?.throwIfAborted();
  const verification = native(start);
  for (;;) {
    const result = parseReport(await nativeAsync(() => verification.step()));
    if (result.findings) return result;
    signal?.throwIfAborted();
    onProgress?.(result);
  }
}

module.exports = { run };
