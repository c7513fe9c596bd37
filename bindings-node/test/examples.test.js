'use strict';
// Runs the examples, and checks their output.

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const consumers = require('node:stream/consumers');
const { test } = require('node:test');
const { open, openQueue } = require('spanlog');
const { folder } = require('./folder');

const HOME = path.join(__dirname, '../examples');

function start(program, ...args) {
  const child = spawn(process.execPath, [program, ...args], { stdio: ['pipe', 'pipe', 'inherit'] });
  child.text = '';
  child.stdout.on('data', (text) => { child.text += text; });
  return child;
}

/** Waits until the output of a program matches a pattern. */
async function printed(child, pattern) {
  const ended = once(child, 'close').then(() => 'ended');
  while (!pattern.test(child.text)) {
    const outcome = await Promise.race([once(child.stdout, 'data'), ended]);
    assert.notEqual(outcome, 'ended', `the program ended after ${child.text}`);
  }
  return pattern.exec(child.text);
}

async function run(program, ...args) {
  const child = start(program, ...args);
  const [code] = await once(child, 'close');
  assert.equal(code, 0, child.text);
  return child.text;
}

test('examples have at most 60 lines', () => {
  for (const file of fs.readdirSync(HOME)) {
    const lines = fs.readFileSync(path.join(HOME, file), 'utf8').split('\n').length - 1;
    assert.ok(lines <= 60, `${file} has ${lines} lines`);
  }
});

test('quickstart', async () => {
  const text = await run(path.join(HOME, 'quickstart.mjs'), folder());
  assert.match(text, /coffee is message 1 at position \d+\n0: tea \[drink\]\n/);
  assert.match(text, /3: milk \[drink\]\n$/);
});

test('durable', async () => {
  const text = await run(path.join(HOME, 'durable.mjs'), folder());
  assert.match(text, /messages up to 99 are durable\nboth bookings are durable, starting at offset 0\n/);
  const [, flushed, appended] = /durable up to position (\d+) of (\d+)/.exec(text);
  assert.equal(flushed, appended);
  assert.match(text, /refused: SPANLOG_TOO_LARGE, the limit is 4194304/);
});

test('many_disks', async () => {
  const text = await run(path.join(HOME, 'many_disks.mjs'), folder());
  assert.match(text, /shared: draining, \d+ % used, 0 segments/);
  assert.match(text, /segment 0: (?:kept|deleted)/);
  assert.match(text, /4 queues over \d segments/);
});

test('tail', async () => {
  const root = folder();
  const store = open(root);
  for (const body of ['tea', 'cocoa']) store.append('orders', body);
  await store.close();
  const text = await run(path.join(HOME, 'tail.mjs'), root, 'orders', '0', '2');
  assert.match(text, /^0 \S+Z tea\n1 \S+Z cocoa\n$/);
  const child = start(path.join(HOME, 'tail.mjs'), root, 'demo');
  await printed(child, /^0 \S+Z line 1\n/);
  child.kill('SIGINT');
  const [code] = await once(child, 'close');
  assert.equal(code, 0);
});

test('jobs', async () => {
  const text = await run(path.join(HOME, 'jobs.mjs'), folder());
  assert.deepEqual(text.trimEnd().split('\n').sort(), [
    'broken: failed', 'dry: done in attempt 1', 'flaky: done in attempt 3',
    'fold: done in attempt 1', 'wash: done in attempt 1',
  ]);
});

test('web_app, which is also in the README', async (t) => {
  const code = fs.readFileSync(path.join(HOME, 'web_app.mjs'), 'utf8');
  assert.ok(code.trimEnd().split('\n').length <= 15);
  const installed = path.dirname(require.resolve('spanlog'));
  const readme = fs.readFileSync(path.join(installed, 'README.md'), 'utf8');
  assert.ok(readme.includes(code.slice(code.indexOf('import'))));
  const home = folder();
  fs.mkdirSync(path.join(home, 'node_modules'));
  fs.symlinkSync(installed, path.join(home, 'node_modules/spanlog'));
  const program = path.join(home, 'web_app.mjs');
  fs.writeFileSync(program, code.replace('(8000', '(0').replace("open('", `open('${home}/`));
  const child = start(program);
  t.after(() => child.kill('SIGKILL'));
  const [, port] = await printed(child, /listening on (\d+)\n/);
  assert.equal((await fetch(`http://127.0.0.1:${port}/ann`)).status, 202);
  await printed(child, /mail to ann\n/);
  child.kill('SIGTERM');
  assert.deepEqual(await once(child, 'close'), [0, null]);
});

