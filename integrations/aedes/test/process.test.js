'use strict';
// A broker in its own process, with mosquitto's clients and with signals.

const assert = require('node:assert/strict');
const { execFileSync, spawnSync } = require('node:child_process');
const { test } = require('node:test');
const { connect, createReader, publish, spawnBroker } = require('./client');
const { HANG_TIMEOUT_MS } = require('./limits');
const { newRoot, open, range, until } = require('./stores');

const skip = Boolean(spawnSync('mosquitto_pub', ['--help']).error) && 'mosquitto is not installed';

function run(program, words, ...args) {
  const options = { encoding: 'utf8', stdio: 'pipe', timeout: HANG_TIMEOUT_MS };
  return execFileSync(program, [...words.split(' '), ...args], options);
}

const mosquitto = (name, { port }, words, ...args) =>
  run(`mosquitto_${name}`, `-h 127.0.0.1 -p ${port} ${words}`, ...args);

test("mosquitto's clients lose nothing to kill -9", { skip }, async (t) => {
  const root = newRoot();
  let broker = await spawnBroker(t, root);
  for (const qos of [1, 2]) {
    mosquitto('sub', broker, `-c -i reader${qos} -q ${qos} -t ${qos}/# -E`);
    for (const text of 'abc') mosquitto('pub', broker, `-q ${qos} -t ${qos}/x -m ${text}`);
  }
  mosquitto('pub', broker, '-q 1 -r -t lamp -m on');
  await broker.stop('SIGKILL');
  broker = await spawnBroker(t, root);
  for (const qos of [1, 2]) {
    mosquitto('pub', broker, `-q ${qos} -t ${qos}/x -m d`);
    assert.equal(mosquitto('sub', broker, `-c -i reader${qos} -t none -C 4`), 'a\nb\nc\nd\n');
  }
  assert.equal(mosquitto('sub', broker, '-c -i late -q 2 -t lamp -C 1'), 'on\n');
  assert.deepEqual(await broker.stop('SIGTERM'), [0, null]);
  run(process.env.SPANLOG_COMMAND, 'verify --root', root);
  assert.match(run(process.env.SPANLOG_COMMAND, 'read --bodies --root', root), /"lamp".*\non\n/);
});

/** Sends a signal while a client publishes. Returns the number of acknowledged messages. */
async function interrupt(t, root, qos, signal) {
  const broker = await spawnBroker(t, root);
  await createReader(broker.port, qos);
  const will = { topic: 'will', payload: 'gone', qos: 1, retain: true };
  const writer = await connect(broker.port, 'writer', { will });
  const payload = (id) => String(id).padEnd(2000);
  writer.send(...range(900).map((id) => publish(id + 1, qos, { payload: payload(id + 1) })));
  await until(() => writer.received.length >= 100);
  assert.equal((await broker.stop(signal))[0], signal === 'SIGKILL' ? null : 0);
  await writer.closed;
  return writer.received.length;
}

async function inspect(root) {
  const it = await open(root);
  const payloads = (stream) => stream.map(({ payload }) => String(payload).trim()).toArray();
  const queued = (await payloads(it.outgoingStream({ id: 'reader' }))).map((id) => id - 1);
  const retained = await payloads(it.createRetainedStream('#'));
  const wills = await payloads(it.streamWill());
  await it.destroy();
  return { queued, retained, wills };
}

for (const qos of [1, 2]) {
  test(`closing keeps acknowledged messages of QoS ${qos}, and publishes the will`, async (t) => {
    const root = newRoot();
    const count = await interrupt(t, root, qos, 'SIGTERM');
    const { queued, retained, wills } = await inspect(root);
    assert.deepEqual([queued.slice(0, count), retained, wills], [range(count), ['gone'], []]);
  });

  test(`kill -9 under load keeps the guarantee of QoS ${qos}, and the will`, async (t) => {
    const root = newRoot();
    const count = await interrupt(t, root, qos, 'SIGKILL');
    assert.deepEqual((await inspect(root)).wills, ['gone']);
    const broker = await spawnBroker(t, root);
    const writer = await connect(broker.port, 'writer');
    await writer.expectNothing();
    writer.send(...range(900).slice(count).map((id) => publish(id + 1, qos, { dup: true })));
    await until(() => writer.received.length === 900 - count);
    await broker.stop('SIGKILL');
    const { queued } = await inspect(root);
    assert.deepEqual(qos === 1 ? [...new Set(queued)] : queued, range(900));
  });
}
