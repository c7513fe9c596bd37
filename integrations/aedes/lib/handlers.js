'use strict';
// Wraps handlers of the broker, and adds the checks of CONNECT that aedes lacks.

const { failure } = require('./errors');

/** Also wraps the handlers that a program assigns later. */
function wrapHandler(broker, name, wrap) {
  let wrapped = wrap(broker[name]);
  Object.defineProperty(broker, name, {
    get: () => wrapped,
    set: (handler) => { wrapped = wrap(handler); },
  });
}

/**
 * Makes aedes queue all packets until CONNACK. It executes a packet without authentication if it
 * counts no other one in progress, and each read from the socket lowers that count.
 */
function holdPackets(client) {
  client._parser.prependListener('packet', ({ cmd }) => {
    if (!client.connackSent && cmd !== 'connect') client._parsingBatch ||= 1;
  });
}

function guardConnects(broker) {
  wrapHandler(broker, 'preConnect', (handler) => (client, packet, done) => {
    const { will } = packet;
    // Subscribers would disconnect each time that they receive such a will.
    if (will && (will.qos > 2 || !/^[^+#]+$/.test(will.topic))) {
      return done(failure('invalid', 'the will has an invalid topic or QoS'));
    }
    holdPackets(client);
    return handler.call(broker, client, packet, done);
  });
}

module.exports = { guardConnects, wrapHandler };
