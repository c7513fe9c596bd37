'use strict';
// Small stores. `cargo xtask test mqtt` deletes the temporary directory.

const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { SpanlogPersistence } = require('aedes-persistence-spanlog');

const SEGMENT_SIZE = 64 << 10;
const newRoot = () => fs.mkdtempSync(path.join(os.tmpdir(), 'mqtt-'));
const range = (length) => Array.from({ length }, (_, index) => index);

function createPersistence(root = newRoot(), options = {}) {
  const sizes = { segmentSize: SEGMENT_SIZE, queueFileSize: '100kB' };
  return new SpanlogPersistence(root, { ...sizes, ...options });
}

/** Opens a persistence without a broker. */
async function open(root, options) {
  const persistence = createPersistence(root, options);
  await persistence.setup({ id: 'broker' });
  return persistence;
}

function setUsage({ store }, percent) {
  const usage = { usedBytes: percent * 1e9, availableBytes: (100 - percent) * 1e9 };
  return store.setUsage(store.disks()[0].path, usage);
}

async function until(condition) {
  while (!await condition()) await sleep(2);
}

/** Returns a function that lists the messages of the test's warnings, which are not printed. */
function captureWarnings(t) {
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  return () => mock.calls.map((call) => call.arguments)
    .filter(([, type]) => type === 'SpanlogWarning').map(([message]) => message);
}

module.exports = {
  SEGMENT_SIZE, captureWarnings, createPersistence, newRoot, open, range, setUsage, until,
};
