/*
 * The store's state, with changes that cannot fail. Mosquitto ignores errors of a plugin, and
 * acknowledges a message right after it has announced it.
 *
 * Some entries only reserve room, enough for a short message with a delivery for each subscription.
 * They are removed if a change does not fit, so that the changes of that message still do.
 * A change that fails nevertheless waits in memory, with all later ones. In both cases, the table
 * is not healthy for a while, and messages that must be saved are refused.
 */
#pragma once

#include <spanlog.h>

#include "bytes.h"

enum { SHORT_MESSAGE_BYTES = 16 << 10, MAX_VALUE_BYTES = 8 << 20 };

struct table {
    spanlog_store *store;
    /** The changes that have failed, as spanlog_state_entry with copies of keys and values. */
    struct buffer waiting;
    /** The length of the deliveries of a message that matches all subscriptions. */
    size_t fan_out_bytes;
    /** The number of entries of the reserve. */
    size_t reserve_count;
    /** The length of all changes so far, apart from a growing reserve. The log may get a copy. */
    uint64_t changed_bytes;
    /** When the last update has ended, in milliseconds of the monotonic clock. */
    uint64_t updated_ms;
};

void table_set(struct table *table, const char *key, const struct buffer *value);
void table_remove(struct table *table, const char *key);

/** Removes all entries whose keys start with `prefix`. */
void table_remove_all(struct table *table, const char *prefix);

/** Returns true if the key has a value, and appends that to `value` unless it is NULL. */
bool table_get(struct table *table, const char *key, struct buffer *value);

/** Returns true if the store has all changes. */
bool table_is_saved(const struct table *table);
bool table_is_healthy(const struct table *table);

/**
 * Writes to a table that has been idle. If its disk has failed since, that makes it unhealthy
 * before the next message is accepted instead of after.
 */
void table_probe(struct table *table);

/** Tries to make the table healthy. */
void table_retry(struct table *table);

/** Frees the changes that still wait. */
void table_free(struct table *table);

/** Gets an entry, and may change the table. */
typedef void table_visitor(void *context, const char *key, struct reader value);

/** Visits the saved entries with a prefix, in order. Returns false after an error. */
bool table_scan(struct table *table, const char *prefix, table_visitor *visit, void *context);
