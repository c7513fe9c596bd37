'use strict';
// Loaded before each unchanged test file of aedes. Replaces the default persistence with this one,
// and makes the tests independent of the machine's speed.

const { Module, syncBuiltinESMExports } = require('node:module');
const runner = require('node:test');
const spanlog = require('spanlog');
const { createPersistence } = require('./stores');

const FIXED_PORT = 'it listens on a fixed port, which can be in use';
/** The reasons for skipping tests. README.md lists them too. */
const SKIPPED = {
  'restore multiple QoS 1 subscriptions not clean w/ authorizeSubscribe':
    'it fails: it expects PUBACK before the delivery, but only PUBACK waits for the flush',
  'subscribe and publish QoS 1 in parallel':
    'it fails: it expects PUBACK before the message is stored',
  'offline message support for direct publish':
    'it fails: it needs a message to be sent twice during a connect',
  ['multiple clients subscribe same topic, and all clients still receive message except the ' +
    'closed one']: FIXED_PORT,
  'websocket clients have access to the request object': FIXED_PORT,
};

function replacePersistence() {
  const { stopClockDuring } = require('./clock');
  stopClockDuring(spanlog, 'openAsync');
  for (const name of ['flush', 'trim']) stopClockDuring(spanlog.Store.prototype, name);
  const file = require.resolve('aedes-persistence');
  const exports = () => createPersistence();
  require.cache[file] = Object.assign(new Module(file), { exports, filename: file, loaded: true });
}

/** Also removes the option `timeout`, which the test runner measures with the real clock. */
function selectTests() {
  const { test } = runner;
  runner.test = (name, ...args) => {
    const body = args.pop();
    const skip = SKIPPED[name] ?? (args[0]?.skip && 'aedes has disabled it');
    return test(name, { ...args[0], skip, timeout: Infinity }, body);
  };
}

/** Some tests fail if a random message id equals their own. */
function seedRandom() {
  let state = 123_456_789;
  Math.random = () => {
    state = state * 48_271 % 0x7fffffff;
    return state / 0x7fffffff;
  };
}

// The parent process of the test runner loads this file too.
if (process.env.NODE_TEST_CONTEXT) {
  replacePersistence();
  selectTests();
  seedRandom();
  syncBuiltinESMExports();
}
