// Runs with the tests of aedes, which would also pass if aedes.js had no effect.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { SpanlogPersistence } from 'aedes-persistence-spanlog';
import { Aedes } from '../aedes/aedes.js';

test('the tests of aedes use this persistence and the test clock', { timeout: 1 }, async (t) => {
  const start = Date.now();
  const broker = await Aedes.createBroker();
  t.after(() => broker.close());
  assert.ok(broker.persistence instanceof SpanlogPersistence);
  await sleep(20);
  assert.equal(Date.now() - start, 20);
});
