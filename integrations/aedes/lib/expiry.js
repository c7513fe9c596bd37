'use strict';
// Deletes the sessions of clients that stay offline. The table `offline` has the time at which a
// sweep first found a client absent, so that a restart does not extend its session.

const { attempt } = require('./errors');
const { wrapHandler } = require('./handlers');

const MAX_INTERVAL_MS = 60_000;

function sweep(broker, tables, expiryMs, deleteSession) {
  for (const { id, value: since } of tables.all('offline')) {
    const isOnline = id in broker.clients;
    if (!isOnline && Date.now() - since < expiryMs) continue;
    if (!isOnline) deleteSession(id);
    tables.clear('offline', id);
  }
  for (const table of ['subscriptions', 'outgoing', 'incoming']) {
    for (const id of tables.clients(table).keys()) {
      if (id in broker.clients || tables.clients('offline').has(id)) continue;
      tables.put([['offline', id, '', Date.now()]], undefined, false);
    }
  }
}

/** Returns the timer of the sweeps, if sessions expire. */
function expireSessions(broker, tables, expiryMs, deleteSession) {
  // aedes reads the session right after this handler, and emits its first event only later.
  wrapHandler(broker, 'authenticate', (handler) => (client, user, password, done) =>
    handler.call(broker, client, user, password, (error, isAccepted) => {
      const renew = () => tables.clear('offline', client.id);
      if (!error && isAccepted) attempt('renew a session', renew);
      done(error, isAccepted);
    }));
  if (expiryMs === Infinity) return undefined;
  const run = () => sweep(broker, tables, expiryMs, deleteSession);
  const intervalMs = Math.min(expiryMs, MAX_INTERVAL_MS);
  return setInterval(() => attempt('expire sessions', run), intervalMs).unref();
}

module.exports = { expireSessions };
