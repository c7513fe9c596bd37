'use strict';
// Leaders and followers.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { test } = require('node:test');
const { setTimeout } = require('node:timers/promises');
const { Worker } = require('node:worker_threads');
const { open, openAsync } = require('spanlog');
const { run } = require('./child');
const { SMALL, folder } = require('./folder');
const { HANG_TIMEOUT_MS } = require('./limits');

const NODE = { ...SMALL, peerTimeout: `${HANG_TIMEOUT_MS}ms` };
const LEADER = {
  ...NODE, peerListen: 0, peerAllowPlain: '127.0.0.1', minFollowers: 1,
  replicationTimeout: NODE.peerTimeout,
};
const tea = ['orders', 'tea'];

const follow = (leader) => openAsync(folder(), { ...NODE, leader: leader.replication().address });

test('a follower has acknowledged messages and takes over', async () => {
  const leader = open(folder(), LEADER);
  const follower = await follow(leader);
  const { end } = await leader.appendDurable(...tea);
  assert.ok(await follower.wait('orders', 0, 0, { timeoutMs: HANG_TIMEOUT_MS }));
  assert.deepEqual([...follower.read('orders', 0, 0)].map((one) => one.text()), ['tea']);
  assert.deepEqual(leader.replication().followers.map(({ position }) => position), [end]);
  await assert.rejects(follower.appendDurable(...tea), { code: 'SPANLOG_NOT_LEADER' });
  await leader.close();
  await follower.promote({ force: true });
  assert.equal(follower.replication().state, 'leading');
  assert.equal(follower.append(...tea).queueOffset, 1n);
  await follower.close();
});

test('the event loop runs while appends wait for a follower', async () => {
  const leader = open(folder(), LEADER);
  const appends = [0, 1, 2].map((queue) => leader.appendDurable(...tea, { queue }));
  await setTimeout(1);
  const follower = await follow(leader);
  const receipts = await Promise.all(appends);
  assert.ok(receipts.every(({ end }) => end <= follower.replication().flushed));
  await Promise.all([leader.close(), follower.close()]);
});

test('connected stores do not keep the process running', async () => {
  const code = `
    const leader = spanlog.open(root + '/a', ${JSON.stringify(LEADER)});
    const options = { ...${JSON.stringify(NODE)}, leader: leader.replication().address };
    globalThis.stores = [leader, spanlog.open(root + '/b', options)];
    console.log(leader.append('orders', 'tea').queueOffset);
  `;
  for (const end of ['', 'process.exit()']) assert.equal(await run(code + end, folder()), '0n\n');
});

test('terminating a worker closes its leader', async () => {
  const root = folder();
  const worker = new Worker(`
    const { open } = require(${JSON.stringify(require.resolve('spanlog'))});
    globalThis.store = open(${JSON.stringify(root)}, ${JSON.stringify(LEADER)});
    const { parentPort } = require('node:worker_threads');
    parentPort.on('message', () => {}).postMessage(store.replication().address);
  `, { eval: true });
  const [leader] = await once(worker, 'message');
  const follower = await openAsync(folder(), { ...NODE, leader });
  await worker.terminate();
  const again = open(root, LEADER);
  assert.ok(again.recovery().wasClean);
  await Promise.all([again.close(), follower.close()]);
});
