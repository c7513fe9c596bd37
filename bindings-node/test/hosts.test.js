'use strict';
// The installed package in bundlers and test runners, and under the restrictions of Electron.

const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');
const { test } = require('node:test');
const { promisify } = require('node:util');
const { folder } = require('./folder');
const { HANG_TIMEOUT_MS } = require('./limits');

const TOOLS = process.env.SPANLOG_TOOLS;
const tool = createRequire(TOOLS);
const APP = path.join(__dirname, 'hosts/app.mjs');
const MODULES = path.join(__dirname, '../node_modules');
const NATIVE = fs.readdirSync(MODULES, { recursive: true }).find((it) => it.endsWith('.node'));
const ELF = { skip: process.platform !== 'linux' && 'requires Linux' };

/** Runs a program, which must succeed, and returns its output. */
function run(program, args, options) {
  const done = spawnSync(program, args, { encoding: 'utf8', timeout: HANG_TIMEOUT_MS, ...options });
  assert.equal(done.status, 0, done.error ?? done.stdout + done.stderr);
  return done.stdout;
}

/** Creates a project with a copy of the installed packages and the files of the tests. */
function project() {
  const home = folder();
  for (const name of ['node_modules', 'test/hosts', 'test/folder.js', 'package.json']) {
    fs.cpSync(path.join(__dirname, '..', name), path.join(home, name), { recursive: true });
  }
  return home;
}

async function esbuild(outfile, options) {
  const common = { entryPoints: [APP], bundle: true, platform: 'node', outfile };
  assert.deepEqual((await tool('esbuild').build({ ...common, ...options })).warnings, []);
}

async function webpack(file, options) {
  const output = { path: path.dirname(file), filename: path.basename(file) };
  const common = { entry: APP, target: 'node', output, resolveLoader: { modules: [TOOLS] } };
  const stats = await promisify(tool('webpack'))({ ...common, ...options });
  assert.ok(!stats.hasErrors() && !stats.hasWarnings(), stats.toString());
}

const COPY = { loader: { '.node': 'copy' } };
const REQUIRE = "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);";
const LOADER = {
  module: { rules: [{ test: /\.node$/, loader: 'node-loader' }] },
  ignoreWarnings: [/Can't resolve 'spanlog-/],
};
const BUNDLES = [
  ['external', esbuild, { external: ['spanlog'] }],
  ['bundled', esbuild, COPY],
  ['minified', esbuild, { ...COPY, minify: true }],
  ['ES module', esbuild, { ...COPY, format: 'esm', banner: { js: REQUIRE } }],
  ['external', webpack, { mode: 'production', externals: { spanlog: 'commonjs spanlog' } }],
  ['bundled', webpack, { ...LOADER, mode: 'development' }],
  ['minified', webpack, { ...LOADER, mode: 'production' }],
];

for (const [kind, bundle, options] of BUNDLES) {
  test(`${bundle.name}: ${kind}`, async () => {
    const [built, moved] = [folder(), folder()];
    const name = options.format === 'esm' ? 'app.mjs' : 'app.js';
    await bundle(path.join(built, name), options);
    fs.renameSync(built, moved);
    const copies = fs.readdirSync(moved).filter((it) => it.endsWith('.node'));
    assert.equal(copies.length, kind === 'external' ? 0 : 1);
    if (kind === 'external') fs.symlinkSync(MODULES, path.join(moved, 'node_modules'));
    assert.equal(run(process.execPath, [path.join(moved, name)], { cwd: folder() }), 'done\n');
    fs.rmSync(moved, { recursive: true });
  });
}

/** Runs three test files with at most two workers, so that one of them loads the package again. */
function runTests(runner, flags, extension, code) {
  const cwd = project();
  for (const name of 'abc') fs.writeFileSync(path.join(cwd, `${name}.test.${extension}`), code);
  const args = [path.join(TOOLS, '.bin', runner), `--testTimeout=${HANG_TIMEOUT_MS}`, ...flags];
  run(process.execPath, [...args, '--outputFile=results.json'], { cwd });
  assert.equal(require(path.join(cwd, 'results.json')).numPassedTests, 3);
  fs.rmSync(cwd, { recursive: true });
}

for (const flags of [['--runInBand'], ['--maxWorkers=2'], ['--maxWorkers=2', '--workerThreads']]) {
  test(`Jest ${flags.join(' ')}`, () => {
    runTests('jest', ['--json', '--no-watchman', `--cacheDirectory=${folder()}`, ...flags], 'js', `
      test('spanlog', async () => {
        await require('./test/hosts/use')(require('spanlog'));
        jest.resetModules();
        jest.useFakeTimers();
        await require('./test/hosts/use')(require('spanlog'));
      });`);
  });
}

for (const pool of ['forks', 'threads', 'vmThreads']) {
  const skip = !process.features.require_module && 'Vite requires Node.js 20.19 or 22.12';
  test(`Vitest --pool=${pool}`, { skip }, () => {
    const flags = ['--run', '--globals', '--reporter=json', '--maxWorkers=2', `--pool=${pool}`];
    runTests('vitest', flags, 'mjs', `
      import * as spanlog from 'spanlog';
      import use from './test/hosts/use.js';
      test('spanlog', () => use(spanlog));`);
  });
}

test('Electron: the native module imports only Node-API and system libraries', ELF, () => {
  const symbols = run('nm', ['-D', '--undefined-only', path.join(MODULES, NATIVE)]);
  const imports = [...symbols.matchAll(/ U (\S+)/g)].map(([, name]) => name);
  assert.deepEqual(imports.filter((name) => !/^napi_|@(GLIBC|GCC)_/.test(name)), []);
  // The next test covers the only function that passes memory from outside V8's memory cage.
  assert.deepEqual(imports.filter((name) => /external/.test(name)), ['napi_create_external_buffer']);
});

test('Electron: buffers are copied if the host refuses external ones', ELF, () => {
  const cwd = project();
  // LD_PRELOAD cannot replace a function of the executable, so the import is renamed.
  const native = path.join(cwd, 'node_modules', NATIVE);
  const bytes = fs.readFileSync(native);
  bytes.write('cage', bytes.indexOf('napi_create_external_buffer\0'));
  fs.writeFileSync(native, bytes);
  run('cc', ['-shared', '-fPIC', 'test/hosts/cage.c', '-o', 'cage.so'], { cwd });
  const env = { ...process.env, LD_PRELOAD: './cage.so' };
  // Only `state` tries one: messages and records are in memory that JavaScript allocated.
  const output = run(process.execPath, ['test/hosts/app.mjs'], { cwd, env });
  assert.equal(output, 'refused an external buffer\ndone\n');
});

test('Electron: the native module loads as the only file outside an asar archive', async () => {
  const archive = path.join(folder(), 'app.asar');
  await tool('@electron/asar').createPackageWithOptions(MODULES, archive, { unpack: '*.node' });
  const unpacked = `${archive}.unpacked`;
  assert.deepEqual(fs.readdirSync(unpacked, { recursive: true }), [path.dirname(NATIVE), NATIVE]);
  assert.equal(require(path.join(unpacked, NATIVE)).escapeTopic('a/b'), 'a%2Fb');
});
