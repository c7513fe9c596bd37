'use strict';
// Processes that exit, crash or are killed.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { test } = require('node:test');
const { open } = require('spanlog');
const { run, start } = require('./child');
const { SMALL, folder } = require('./folder');
const { rounds } = require('./limits');

test('non-persistent waits do not keep the process running', async () => {
  const printed = await run(`
    const store = spanlog.open(root);
    store.wait('orders', 0, 0, { persistent: false });
    store.wait('orders', 0, 0, { persistent: false, timeoutMs: 1e9 });
    store.follow('orders', 0, 0, { persistent: false }).next();
    process.on('exit', () => console.log('exit'));
  `, folder());
  assert.equal(printed, 'exit\n');
});

test('exit, close and abort end pending waits', async () => {
  for (const end of ['process.exit()', 'store.close()', 'controller.abort()']) {
    const printed = await run(`
      const store = spanlog.open(root);
      const controller = new AbortController();
      const { signal } = controller;
      const waits = [
        store.wait('orders', 0, 0, { signal }),
        store.waitAppended(0, { signal }),
        store.follow('orders', 0, 0, { signal }).next(),
      ];
      process.on('exit', () => console.log('exit'));
      for (const wait of waits) wait.catch((error) => console.log(error.code));
      setImmediate(() => { ${end}; });
    `, folder());
    const [code, times] = { p: ['', 0], s: ['SPANLOG_CLOSED\n', 2], c: ['20\n', 3] }[end[0]];
    assert.equal(printed, `${code.repeat(times)}exit\n`, end);
  }
});

test('a persistent wait keeps the process running', async () => {
  const root = folder();
  const printed = await run(`
    const store = spanlog.open(root);
    const timer = setTimeout(() => store.append('orders', 'tea'), 20);
    timer.unref();
    store.wait('orders', 0, 0).then((answer) => console.log(answer));
  `, root);
  assert.equal(printed, 'true\n');
});

test('a store is intact after an uncaught exception', async () => {
  const root = folder();
  await assert.rejects(run(`
    const store = spanlog.open(root);
    store.wait('orders', 0, 0);
    store.append('orders', 'tea');
    store.flush();
    throw new Error('enough');
  `, root), /enough/);
  const store = open(root);
  assert.equal(store.read('orders', 0, 0).at(0).text(), 'tea');
  await store.close();
});

test('appended messages survive SIGKILL', async () => {
  const root = folder();
  for (let round = rounds(3); round > 0; round -= 1) {
    const child = start(`
      const store = spanlog.open(root, { segmentSize: 1 << 16, queueFileSize: 2000 });
      const fs = require('node:fs');
      for (;;) {
        const { queueOffset } = store.append('orders', 'number ' + process.pid);
        fs.writeSync(1, queueOffset + '\\n');
      }
    `, root);
    let output = '';
    child.stdout.on('data', (text) => {
      output += text;
      if (output.length > 5000) child.kill('SIGKILL');
    });
    const [, signal] = await once(child, 'exit');
    assert.equal(signal, 'SIGKILL');
    const last = BigInt(output.slice(0, output.lastIndexOf('\n')).split('\n').at(-1));
    const store = open(root, SMALL);
    assert.equal(store.recovery().wasClean, false);
    assert.ok(store.bounds('orders').max > last, `${store.bounds('orders').max} after ${last}`);
    assert.equal(store.get(store.read('orders', 0, last).at(0).position).text(), `number ${child.pid}`);
    await store.close();
  }
});

test('a second process cannot open the store', async () => {
  const root = folder();
  const store = open(root);
  const printed = await run(`
    try { spanlog.open(root); } catch (error) { console.log(error.code); }
  `, root);
  assert.equal(printed, 'SPANLOG_LOCKED\n');
  await store.close();
});
