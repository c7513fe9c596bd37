'use strict';
// Reproducible random operations on a persistence. Each makes at most one update.
//
// As a program, `operations.js ROOT SEED METHOD COUNT` prints the number of completed operations
// and kills itself at call COUNT of the store's METHOD, while it reclaims space.

const fs = require('node:fs');
const { createHash } = require('node:crypto');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { open } = require('./stores');

const CLIENTS = ['a', 'b\n"', '__proto__'].map((id) => ({ id }));
const TOPICS = ['x', 'x/y', 'x/\u00e9', 'z'];
const FILTERS = ['#', 'x/+', 'z'];
const IDS = [1, 2, 3];

/** Sends, releases or acknowledges one of the first queued messages. */
async function advance(persistence, client, index, messageId) {
  const packet = (await persistence.outgoingStream(client).take(index + 1).toArray()).at(-1);
  if (!packet) return undefined;
  if (!packet.messageId) return persistence.outgoingUpdate(client, { ...packet, messageId });
  if (packet.qos !== 2) return persistence.outgoingClearMessageId(client, packet);
  // Without its own `brokerId`, a PUBREL overwrites an earlier one in the memory persistence.
  const release = { cmd: 'pubrel', messageId: packet.messageId };
  Object.defineProperty(release, 'brokerId', { value: messageId });
  return persistence.outgoingUpdate(client, release);
}

function operate(it, seed, number) {
  const random = [...createHash('sha256').update(`${seed} ${number}`).digest()];
  const pick = (choices) => choices[random.pop() % choices.length];
  const client = pick(CLIENTS);
  const packet = {
    cmd: 'publish', topic: pick(TOPICS), qos: pick([1, 2]), messageId: pick(IDS),
    payload: Buffer.alloc(pick([0, 10, 3000, 9000]), number),
    brokerId: 'broker', brokerCounter: number + 1,
  };
  const some = CLIENTS.filter(() => pick([true, false])).map(({ id }) => ({ clientId: id }));
  return pick([
    () => it.storeRetained(packet),
    () => it.addSubscriptions(client, [{ topic: pick(FILTERS), qos: pick([0, 1, 2]) }]),
    () => it.removeSubscriptions(client, [pick(FILTERS)]),
    () => it.incomingStorePacket(client, packet),
    () => it.incomingDelPacket(client, packet).catch(() => {}),
    () => it.putWill(client, packet),
    () => it.delWill(client),
    ...Array(2).fill(() => it.outgoingEnqueueCombi(some, packet)),
    ...Array(5).fill(() => advance(it, client, pick([0, 1, 2]), number + 1)),
  ])();
}

/** Returns everything that aedes can read. */
async function contents(it) {
  const text = (value) => Object.entries(value).filter(([, field]) => field !== undefined)
    .map(([name, field]) => `${name}=${field}`).sort().join();
  const sorted = async (values) => (await values).map(text).sort();
  const result = [await it.countOffline(), await sorted(it.streamWill().toArray())];
  for (const topic of FILTERS) result.push(await sorted(it.createRetainedStream(topic).toArray()));
  for (const topic of TOPICS) result.push(await sorted(it.subscriptionsByTopic(topic)));
  for (const client of CLIENTS) {
    result.push(await sorted(it.subscriptionsByClient(client)));
    result.push((await it.outgoingStream(client).toArray()).map(text));
    for (const messageId of IDS) {
      result.push(await it.incomingGetPacket(client, { messageId }).then(text, () => 'none'));
    }
  }
  return result;
}

async function runUntilKilled(root, seed, method, count) {
  const persistence = await open(root);
  const original = persistence.store[method].bind(persistence.store);
  let [completed, calls] = [0, 0];
  persistence.store[method] = (...args) => {
    const isReclaiming = method === 'trim' || new Error().stack.includes('#reclaim ');
    if (isReclaiming && ++calls === Number(count)) {
      fs.writeSync(1, String(completed));
      process.kill(process.pid, 'SIGKILL');
    }
    return original(...args);
  };
  for (; completed < 60_000; completed++) {
    await operate(persistence, seed, completed);
    await nextTurn();
  }
}

if (require.main === module) runUntilKilled(...process.argv.slice(2));
module.exports = { contents, operate };
