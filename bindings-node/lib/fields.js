'use strict';
// The known fields of options and messages, by the names of the interfaces in index.d.ts. Unknown
// fields are errors, because ignoring a misspelled one would lose its value unnoticed.

const { wrongType } = require('./errors');

/** Returns a map of field names. Fields that contain objects have the map of those as value. */
function fields(names, nested = {}) {
  return new Map(names.split(' ').map((name) => [name, nested[name]]));
}

const BATCH = 'maxMessages maxBytes verify';
const READ = `${BATCH} tags where`;
const ITERATION = 'signal persistent';
const VERIFY = 'signal onProgress';
const POP = 'maxRecords maxBytes';
const MESSAGE = 'tags keys properties flag sysFlag bornMs bornHost reconsumeTimes'
  + ' preparedPosition delayMs deliverAtMs id ttlMs';

const THRESHOLDS = fields('clean force refuse cleanFreeBytes forceFreeBytes refuseFreeBytes'
  + ' hysteresis');
const DIRECTORY = fields('path role thresholds', { thresholds: THRESHOLDS });

const STORE = [
  'directories',
  // Generated from Options::LIST (fields):
  'placement', 'redundancy', 'segmentSize', 'keyIndex', 'durability', 'capacity', 'thresholds',
  'cleanOn', 'forceOn', 'refuseOn', 'refuseReads', 'retention', 'deleteHours', 'forcedClean',
  'idWindow', 'coldAfter', 'moveRate', 'scrubInterval', 'recordChecksum', 'compression', 'maxBody',
  'storeHost', 'onDamage', 'allowOffline', 'adopt', 'readOnly', 'create', 'background',
  'delayLevels', 'shared', 'ownerTimeout', 'deliver', 'testClock', 'group', 'leader', 'master',
  'minFollowers', 'replicationTimeout', 'peerListen', 'peerTimeout', 'peerCert', 'peerKey',
  'peerCa', 'peerAllowPlain', 'queueFileSize', 'indexSlots', 'indexEntries', 'zeroCopy', 'maxMaps',
  'prefault', 'checkpointInterval', 'checkpointBytes', 'probeInterval', 'cleanInterval',
  'maxForcedPerRound',
  // End of the generated lines.
].join(' ');
const QUEUE = [
  'directories',
  // Generated from QueueOptions::LIST (fields):
  'placement', 'segmentSize', 'capacity', 'maxRecord', 'zeroCopy', 'maxMaps', 'onFull',
  'durability', 'thresholds', 'readOnly', 'create', 'background',
  // End of the generated lines.
].join(' ');
const NESTED = { directories: DIRECTORY, thresholds: THRESHOLDS };

const FIELDS = {
  MessageFields: fields(MESSAGE),
  AppendOptions: fields(`queue ${MESSAGE}`),
  AppendManyOptions: fields('queue tags'),
  BatchOptions: fields(BATCH),
  ReadOptions: fields(READ),
  IterationOptions: fields(ITERATION),
  WaitOptions: fields(`timeoutMs ${ITERATION}`),
  FollowOptions: fields(`${READ} ${ITERATION}`),
  QueryOptions: fields('kind fromMs toMs maxMessages verify'),
  CursorOptions: fields('queues fromEnd visibilityMs maxPending holdAgeMs holdBytes maxAttempts'
    + ' byPriority ordered keepLeases tags where'),
  Seek: fields('queue offset timeMs'),
  PollOptions: fields(`${BATCH} timeoutMs ${ITERATION}`),
  StateOptions: fields('ttlMs durable'),
  UpdateStateOptions: fields('expected ttlMs durable'),
  ScanStateOptions: fields('after maxEntries'),
  VerifyOptions: fields(VERIFY),
  Thresholds: THRESHOLDS,
  Directory: DIRECTORY,
  Options: fields(STORE, NESTED),
  QueueOptions: fields(QUEUE, NESTED),
  PopLimits: fields(POP),
  WorkerOptions: fields('concurrency backoffMs maxBackoffMs timeoutMs onError'),
  // The types of these options have no name in index.d.ts.
  FindByIdOptions: fields('verify'),
  Usage: fields('usedBytes availableBytes'),
  OffsetAtOptions: fields('timeMs boundary'),
  ExtendOptions: fields('timeMs'),
  JobsOptions: fields('maxMessages'),
  NackOptions: fields('delayMs reason'),
  DeadLetterOptions: fields('reason'),
  CursorMessagesOptions: fields(`verify ${ITERATION}`),
  PopManyOptions: fields(`${POP} timeoutMs ${ITERATION}`),
  RunOptions: fields('untilIdle'),
  StopOptions: fields('timeoutMs'),
  VerifyStoreOptions: fields(`${STORE} ${VERIFY}`, NESTED),
};

/**
 * Returns true if one name lacks the end of the other, such as its unit, or if the names differ in
 * one letter. Ignores case.
 */
function isSimilar(one, other) {
  const [short, long] = [one.toLowerCase(), other.toLowerCase()]
    .sort((a, b) => a.length - b.length);
  if (long.startsWith(short)) return true;
  let at = 0;
  while (at < short.length && short[at] === long[at]) at += 1;
  const rest = long.slice(at + 1);
  return rest === short.slice(at) || rest === short.slice(at + 1);
}

/** Throws if an object, or an object in it, has an unknown field that is not undefined. */
function checkFields(call, object, known, prefix = '') {
  if (Array.isArray(object)) object.forEach((one) => checkFields(call, one, known, prefix));
  else if (typeof object === 'object' && object !== null) {
    for (const [name, value] of Object.entries(object)) {
      if (value !== undefined && !known.has(name)) {
        const similar = [...known.keys()].find((field) => isSimilar(name, field));
        const hint = similar === undefined ? '' : `, did you mean ${similar}?`;
        throw wrongType(`${call}: unknown field ${prefix}${name}${hint}`);
      }
      if (known.get(name) !== undefined) {
        checkFields(call, value, known.get(name), `${prefix}${name}.`);
      }
    }
  }
}

/** Returns the options of a call. Throws if they are not an object or have unknown fields. */
function checkOptions(call, options = {}, known) {
  if (typeof options !== 'object' || options === null) {
    const type = options === null ? 'null' : typeof options;
    throw wrongType(`${call}: options must be an object, not ${type}`);
  }
  checkFields(call, options, known);
  return options;
}

/** Checks the options of an append. This is called often, and looking up each name is slower. */
function checkAppendOptions(call, options) {
  const known = FIELDS.AppendOptions;
  if (typeof options !== 'object' || options === null) checkOptions(call, options, known);
  for (const name in options) {
    switch (name) {
      case 'queue': case 'tags': case 'keys': case 'properties': break;
      default: if (!known.has(name)) checkFields(call, options, known);
    }
  }
}

module.exports = { FIELDS, checkAppendOptions, checkFields, checkOptions, fields };
