/*
 * The wills of the clients that were connected when the broker ended. Mosquitto publishes them as
 * after any lost connection, so that it checks their permissions and observes their delays.
 */
#pragma once

#include <mosquitto.h>

#include "table.h"

/** Reads a session, which has the delay of its will. Returns false if there is none. */
bool get_session(struct table *table, const char *client_id, struct mosquitto_client *session);

/** Gives Mosquitto the wills. Requires: it has the sessions. */
bool wills_restore(struct table *table);

/** Ends the connections that had wills. Requires: no client was accepted, and no lock is held. */
void wills_trigger(struct table *table);
