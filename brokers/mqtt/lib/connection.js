'use strict';
// Controls what aedes reads from a socket. aedes has no limit on the packet size, and continues to
// read large packets while earlier ones wait for the disk or for a subscriber.

const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');
const { failure } = require('./errors');

/** Returns a function that takes the chunks of a stream and returns the longest declared length. */
function createScanner() {
  let [skip, length, scale] = [1, 0, 1];
  return (chunk) => {
    let [at, longest] = [skip, 0];
    while (at < chunk.length) {
      const byte = chunk[at++];
      length += (byte & 127) * scale;
      scale *= 128;
      if (length > longest) longest = length;
      if (byte < 128) [at, length, scale] = [at + length + 1, 0, 1];
    }
    skip = at - chunk.length;
    return longest;
  };
}

class Connection {
  /** The packets that were read, and are not yet durable and delivered. */
  unstored = new Set();
  #socket;
  #isStopped = false;
  /** Resolved when all streams that were passed to `pace` have ended. */
  #paced;

  constructor(socket, maxPacket) {
    this.#socket = socket;
    const [read, scan] = [socket.read.bind(socket), createScanner()];
    socket.read = (size) => {
      // Only aedes passes null. It reads again whenever it has finished its packets.
      if (size !== null) return read(size);
      const chunk = this.#isStopped || this.unstored.size > 0 || socket.destroyed ? null : read();
      if (chunk === null || scan(chunk) <= maxPacket) return chunk;
      socket.destroy(failure('too_large', `a packet exceeds the limit of ${maxPacket} bytes`));
      return null;
    };
  }

  /** Yields packets after those of earlier calls, and no faster than the client reads. */
  async *pace(packets) {
    const earlier = this.#paced;
    let finish;
    this.#paced = new Promise((resolve) => { finish = resolve; });
    try {
      await earlier;
      for await (const packet of packets) {
        while (this.#socket.writableNeedDrain) await sleep(1);
        if (this.#socket.destroyed) return;
        yield packet;
        await nextTurn();
      }
    } finally {
      finish();
    }
  }

  stopReading() {
    this.#isStopped = true;
  }

  /** Waits for the client to close. Closing with unread input would discard unsent answers. */
  async end(timeoutMs) {
    const socket = this.#socket;
    const timer = setTimeout(() => socket.destroy(), timeoutMs);
    // aedes still delivers wills, and a write after the end would destroy the socket.
    socket.write = () => true;
    socket.end();
    const discard = () => { while (socket.read() !== null); };
    socket.on('readable', discard);
    discard();
    await new Promise((resolve) => socket.once('close', resolve));
    clearTimeout(timer);
  }
}

module.exports = { Connection, createScanner };
