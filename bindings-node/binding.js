'use strict';
// Loads the native module from the package that npm chose for this platform.
// tools/packaging/npm.mjs creates these packages.

const fs = require('node:fs');
const { version } = require('./package.json');

function unsupported(message, options) {
  return Object.assign(new Error(message, options), { code: 'SPANLOG_UNSUPPORTED' });
}

/** Checks which C library this process uses. `process.report` knows too, but is slow. */
function usesMusl() {
  try {
    return /\/ld-musl-|musl\/libc\.so/.test(fs.readFileSync('/proc/self/maps', 'latin1'));
  } catch {
    return false;
  }
}

function currentPlatform() {
  const platform = `${process.platform}-${process.arch}`;
  return process.platform === 'linux' ? `${platform}-${usesMusl() ? 'musl' : 'gnu'}` : platform;
}

/** Bundlers follow only literal names, and accept missing packages only directly inside `try`. */
function requirePackage(platform) {
  try {
    switch (platform) {
      case 'darwin-arm64': return require('spanlog-darwin-arm64');
      case 'darwin-x64': return require('spanlog-darwin-x64');
      case 'linux-arm64-gnu': return require('spanlog-linux-arm64-gnu');
      case 'linux-arm64-musl': return require('spanlog-linux-arm64-musl');
      case 'linux-x64-gnu': return require('spanlog-linux-x64-gnu');
      case 'linux-x64-musl': return require('spanlog-linux-x64-musl');
    }
  } catch (cause) {
    throw unsupported(`the package spanlog-${platform} is missing: optional dependencies were `
      + 'omitted or are for another platform; run `npm install --include=optional`', { cause });
  }
  const hint = process.platform === 'win32' ? '; on Windows, use WSL 2' : '';
  throw unsupported(`spanlog runs on Linux and macOS (x64 and arm64), not on ${platform}${hint}`);
}

function load(platform) {
  const found = requirePackage(platform);
  if (found.version !== version) {
    throw unsupported(`the package spanlog-${platform} has version ${found.version}, `
      + `expected ${version}; delete node_modules and run \`npm install\``);
  }
  return found.load();
}

module.exports = load(currentPlatform());
