'use strict';
// Passes the library's log messages to a function.

const binding = require('../binding');
const { native, wrongType } = require('./errors');
const { checkString } = require('./options');

/** Delivers the remaining messages to the current logger and removes it. */
let stop;

function deliver(inbox, logger) {
  const [messages, dropped] = JSON.parse(inbox.take());
  if (dropped > 0) messages.push(['warn', `dropped ${dropped} log messages`]);
  for (const [level, text] of messages) {
    try {
      logger(level.toLowerCase(), text);
    } catch (error) {
      process.emitWarning('the logger of spanlog threw an exception', { detail: error?.stack });
    }
  }
}

/** Starts passing messages. Returns the function that ends this. */
function start(logger, level) {
  if (typeof logger !== 'function') throw wrongType('logger must be a function or undefined');
  checkString('level', level);
  const drain = () => deliver(inbox, logger);
  const inbox = native(() => new binding.NativeLogger(level, drain));
  const end = () => {
    process.off('exit', end);
    drain();
    inbox.close();
  };
  process.on('exit', end);
  return end;
}

function setLogger(logger, level = 'info') {
  const previous = stop;
  stop = logger === undefined ? undefined : start(logger, level);
  previous?.();
}

module.exports = { setLogger };
