/*
 * The messages to which sessions and retained topics refer. Each is a record of the log, or an
 * entry of the table while the log refuses appends.
 */
#pragma once

#include "table.h"

/** The topic whose queue 0 has the records. */
#define MESSAGE_TOPIC "mosquitto"

/** Values of `offset` for a message that is not in the log. */
#define IN_TABLE (UINT64_MAX - 1)
#define NOWHERE UINT64_MAX

struct message {
    uint64_t id;
    /** The queue offset of its latest record. */
    uint64_t offset;
    /** The next message that was released. */
    struct message *next;
    /** Its encoding until messages_save(), or NULL. */
    char *unsaved;
    uint32_t unsaved_len;
    /** The space that its record takes, with the padding before it. */
    uint32_t bytes;
    /** While the broker starts: its publisher has yet to release it. */
    bool is_incoming;
};

struct messages {
    struct table *table;
    /** A tree for tsearch(), by id. */
    void *tree;
    struct message *released;
    /** The total of `bytes` of those in the log, and of those in the table. */
    uint64_t log_bytes;
    uint64_t table_bytes;
    /** The position after the last record, or a later one that the log has reached. */
    uint64_t end;
    /** The offset after the last record. */
    uint64_t end_offset;
    /** The total of `bytes` of all messages that were added or removed. */
    uint64_t changed_bytes;
    /** A longer message never moves to the log, so `table_bytes` does not count it. */
    uint64_t segment_size;
    /** The last append has failed, other than by its length. */
    bool is_refused;
};

/** Returns the message with this id, or NULL. */
struct message *messages_find(const struct messages *messages, uint64_t id);

/** Like messages_find(), but adds a message that is NOWHERE. Returns NULL if memory is short. */
struct message *messages_insert(struct messages *messages, uint64_t id);

/** Records that a message is at `offset` now. `len` is that of its encoding and its padding. */
void messages_place(struct messages *messages, struct message *message, uint64_t offset,
                    size_t len);

/**
 * Returns the rest of a segment that stays empty because a record with a body of `len` bytes has
 * not fit there, as far as copying the message would not gain that space.
 */
size_t messages_padding(const struct messages *messages, uint64_t previous_end, uint64_t end,
                        size_t len);

/** Appends a record. Returns its queue offset, or NOWHERE if the log refuses it. */
uint64_t messages_write(struct messages *messages, spanlog_bytes body);

/** Appends a record of the message. Returns false if the log refuses it. */
bool messages_append(struct messages *messages, struct message *message, spanlog_bytes encoded);

/** Appends a record without a message, to learn whether the log accepts any. */
bool messages_probe(struct messages *messages);

/**
 * Keeps a new message in memory. Mosquitto also announces those to which no entry will refer, such
 * as one of QoS 0 for a connected session, and they must not depend on the store.
 */
void messages_add(struct messages *messages, uint64_t id, const struct buffer *encoded);

/** Saves a message, unless that was done. It must precede the first entry that refers to it. */
void messages_save(struct messages *messages, uint64_t id);

/** Returns true if messages_save() was not called for this message. */
bool messages_is_unsaved(const struct messages *messages, uint64_t id);

/**
 * Has a message removed by messages_collect(). Mosquitto releases a retained message before it
 * announces the next one, and the table refers to the old one until then.
 */
void messages_release(struct messages *messages, uint64_t id);

/** Removes the released messages. Requires: Mosquitto is between two packets. */
void messages_collect(struct messages *messages);

void messages_free(struct messages *messages);

/** Gets a record. Returns false to stop before it. */
typedef bool record_visitor(void *context, uint64_t id, const spanlog_message_view *record);

/**
 * Visits the next few records from `*offset` on, and advances it. Skips corrupt and lost ones.
 * Returns SPANLOG_STATUS_END at the end of the log, or if `visit` stops. Needs no lock.
 */
spanlog_status messages_read(spanlog_store *store, uint64_t *offset, record_visitor *visit,
                             void *context);
