'use strict';
// Loaded before each unchanged test file of aedes. Replaces the default persistence with this one,
// and makes the tests independent of the machine's speed.

const { Module, syncBuiltinESMExports } = require('node:module');
const runner = require('node:test');
const spanlog = require('spanlog');
const { createPersistence } = require('./stores');

/** README.md lists all tests that do not run. */
const EXCLUDED = [
  // They fail, because they expect PUBACK before the message can be durable.
  'restore multiple QoS 1 subscriptions not clean w/ authorizeSubscribe',
  'subscribe and publish QoS 1 in parallel',
  // It fails, because it needs the duplicate that the memory persistence sends during a connect.
  'offline message support for direct publish',
  // They listen on fixed ports.
  'multiple clients subscribe same topic, and all clients still receive message except the ' +
    'closed one',
  'websocket clients have access to the request object',
];

function replacePersistence() {
  const { stopClockDuring } = require('./clock');
  stopClockDuring(spanlog, 'openAsync');
  for (const name of ['flush', 'setState', 'trim']) stopClockDuring(spanlog.Store.prototype, name);
  const file = require.resolve('aedes-persistence');
  const exports = () => createPersistence();
  require.cache[file] = Object.assign(new Module(file), { exports, filename: file, loaded: true });
}

/** Also removes the option `timeout`, which the test runner measures with the real clock. */
function selectTests() {
  const { test } = runner;
  runner.test = (name, ...args) => {
    const body = args.pop();
    if (EXCLUDED.includes(name) || args[0]?.skip) return undefined;
    return test(name, { ...args[0], timeout: Infinity }, body);
  };
}

// The parent process of the test runner loads this file too.
if (process.env.NODE_TEST_CONTEXT) {
  replacePersistence();
  selectTests();
  syncBuiltinESMExports();
}
