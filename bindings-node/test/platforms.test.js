'use strict';
// How npm and the loader choose the package of a platform, and their errors. These tests load no
// native code: the library in each package is a text file with the name of its Rust target.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { before, test } = require('node:test');
const { folder } = require('./folder');

const NPM = path.join(process.env.SPANLOG_TOOLS, '../../tools/packaging/npm.mjs');
const TARBALLS = folder();
const TARGETS = {
  'aarch64-apple-darwin': ['darwin', 'arm64'],
  'x86_64-apple-darwin': ['darwin', 'x64'],
};
for (const [arch, cpu] of [['aarch64', 'arm64'], ['x86_64', 'x64']]) {
  TARGETS[`${arch}-unknown-linux-gnu`] = ['linux', cpu, 'glibc'];
  TARGETS[`${arch}-unknown-linux-musl`] = ['linux', cpu, 'musl'];
}
const MAC = ['darwin', 'arm64'];

const node = (args, cwd) => execFileSync(process.execPath, args, { cwd, encoding: 'utf8', stdio: 'pipe' });

function install([os, cpu, libc = 'none'], ...flags) {
  const home = folder();
  node([NPM, 'install', TARBALLS, home, `--os=${os}`, `--cpu=${cpu}`, `--libc=${libc}`, ...flags]);
  return home;
}

/** Returns code that makes a process report another platform. */
const pretend = ([os, cpu]) =>
  `Object.defineProperties(process, { platform: { value: '${os}' }, arch: { value: '${cpu}' } });`;

/** Runs the loader. Returns the contents of the library that it chose, or its error. */
function load(home, platform) {
  const maps = platform[2] === 'musl' ? '/lib/ld-musl-x86_64.so.1' : '/lib/libc.so.6';
  return node(['-p', `${pretend(platform)}
    const read = fs.readFileSync;
    fs.readFileSync = (file, options) => (file === '/proc/self/maps' ? '${maps}' : read(file, options));
    process.dlopen = (module, file) => { module.exports = read(file, 'utf8'); };
    try { require('spanlog/binding'); } catch (error) { error.code + ': ' + error.message; }
  `], home).trimEnd();
}

before(() => {
  node([NPM, 'pack', TARBALLS]);
  const library = path.join(folder(), 'library');
  for (const target of Object.keys(TARGETS)) {
    fs.writeFileSync(library, target);
    node([NPM, 'pack', TARBALLS, target, library]);
  }
});

for (const [target, platform] of Object.entries(TARGETS)) {
  test(`npm installs only the package for ${target}, and the loader finds it`, () => {
    const home = install(platform);
    const installed = fs.readdirSync(path.join(home, 'node_modules'));
    assert.equal(installed.filter((name) => name.startsWith('spanlog-')).length, 1);
    assert.equal(load(home, platform), target);
  });
}

test('an omitted package is named in the error', () => {
  const error = load(install(MAC, '--omit=optional'), MAC);
  assert.match(error, /^SPANLOG_UNSUPPORTED: .*spanlog-darwin-arm64 is missing.*--include=optional/);
});

test('a package of another version is not loaded', () => {
  const home = install(MAC);
  fs.writeFileSync(path.join(home, 'node_modules/spanlog/package.json'), '{ "version": "9.9.9" }');
  assert.match(load(home, MAC), /^SPANLOG_UNSUPPORTED: .* has version \S+, expected 9\.9\.9/);
});

test('installing and loading on Windows suggest WSL 2', () => {
  // npm applies --os only to optional packages, so its own check is made to see Windows.
  const preload = path.join(folder(), 'windows.js');
  fs.writeFileSync(preload, `
    const Module = require('node:module');
    const original = Module.prototype.require;
    Module.prototype.require = function (name) {
      const loaded = original.call(this, name);
      if (name !== 'npm-install-checks') return loaded;
      return { ...loaded, checkPlatform: (it, force) => loaded.checkPlatform(it, force, { os: 'win32' }) };
    };`);
  const options = { env: { ...process.env, NODE_OPTIONS: `--require "${preload}"` }, stdio: 'pipe' };
  const attempt = () => execFileSync(process.execPath, [NPM, 'install', TARBALLS, folder()], options);
  assert.throws(attempt, /EBADPLATFORM[^]*on-windows-use-wsl-2/);
  assert.match(load(__dirname, ['win32', 'x64']), /^SPANLOG_UNSUPPORTED: .*on Windows, use WSL 2$/);
});

test('the tarballs of a checkout install as the README says', () => {
  const [cwd, packed] = [folder(), path.join(__dirname, '..')];
  const tarballs = fs.readdirSync(packed).filter((name) => name.endsWith('.tgz'));
  fs.writeFileSync(path.join(cwd, 'package.json'), '{}');
  const flags = ['--offline', '--no-audit', `--cache=${folder()}`];
  execFileSync('npm', ['install', ...flags, ...tarballs.map((it) => path.join(packed, it))], { cwd });
  assert.equal(node(['-p', 'require("spanlog").escapeTopic("a/b")'], cwd), 'a%2Fb\n');
});
