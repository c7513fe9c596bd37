'use strict';
// The installed command, with mosquitto's clients and with signals.

const assert = require('node:assert/strict');
const { execFileSync, spawnSync } = require('node:child_process');
const fs = require('node:fs');
const { test } = require('node:test');
const { Client, connect, createReader, publish, startCommand } = require('./client');
const { HANG_TIMEOUT_MS } = require('./limits');
const { newRoot, open, range, until } = require('./stores');

const missing = ['mosquitto_pub', 'openssl'].find((name) => spawnSync(name, ['--help']).error);
const skip = missing !== undefined && `${missing} is not installed`;

function run(program, words, ...args) {
  const options = { encoding: 'utf8', stdio: 'pipe', timeout: HANG_TIMEOUT_MS };
  return execFileSync(program, [...words.split(' '), ...args], options);
}

const mosquitto = (name, { port }, words, ...args) =>
  run(`mosquitto_${name}`, `-h 127.0.0.1 -p ${port} ${words}`, ...args);

test("mosquitto's clients lose nothing to kill -9", { skip }, async (t) => {
  const root = newRoot();
  let broker = await startCommand(t, root);
  assert.equal(broker.hostname, '127.0.0.1');
  for (const qos of [1, 2]) {
    mosquitto('sub', broker, `-c -i reader${qos} -q ${qos} -t ${qos}/# -E`);
    for (const text of 'abc') mosquitto('pub', broker, `-q ${qos} -t ${qos}/x -m ${text}`);
  }
  mosquitto('pub', broker, '-q 1 -r -t lamp -m on');
  await broker.stop('SIGKILL');
  broker = await startCommand(t, root);
  for (const qos of [1, 2]) {
    mosquitto('pub', broker, `-q ${qos} -t ${qos}/x -m d`);
    assert.equal(mosquitto('sub', broker, `-c -i reader${qos} -t none -C 4`), 'a\nb\nc\nd\n');
  }
  assert.equal(mosquitto('sub', broker, '-c -i late -q 2 -t lamp -C 1'), 'on\n');
  assert.deepEqual(await broker.stop('SIGINT'), [0, null]);
  run(process.env.SPANLOG_COMMAND, 'verify --root', root);
  assert.match(run(process.env.SPANLOG_COMMAND, 'read --bodies --root', root), /"lamp".*\non\n/);
});

test('TLS and passwords', { skip }, async (t) => {
  const [cert, key, users] = range(3).map(() => `${newRoot()}/file`);
  run('openssl', 'req -x509 -newkey ed25519 -nodes -subj /CN=test -addext',
    'subjectAltName=IP:127.0.0.1', '-out', cert, '-keyout', key);
  fs.writeFileSync(users, 'ann:se:cret\n');
  const flags = ['--cert', cert, '--key', key, '--passwords', users];
  const broker = await startCommand(t, newRoot(), ...flags);
  const send = (login) => mosquitto('pub', broker, `-q 1 -t t -m x${login} --cafile`, cert);
  for (const login of ['', ' -u ann', ' -u ann -P se', ' -u bob -P se:cret']) {
    assert.throws(() => send(login));
  }
  const silent = new Client(broker.port);
  send(' -u ann -P se:cret');
  assert.deepEqual(await broker.stop('SIGTERM'), [0, null]);
  await silent.closed;
});

/** Sends a signal while a client publishes. Returns the number of acknowledged messages. */
async function interrupt(t, root, qos, signal) {
  const broker = await startCommand(t, root, '--timeout', '3600');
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
  test(`SIGTERM answers exactly the stored messages of QoS ${qos}`, async (t) => {
    const root = newRoot();
    const count = await interrupt(t, root, qos, 'SIGTERM');
    assert.deepEqual(await inspect(root), { queued: range(count), retained: ['gone'], wills: [] });
  });

  test(`kill -9 under load keeps the guarantee of QoS ${qos}, and the will`, async (t) => {
    const root = newRoot();
    const count = await interrupt(t, root, qos, 'SIGKILL');
    const broker = await startCommand(t, root);
    const writer = await connect(broker.port, 'writer');
    await writer.expectNothing();
    writer.send(...range(900).slice(count).map((id) => publish(id + 1, qos, { dup: true })));
    await until(() => writer.received.length === 900 - count);
    await broker.stop('SIGKILL');
    const { queued, retained } = await inspect(root);
    assert.deepEqual([qos === 1 ? [...new Set(queued)] : queued, retained], [range(900), ['gone']]);
  });
}

test('connections, packets and queues have limits', async (t) => {
  const flags = '--max-connections 2 --max-packet 100 --max-queued 1'.split(' ');
  const { port } = await startCommand(t, newRoot(), ...flags);
  const [reader, writer] = [await connect(port, 'reader'), await connect(port, 'writer')];
  await new Client(port).request({ cmd: 'connect', clientId: 'third' }, 'close');
  await reader.subscribe('t', 1);
  writer.send(publish(1, 1, { payload: Buffer.alloc(95) }), publish(2, 1));
  await writer.expect('puback');
  await writer.expect('close');
  // Only the header of a packet with 101 bytes.
  reader.socket.write(Buffer.from([0x30, 101]));
  await reader.closed;
});

test('invalid arguments and a store that is in use are errors', async (t) => {
  const root = newRoot();
  await startCommand(t, root);
  await assert.rejects(startCommand(t, root), { status: 1, message: /locked/ });
  for (const flags of [['--max-packet', '1MB'], ['--key', __filename], ['--passwords', '']]) {
    await assert.rejects(startCommand(t, newRoot(), ...flags), { status: 1 });
  }
});