test('queue', async () => {
  const root = folder();
  const text = await run(path.join(HOME, 'queue.mjs'), root, '5000');
  assert.match(text, /^0 records left from the last run, 0 readers\n/);
  assert.match(text, /^processed 5000 records, average load 0\.\d$/m);
  assert.match(text, /^pushed 5000 records: \d+ bytes on disk, \d+ in memory$/m);
  assert.match(text, /^0 records left$/m);
  const left = openQueue(root);
  left.push('{"load":0.5}');
  await left.close();
  assert.match(await run(path.join(HOME, 'queue.mjs'), root, '10'), /^1 records .*1 readers\n[^]*^processed 11 /m);
});

/** Reads the server-sent events of a stream. */
async function* events(url, headers, signal) {
  const response = await fetch(url, { headers, signal });
  assert.equal(response.headers.get('content-type'), 'text/event-stream');
  let text = '';
  for await (const part of response.body.pipeThrough(new TextDecoderStream())) {
    const whole = (text + part).split('\n\n');
    text = whole.pop();
    yield* whole;
  }
}

test('webhooks', async () => {
  const root = folder();
  let child = start(path.join(HOME, 'webhooks.mjs'), root, '0');
  let [, port] = await printed(child, /listening on (\d+)/);
  const at = (name) => `http://127.0.0.1:${port}/${name}`;
  const post = async (body) => {
    const response = await fetch(at('hooks/payments'), { method: 'POST', body });
    return [response.status, await response.text()];
  };
  assert.deepEqual(await post('{"paid": true}'), [202, '0\n']);
  const stop = new AbortController();
  const stream = events(at('streams/payments'), {}, stop.signal);
  assert.equal((await stream.next()).value, 'id: 0\ndata: {"paid": true}');
  assert.deepEqual(await post('two\nlines'), [202, '1\n']);
  assert.equal((await stream.next()).value, 'id: 1\ndata: two\ndata: lines');
  stop.abort();
  assert.deepEqual(await post('while the client is offline'), [202, '2\n']);
  child.kill('SIGKILL');
  await once(child, 'close');
  child = start(path.join(HOME, 'webhooks.mjs'), root, '0');
  [, port] = await printed(child, /listening on (\d+)/);
  const later = events(at('streams/payments'), { 'last-event-id': '0' });
  assert.equal((await later.next()).value, 'id: 1\ndata: two\ndata: lines');
  assert.equal((await later.next()).value, 'id: 2\ndata: while the client is offline');
  assert.equal((await post(Buffer.alloc(2 << 20)))[0], 413);
  assert.equal((await fetch(at('elsewhere'))).status, 404);
  child.kill('SIGTERM');
  const [code] = await once(child, 'close');
  assert.equal(code, 0);
  const store = open(root);
  assert.equal(store.recovery().wasClean, true);
  assert.equal(store.bounds('payments').max, 3n);
  await store.close();
});

test('send_webhooks', async (t) => {
  const received = new Map();
  let isUp = false;
  const server = http.createServer(async (request, response) => {
    if (!isUp) return response.writeHead(503).end();
    const store = (body) => received.set(request.headers['webhook-id'], body);
    return consumers.text(request).then(store).then(() => response.end(), () => response.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const args = [path.join(HOME, 'send_webhooks.mjs'), folder(), `http://127.0.0.1:${server.address().port}`];
  const first = start(...args);
  t.after(() => first.kill('SIGKILL'));
  first.stdin.end('1\n2\n');
  await printed(first, /all input is stored/);
  await printed(first, /attempt [2-9] failed: status 503/);
  first.kill('SIGKILL');
  await once(first, 'close');
  const second = start(...args);
  t.after(() => second.kill('SIGKILL'));
  second.stdin.end('3\n');
  await printed(second, /failed: status 503/);
  isUp = true;
  assert.deepEqual(await once(second, 'close'), [0, null]);
  assert.deepEqual([...received.values()].sort(), ['1', '2', '3']);
});
