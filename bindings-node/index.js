'use strict';
// spanlog for Node.js: see index.d.ts for the reference.

const { Batch, Delivery, Message } = require('./lib/batch');
const { Cursor } = require('./lib/cursor');
const { SpanlogError } = require('./lib/errors');
const { setLogger } = require('./lib/logging');
const { NewMessage } = require('./lib/packing');
const {
  Queue, QueueReader, QueueRecord, attachQueue, openQueue, openQueueAsync,
} = require('./lib/queue');
const { Store, attach, destroy, open, openAsync, verify } = require('./lib/store');
const { escapeTopic, unescapeTopic } = require('./lib/topics');
const { PermanentError, Worker } = require('./lib/worker');

module.exports = {
  Batch, Cursor, Delivery, Message, Queue, QueueReader, QueueRecord, SpanlogError, Store,
  NewMessage, PermanentError, Worker,
  attach, attachQueue, destroy, open, openAsync, openQueue, openQueueAsync, verify,
  escapeTopic, setLogger, unescapeTopic,
};
