// Creates the npm packages, and installs them without publishing them.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const USAGE = `usage:
  npm.mjs pack OUT                           packs the main package into OUT
  npm.mjs pack OUT RUST_TARGET LIBRARY       packs the package of one platform into OUT
  npm.mjs pack-mqtt OUT                      packs aedes-persistence-spanlog into OUT
  npm.mjs install OUT PROJECT [NPM_FLAG...]  runs "npm install spanlog" with the packages in OUT`;

/** npm's `os`, `cpu` and `libc` for each Rust target. bindings-node/binding.js lists them too. */
const PLATFORMS = {
  'aarch64-apple-darwin': ['darwin', 'arm64'],
  'x86_64-apple-darwin': ['darwin', 'x64'],
  'aarch64-unknown-linux-gnu': ['linux', 'arm64', 'glibc'],
  'aarch64-unknown-linux-musl': ['linux', 'arm64', 'musl'],
  'x86_64-unknown-linux-gnu': ['linux', 'x64', 'glibc'],
  'x86_64-unknown-linux-musl': ['linux', 'x64', 'musl'],
};

const source = (name) => fileURLToPath(new URL(`../../${name}`, import.meta.url));
const packageName = (platform) => `spanlog-${platform.join('-').replace('glibc', 'gnu')}`;
const manifest = JSON.parse(fs.readFileSync(source('bindings-node/package.json')));
const work = fs.mkdtempSync(path.join(tmpdir(), 'spanlog-npm-'));
const stage = path.join(work, 'package');
// A separate cache keeps unpublished packages out of the user's cache.
const NPM_FLAGS = [`--cache=${work}/cache`, '--loglevel=error', '--no-update-notifier'];
process.on('exit', () => fs.rmSync(work, { recursive: true, force: true }));

function fail(message) {
  console.error(message);
  process.exit(2);
}

function addFile(from, name = path.basename(from)) {
  fs.cpSync(from, path.join(stage, name), { recursive: true, dereference: true });
}

function addText(name, text) {
  fs.writeFileSync(path.join(stage, name), `${text}\n`);
}

function pack(out, fields) {
  addFile(source('LICENSE'));
  addFile(source('CHANGELOG.md'));
  addText('package.json', JSON.stringify(fields, null, 2));
  fs.mkdirSync(out, { recursive: true });
  execFileSync('npm', ['pack', ...NPM_FLAGS, stage], { cwd: out, stdio: 'inherit' });
}

/** Adds the optional dependencies here, because a lock file cannot list unpublished versions. */
function packMain(out) {
  const { files, devDependencies, private: _, ...fields } = manifest;
  for (const name of files) addFile(source(`bindings-node/${name}`));
  const versions = Object.values(PLATFORMS).map((it) => [packageName(it), manifest.version]);
  pack(out, { ...fields, optionalDependencies: Object.fromEntries(versions) });
}

/** The package has the version of spanlog, and depends on exactly that version. */
function packMqtt(out) {
  const broker = JSON.parse(fs.readFileSync(source('integrations/aedes/package.json')));
  const { files, dependencies, devDependencies, private: _, ...fields } = broker;
  const { version } = manifest;
  for (const name of files) addFile(source(`integrations/aedes/${name}`));
  pack(out, { ...fields, version, dependencies: { ...dependencies, spanlog: version } });
}

function packPlatform(out, target, library) {
  const platform = PLATFORMS[target.replace('-alpine-', '-unknown-')]
    ?? fail(`unsupported target ${target}, expected one of ${Object.keys(PLATFORMS).join(', ')}`);
  const [os, cpu, libc] = platform.map((value) => [value]);
  const { version, keywords, license, homepage, bugs, repository, type, main, engines } = manifest;
  const name = packageName(platform);
  const description = `The native module of spanlog for ${target}`;
  addFile(library, 'spanlog.node');
  addFile(source('NOTICE'));
  addText(main, `module.exports = { version: '${version}', load: () => require('./spanlog.node') };`);
  addText('README.md', `# ${name}\n\n${description}. \`npm install spanlog\` installs it.`);
  pack(out, {
    name, version, description, keywords, license, homepage, bugs, repository, type, main, engines,
    os, cpu, libc,
  });
}

/** Starts a registry on loopback that serves the tarballs in `out`. Returns its URL. */
async function serve(out) {
  const bodies = new Map();
  const server = createServer(({ url }, response) => {
    response.writeHead(bodies.has(url) ? 200 : 404, { connection: 'close' }).end(bodies.get(url));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const registry = `http://127.0.0.1:${server.unref().address().port}`;
  for (const file of fs.readdirSync(out).filter((it) => it.endsWith(`-${manifest.version}.tgz`))) {
    const tarball = path.resolve(out, file);
    const fields = JSON.parse(execFileSync('tar', ['-xzOf', tarball, 'package/package.json']));
    const { name, version } = fields;
    const versions = { [version]: { ...fields, dist: { tarball: `${registry}/${file}` } } };
    bodies.set(`/${name}`, JSON.stringify({ name, versions, 'dist-tags': { latest: version } }));
    bodies.set(`/${file}`, fs.readFileSync(tarball));
  }
  return registry;
}

async function install(out, project, ...flags) {
  fs.mkdirSync(project, { recursive: true });
  const file = path.join(project, 'package.json');
  if (!fs.existsSync(file)) fs.writeFileSync(file, '{ "private": true }\n');
  const npm = spawn('npm', [
    'install', 'spanlog', `--registry=${await serve(out)}`, '--noproxy=127.0.0.1', '--no-offline',
    '--no-package-lock', '--no-audit', '--no-fund', ...NPM_FLAGS, ...flags,
  ], { cwd: project, stdio: 'inherit' });
  const [code] = await once(npm, 'exit');
  process.exitCode = code ?? 1;
}

const [command, ...args] = process.argv.slice(2);
if (command === 'pack' && args.length === 1) packMain(...args);
else if (command === 'pack' && args.length === 3) packPlatform(...args);
else if (command === 'pack-mqtt' && args.length === 1) packMqtt(...args);
else if (command === 'install' && args.length >= 2) await install(...args);
else fail(USAGE);
