// A store in several directories, one with its own thresholds: `node many_disks.mjs [DIRECTORY]`.

import path from 'node:path';
import { open } from 'spanlog';

const home = process.argv[2] ?? 'many-disks-store';
const at = (name) => path.join(home, name);

const store = open(at('store'), {
  directories: [
    at('fast'),
    { path: at('shared'), thresholds: { clean: 0.6, force: 0.7, refuse: 0.88 } },
  ],
  placement: 'free-space',
  segmentSize: 1 << 20,
});

const body = Buffer.alloc(1000, 'x');
for (let number = 0; number < 5000; number += 1) {
  store.append('metrics', body, { queue: number % 4 });
}

// Moves its segments to the other directory. Appends and reads can continue meanwhile.
await store.drain(at('shared'));
for (const disk of store.disks()) {
  const used = disk.usedRatio === undefined ? '?' : `${Math.round(disk.usedRatio * 100)} %`;
  console.log(`${disk.path}: ${disk.role}, ${used} used, ${disk.segments} segments`);
}
for (const decision of store.planClean().decisions) {
  console.log(`segment ${decision.base}: ${decision.text}`);
}
await store.close();

// The store remembers its directories.
const reopened = open(at('store'));
console.log(`${reopened.queues().length} queues over ${reopened.segments().length} segments`);
await reopened.close();
