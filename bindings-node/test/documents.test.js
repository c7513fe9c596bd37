'use strict';
// Runs the programs in the package's README and in index.d.ts.

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { folder } = require('./folder');

const PACKAGE = path.dirname(require.resolve('spanlog'));

/** A function that the programs call and do not define. */
const DELIVER = 'const deliver = (body) => console.log(body.toString());\n';

/** The expected output of the programs in each document, in order. */
const DOCUMENTS = {
  'README.md': [
    '{"to": "https://example.org/hook"}\n',
    '0n two teapots\n1n survives a power failure\n',
  ],
  'index.d.ts': [
    '{"to": "https://example.org/hook"}\n',
    '0n two teapots\n',
    '{"to": "ann@example.org"}\n',
  ],
};

function programsIn(name) {
  const text = fs.readFileSync(path.join(PACKAGE, name), 'utf8').replaceAll(/^ \* ?/gm, '');
  const programs = [...text.matchAll(/^```js\n([^]*?)^```$/gm)].map(([, code]) => code);
  // examples.test.js runs the web application.
  return programs.filter((code) => !code.includes('createServer'));
}

/** Runs a program until it has printed as much as expected: it then waits for more messages. */
async function assertPrints(code, expected) {
  const cwd = folder();
  fs.mkdirSync(path.join(cwd, 'node_modules'));
  fs.symlinkSync(PACKAGE, path.join(cwd, 'node_modules/spanlog'));
  fs.writeFileSync(path.join(cwd, 'program.mjs'), DELIVER + code);
  const stdio = ['ignore', 'pipe', 'inherit'];
  const child = spawn(process.execPath, ['program.mjs'], { cwd, stdio });
  let output = '';
  child.stdout.on('data', (text) => {
    output += text;
    if (output.length >= expected.length) child.kill();
  });
  await once(child, 'close');
  assert.equal(output, expected);
}

for (const [name, outputs] of Object.entries(DOCUMENTS)) {
  test(`programs in ${name} print the expected output`, async () => {
    const programs = programsIn(name);
    assert.equal(programs.length, outputs.length);
    for (const [index, code] of programs.entries()) await assertPrints(code, outputs[index]);
  });
}
