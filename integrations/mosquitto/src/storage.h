/*
 * An open store, and the thread that does for it what may block: it measures the disks, retries
 * what has failed, and deletes the start of the log after it has copied the messages there.
 */
#pragma once

#include <pthread.h>

#include "messages.h"

enum room {
    /** Above the threshold `force`. The rest is for copies and acknowledgements. */
    ROOM_NONE,
    ROOM_LITTLE,
    ROOM_MUCH,
};

struct storage {
    spanlog_store *store;
    uint64_t segment_size;
    /** The default of `force` applies. It suits the smallest disk, which may be the root's. */
    bool has_default_force;
    /** No start has got as far as storage_complete(). */
    bool is_new;
    pthread_t thread;

    /** The start of the log, and the next one. Only the thread uses this group of fields. */
    uint64_t start;
    uint64_t goal;
    /** The first record that may have a message. */
    uint64_t front_offset;
    uint64_t front_position;
    /** Later records may not be copied yet: see raise_copy_limit(). */
    uint64_t copy_limit;
    /** The value of changed_bytes() when that was set. */
    uint64_t changed_bytes_at_limit;

    /** Protects the remaining fields. The thread does not hold it during a flush. */
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    struct table table;
    struct messages messages;
    /** The value of changed_bytes() when the thread began its last round. */
    uint64_t seen_bytes;
    enum room room;
    /** The value of `messages.end` before that was measured. */
    uint64_t measured_end;
    /** The thread knows that messages are refused, and makes a round every second. */
    bool is_retrying;
    bool is_running;
};

/**
 * Opens the store; call storage_set_limits() next. Returns false after an error. If `store` is set,
 * close it nevertheless.
 */
bool storage_open(struct storage *storage, const char *root, const char *const *options);

/**
 * Sets the capacity, and thresholds that suit it or the disks, except for those that `thresholds`
 * names. Both can be NULL. An opening cannot do this, because the saved thresholds of a large disk
 * are invalid for a small capacity. Returns false after an error.
 */
bool storage_set_limits(struct storage *storage, const char *capacity, const char *thresholds);

/** Makes a new store permanent with what it has. Until then, each opening empties it. */
bool storage_complete(struct storage *storage);

/** Starts the thread. Requires: all messages are known. */
bool storage_start(struct storage *storage);
void storage_close(struct storage *storage);

void storage_lock(struct storage *storage);

/** Unlocks, and wakes the thread if the changes have given it work. */
void storage_unlock(struct storage *storage);

/** Returns the length of the longest message that is accepted. */
size_t storage_max_bytes(const struct storage *storage);

/** Returns true if the disks are nearly full, or a write has failed. Requires: the lock is held. */
bool storage_is_refusing(const struct storage *storage);

/** Returns true if a message of this length would be saved now. Requires: the lock is held. */
bool storage_accepts(struct storage *storage, size_t bytes);
