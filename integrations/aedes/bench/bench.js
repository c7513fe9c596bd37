'use strict';
// Compares MQTT brokers on Linux, and prints a Markdown table. `cargo xtask bench mqtt` runs it.

const { spawn, spawnSync } = require('node:child_process');
const { randomBytes } = require('node:crypto');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const { setTimeout: sleep } = require('node:timers/promises');
const { connect, createReader, publish } = require('../test/client');
const { newRoot, range, until } = require('../test/stores');

const [ROUNDS, DURATION_MS, BACKLOG] = process.env.BENCH_QUICK ? [1, 200, 500] : [3, 700, 5000];
const WINDOW = 100;
const COLUMNS = [
  'QoS 0, messages/s', 'QoS 1, messages/s', 'QoS 1 latency, us', '99th percentile, us',
  'anonymous memory, MiB', 'with mapped files, MiB',
];
const SERVER = require.resolve('../test/server');
const aedes = (kind) => (port, root) => [process.execPath, [SERVER, kind, port, root]];
const BROKERS = {
  'aedes, spanlog': aedes('spanlog'),
  'aedes, memory': aedes('memory'),
  'aedes, LevelDB': aedes('level'),
  mosquitto(port, root) {
    fs.writeFileSync(`${root}/conf`, [
      `listener ${port} 127.0.0.1`, 'allow_anonymous true', `user ${os.userInfo().username}`,
      'persistence true', `persistence_location ${root}/`, 'max_queued_messages 50000',
      `max_inflight_messages ${WINDOW}`, 'set_tcp_nodelay true', 'log_type error', '',
    ].join('\n'));
    return ['mosquitto', ['-c', `${root}/conf`]];
  },
};

const quantile = (values, q) => values.toSorted((a, b) => a - b)[Math.floor(values.length * q)];

async function freePort() {
  const server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

/** Passes the packets of each read to `handle`. */
function onPackets(client, handle) {
  client.socket.on('data', () => handle(client.received.splice(0)));
}

/** Returns the time in ms of each message, until it was both acknowledged and delivered. */
async function transfer(port, qos, window) {
  const fields = { topic: `${qos}/${window}`, payload: Buffer.alloc(100) };
  const [reader, writer] = [await connect(port, fields.topic), await connect(port, 'writer')];
  await reader.subscribe(fields.topic, qos);
  const [starts, times] = [[], []];
  let [acknowledged, delivered, isRunning] = [qos === 0 ? Infinity : 0, 0, true];
  const advance = () => {
    const now = performance.now();
    while (times.length < Math.min(acknowledged, delivered)) times.push(now - starts[times.length]);
    const free = range(isRunning ? times.length + window - starts.length : 0);
    writer.send(...free.map(() => publish(starts.push(now) % 65535 + 1, qos, fields)));
  };
  onPackets(writer, (packets) => advance(acknowledged += packets.length));
  onPackets(reader, (packets) => {
    if (qos > 0) reader.send(...packets.map(({ messageId }) => ({ cmd: 'puback', messageId })));
    advance(delivered += packets.length);
  });
  advance();
  await sleep(DURATION_MS / 2);
  const warmedUp = times.length;
  await sleep(DURATION_MS);
  isRunning = false;
  const result = times.slice(warmedUp);
  const deadline = performance.now() + 1000;
  await until(() => delivered >= starts.length || performance.now() > deadline);
  if (delivered < starts.length) console.error(`  ${starts.length - delivered} not delivered`);
  for (const { socket } of [reader, writer]) socket.destroy();
  return result;
}

async function memoryWithBacklog(port, pid) {
  await createReader(port, 1);
  const [writer, payload] = [await connect(port, 'writer'), randomBytes(32 << 10)];
  for (let sent = 0; sent < BACKLOG; sent += WINDOW) {
    writer.send(...range(WINDOW).map((id) => publish(id + 1, 1, { payload })));
    for (let count = 0; count < WINDOW; count++) await writer.expect('puback');
  }
  const status = fs.readFileSync(`/proc/${pid}/status`, 'utf8');
  return [/RssAnon:\s*(\d+)/, /VmRSS:\s*(\d+)/].map((field) => field.exec(status)[1] / 1024);
}

async function measure(name) {
  console.error(name);
  const [port, root] = [await freePort(), newRoot()];
  const child = spawn(...BROKERS[name](port, root), { stdio: ['ignore', 'ignore', 'inherit'] });
  const exit = once(child, 'exit');
  const rate = async (qos) => (await transfer(port, qos, WINDOW)).length * 1000 / DURATION_MS;
  try {
    await until(() => child.exitCode !== null || connect(port, 'probe').catch(() => false));
    const [rates, times] = [[await rate(0), await rate(1)], await transfer(port, 1, 1)];
    const latencies = [0.5, 0.99].map((q) => quantile(times, q) * 1000);
    return [...rates, ...latencies, ...await memoryWithBacklog(port, child.pid)];
  } finally {
    child.kill('SIGKILL');
    await exit;
    fs.rmSync(root, { recursive: true });
  }
}

function print(results) {
  const row = (cells) => console.log(`| ${cells.join(' | ')} |`);
  const median = (runs, column) => quantile(runs.map((run) => run[column]), 0.5);
  row(['broker', ...COLUMNS]);
  row(['---', ...COLUMNS.map(() => '--:')]);
  for (const { name, runs } of results) {
    row([name, ...COLUMNS.map((_, column) => {
      const [value, ours] = [median(runs, column), median(results[0].runs, column)];
      return `${Math.round(value).toLocaleString('en')} (${(value / ours).toFixed(2)})`;
    })]);
  }
  console.log(`
Medians of ${ROUNDS} runs, and ratios to the first row. Only spanlog flushes before PUBACK.
Messages of 100 bytes go to a persistent session: ${WINDOW} at a time, or one for the latency.
Memory is measured with ${BACKLOG} messages of 32 KiB queued for an offline client.`);
}

async function main() {
  if (spawnSync('mosquitto', ['-h']).error) {
    console.error('skipped mosquitto: install it with "apt-get install mosquitto"');
    delete BROKERS.mosquitto;
  }
  const results = Object.keys(BROKERS).map((name) => ({ name, runs: [] }));
  for (let round = 0; round < ROUNDS; round++) {
    for (const { name, runs } of results) runs.push(await measure(name));
  }
  print(results);
}

main();
