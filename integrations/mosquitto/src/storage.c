#include "storage.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "format.h"
#include "notices.h"

/** The thread makes a round whenever messages of this fraction of a segment have changed. */
enum { ROUNDS_PER_SEGMENT = 16 };

/** Each deletion flushes several files, so it waits for this many segments if there is room. */
enum { SEGMENTS_PER_TRIM = 4 };

/** How much of the oldest segment may move to the table, if the log has no room for copies. */
enum { MAX_TABLE_BYTES = 4 << 20 };

/** A disk that exceeds both of these sizes needs no more free space than one that has them. */
static const uint64_t LARGE_DISK_BYTES = UINT64_C(4) << 30;
enum { LARGE_DISK_SEGMENTS = 32 };

/** The free part of a disk at the default of the threshold `refuse`. */
enum { REFUSE_PERCENT = 10 };

/** A smaller log can be too full to copy the messages of its oldest segment. */
enum { MIN_SEGMENTS = 8 };

bool storage_is_refusing(const struct storage *storage) {
    return storage->room == ROOM_NONE || storage->messages.is_refused ||
           !table_is_healthy(&storage->table);
}

static uint64_t changed_bytes(const struct storage *storage) {
    return storage->messages.changed_bytes + storage->table.changed_bytes;
}

static bool has_work(const struct storage *storage) {
    uint64_t changed = changed_bytes(storage) - storage->seen_bytes;
    return !storage->is_running || changed > storage->segment_size / ROUNDS_PER_SEGMENT ||
           (storage_is_refusing(storage) && !storage->is_retrying);
}

void storage_lock(struct storage *storage) {
    pthread_mutex_lock(&storage->lock);
}

void storage_unlock(struct storage *storage) {
    bool wakes = has_work(storage);
    pthread_mutex_unlock(&storage->lock);
    if (wakes) pthread_cond_signal(&storage->has_work);
}

size_t storage_max_bytes(const struct storage *storage) {
    return storage->segment_size / 2;
}

/* Measuring =================================================================================== */

static spanlog_report *get_report(spanlog_store *store, const char *name) {
    spanlog_report *report = NULL;
    spanlog_error *error = NULL;
    if (spanlog_store_report(store, name, &report, &error) < 0) {
        notice_error("measure the disks", error);
    }
    return report;
}

/**
 * Returns the text from the value of the next field with this name on, or "". cJSON would use
 * Mosquitto's allocator, which is not thread-safe. No string can contain a name with its quotes.
 */
#define NEXT_FIELD(json, name) find_value(json, "\"" name "\":")

static const char *find_value(const char *json, const char *label) {
    const char *found = strstr(json, label);
    if (!found) return "";
    found += strlen(label);
    return found + strspn(found, " ");
}

static bool starts_with(const char *text, const char *start) {
    return strncmp(text, start, strlen(start)) == 0;
}

/** Returns true if a space that refuses by the default ratio of `size` lacks room for copies. */
static bool is_too_full(const struct storage *storage, uint64_t size, uint64_t available) {
    // One segment crosses this limit, and the next one takes the copies.
    uint64_t needed = size * REFUSE_PERCENT / 100 + 2 * storage->segment_size;
    return storage->has_default_force && available < needed;
}

/** The thresholds suit the smallest disk, so they do not ensure that room on a larger one. */
static bool is_disk_too_full(const struct storage *storage, uint64_t used, uint64_t available) {
    uint64_t size = LARGE_DISK_SEGMENTS * storage->segment_size;
    if (size > used + available) size = used + available;
    return is_too_full(storage, size, available);
}

/** Nor do they in a capacity of few segments. `json` has the metrics. */
static bool is_capacity_too_full(const struct storage *storage, const char *json) {
    // The other files can leave less than that room, and a log this short has little to gain.
    uint64_t log = strtoull(NEXT_FIELD(NEXT_FIELD(json, "files"), "log_bytes"), NULL, 10);
    if (log <= 3 * storage->segment_size) return false;
    uint64_t capacity = strtoull(NEXT_FIELD(json, "capacity_bytes"), NULL, 10);
    uint64_t used = strtoull(NEXT_FIELD(json, "store_bytes"), NULL, 10);
    return is_too_full(storage, capacity, capacity > used ? capacity - used : 0);
}

/** Returns the room in the best directory. */
static enum room measure(const struct storage *storage) {
    spanlog_report *report = get_report(storage->store, "metrics");
    if (!report) return ROOM_LITTLE;
    const char *json = spanlog_report_json(report);
    bool has_capacity = strtoull(NEXT_FIELD(json, "capacity_bytes"), NULL, 10) > 0;
    enum room best = ROOM_NONE;
    const char *pressure = json;
    const char *takes_segments = json;
    const char *used = json;
    const char *available = json;
    while (best != ROOM_MUCH && *(pressure = NEXT_FIELD(pressure, "pressure"))) {
        takes_segments = NEXT_FIELD(takes_segments, "takes_segments");
        used = NEXT_FIELD(used, "used_bytes");
        available = NEXT_FIELD(available, "available_bytes");
        bool is_relaxed = starts_with(pressure, "\"none\"");
        if (!starts_with(takes_segments, "true")) continue;
        if (!is_relaxed && !starts_with(pressure, "\"clean\"")) continue;
        uint64_t free_bytes = strtoull(available, NULL, 10);
        uint64_t used_bytes = strtoull(used, NULL, 10);
        if (!has_capacity && is_disk_too_full(storage, used_bytes, free_bytes)) continue;
        uint64_t segments = free_bytes / storage->segment_size;
        bool is_much = is_relaxed && !has_capacity && segments > 8 * SEGMENTS_PER_TRIM;
        best = is_much ? ROOM_MUCH : ROOM_LITTLE;
    }
    if (has_capacity && is_capacity_too_full(storage, json)) best = ROOM_NONE;
    spanlog_report_free(report);
    return best;
}

bool storage_accepts(struct storage *storage, size_t bytes) {
    // The thread can be busy while a publisher takes the room for copies. Measuring may wait for a
    // disk, so it is left to the thread for longer if there is much room. Other thresholds than the
    // default ones may be close together.
    bool has_margin = storage->room == ROOM_MUCH && storage->has_default_force;
    uint64_t end = storage->messages.end;
    uint64_t begun = end / storage->segment_size - storage->measured_end / storage->segment_size;
    if (begun > (has_margin ? SEGMENTS_PER_TRIM : 0)) {
        storage->room = measure(storage);
        storage->measured_end = end;
    }
    if (storage_is_refusing(storage)) return false;
    // If the log refuses a short message, it fits into the reserve of the table.
    return bytes <= SHORT_MESSAGE_BYTES || messages_probe(&storage->messages);
}

/* Limits ====================================================================================== */

struct sizes {
    uint64_t segment;
    /** 0 if there is none. */
    uint64_t capacity;
    /** UINT64_MAX if none is known. */
    uint64_t smallest_disk;
    /** The largest disk for segments, or 0 if none is known. */
    uint64_t largest_disk;
};

static bool get_sizes(spanlog_store *store, struct sizes *sizes) {
    spanlog_report *inspection = get_report(store, "inspect");
    if (!inspection) return false;
    const char *json = spanlog_report_json(inspection);
    sizes->segment = strtoull(NEXT_FIELD(json, "segment_size"), NULL, 10);
    sizes->capacity = strtoull(NEXT_FIELD(json, "capacity_bytes"), NULL, 10);
    sizes->smallest_disk = UINT64_MAX;
    sizes->largest_disk = 0;
    // The disk of the root comes before them.
    const char *directories = NEXT_FIELD(json, "directories");
    while (*(json = NEXT_FIELD(json, "used_bytes"))) {
        uint64_t available = strtoull(NEXT_FIELD(json, "available_bytes"), NULL, 10);
        uint64_t disk = strtoull(json, NULL, 10) + available;
        if (disk > 0 && disk < sizes->smallest_disk) sizes->smallest_disk = disk;
        if (json > directories && disk > sizes->largest_disk) sizes->largest_disk = disk;
    }
    spanlog_report_free(inspection);
    return true;
}

/** Writes the usual ratios as free bytes, so that they leave no gigabytes of a disk unused. */
static void write_disk_thresholds(char *text, size_t len, struct sizes sizes) {
    uint64_t size = LARGE_DISK_SEGMENTS * sizes.segment;
    if (size < LARGE_DISK_BYTES) size = LARGE_DISK_BYTES;
    if (size > sizes.smallest_disk) size = sizes.smallest_disk;
    snprintf(text, len, "clean:%" PRIu64 "B,force:%" PRIu64 "B,refuse:%" PRIu64 "B",
             size * 25 / 100, size * 15 / 100, size * REFUSE_PERCENT / 100);
}

bool storage_set_limits(struct storage *storage, const char *capacity, const char *thresholds) {
    struct sizes sizes;
    if (!get_sizes(storage->store, &sizes)) return false;
    bool has_capacity = capacity ? strtod(capacity, NULL) > 0 : sizes.capacity > 0;
    char defaults[100] = "clean:75%,force:85%,refuse:90%";
    if (!has_capacity) write_disk_thresholds(defaults, sizeof defaults, sizes);
    char texts[2][400];
    snprintf(texts[0], sizeof texts[0], "thresholds=%s%s%s", defaults, thresholds ? "," : "",
             thresholds ? thresholds : "");
    if (capacity) snprintf(texts[1], sizeof texts[1], "capacity=%s", capacity);
    const char *options[] = {texts[0], capacity ? texts[1] : NULL, NULL};
    spanlog_report *changes = NULL;
    spanlog_error *error = NULL;
    if (spanlog_store_configure(storage->store, options, &changes, &error) < 0) {
        notice_error("set the capacity and the thresholds", error);
        return false;
    }
    spanlog_report_free(changes);
    if (!get_sizes(storage->store, &sizes)) return false;
    storage->segment_size = storage->messages.segment_size = sizes.segment;
    storage->has_default_force = !(thresholds && strstr(thresholds, "force"));
    // A smaller capacity ends segments early, and the plugin measures the log by its positions.
    if (sizes.capacity > 0 && sizes.capacity / MIN_SEGMENTS < sizes.segment) {
        notice(MOSQ_LOG_ERR, "the capacity must hold 8 segments: raise it, or create a store with "
                             "a lower segment_size");
        return false;
    }
    bool is_small = sizes.largest_disk > 0 && sizes.largest_disk / MIN_SEGMENTS < sizes.segment;
    if (is_small && storage->is_new) {
        notice(MOSQ_LOG_ERR, "a disk must hold 8 segments: create another store, on a larger disk "
                             "or with a lower segment_size");
        return false;
    }
    // Its subscribers must still get their messages.
    if (is_small) notice(MOSQ_LOG_WARNING, "no disk holds 8 segments, so the store can stay full");
    return true;
}

/* Reclaiming space ============================================================================ */

/**
 * Allows copying the copies again, once that can gain more than the last time. The length of the
 * log cannot tell: the store writes the table again when its last copy is deleted.
 */
static void raise_copy_limit(struct storage *storage) {
    const struct messages *messages = &storage->messages;
    uint64_t live = messages->log_bytes;
    bool has_changed = changed_bytes(storage) - storage->changed_bytes_at_limit > live / 8;
    // Copying all messages cannot cause this: the store adds a third of that, or half a segment.
    bool has_grown = messages->end - storage->copy_limit > 2 * live + storage->segment_size;
    if (!has_changed && !has_grown) return;
    storage->copy_limit = messages->end;
    storage->changed_bytes_at_limit = changed_bytes(storage);
}

/** Returns true if enough of the log is obsolete to justify copying the messages at its start. */
static bool should_copy(const struct storage *storage) {
    uint64_t length = storage->messages.end - storage->front_position;
    uint64_t live = storage->messages.log_bytes;
    uint64_t tolerated = storage_is_refusing(storage) ? live / 8 : 2 * live + storage->segment_size;
    return length > live + tolerated + storage->segment_size &&
           storage->front_position < storage->copy_limit;
}

/** Copies a message to the end of the log, or to the table. Returns false if both are full. */
static bool copy(struct storage *storage, struct message *message, spanlog_bytes encoded) {
    struct messages *messages = &storage->messages;
    if (messages_append(messages, message, encoded)) return true;
    if (messages->table_bytes + encoded.len > MAX_TABLE_BYTES) return false;
    struct key key = message_key(message->id);
    if (spanlog_store_set_state(storage->store, key.text, &encoded, NULL) < 0) return false;
    messages_place(messages, message, IN_TABLE, encoded.len);
    return true;
}

/** Moves the front past a record, unless that is still needed. Stops at the goal. */
static bool pass(void *context, uint64_t id, const spanlog_message_view *record) {
    struct storage *storage = context;
    if (storage->front_position >= storage->goal) return false;
    storage_lock(storage);
    struct message *message = messages_find(&storage->messages, id);
    bool is_obsolete = !message || message->offset != record->queue_offset;
    // The saved table may refer to a message that Mosquitto has released.
    bool can_pass = storage->is_running && table_is_saved(&storage->table) &&
                    (is_obsolete || (should_copy(storage) && copy(storage, message, record->body)));
    pthread_mutex_unlock(&storage->lock);
    storage->front_position = record->position + (can_pass ? record->record.len : 0);
    return can_pass;
}

/** Counts the store's copies of the table as obsolete, if no message can be appended after them. */
static void pass_table_copies(struct storage *storage) {
    struct messages *messages = &storage->messages;
    spanlog_watermarks watermarks = SPANLOG_WATERMARKS_INIT;
    storage_lock(storage);
    bool is_full = storage->room == ROOM_NONE || messages->is_refused;
    if (is_full && spanlog_store_watermarks(storage->store, &watermarks, NULL) >= 0) {
        messages->end = watermarks.appended;
        if (storage->front_offset >= messages->end_offset) storage->front_position = messages->end;
    }
    pthread_mutex_unlock(&storage->lock);
}

/** Deletes the oldest segments if that is possible and worthwhile. Returns true if it has. */
static bool reclaim(struct storage *storage) {
    spanlog_store *store = storage->store;
    storage_lock(storage);
    uint64_t segments = storage->room == ROOM_MUCH ? SEGMENTS_PER_TRIM : 1;
    pthread_mutex_unlock(&storage->lock);
    storage->goal = storage->start + segments * storage->segment_size;
    while (messages_read(store, &storage->front_offset, pass, storage) == SPANLOG_STATUS_OK) {}
    pass_table_copies(storage);
    if (storage->front_position < storage->goal) return false;
    uint64_t old_start = storage->start;
    spanlog_error *error = NULL;
    // A power failure must not lose the copies once the originals are gone.
    if (spanlog_store_flush(store, &error) < 0 ||
        spanlog_store_trim(store, storage->front_position, &storage->start, &error) < 0) {
        notice_error("delete obsolete records", error);
    }
    return storage->start > old_start;
}

static void move_to_log(void *context, const char *key, struct reader value) {
    (void)key;
    struct messages *messages = context;
    spanlog_bytes encoded = {value.data, value.len};
    struct message *message = messages_find(messages, reader_number(&value));
    if (message && message->offset == IN_TABLE) messages_append(messages, message, encoded);
}

/* The thread ================================================================================== */

/** Finds out whether publishers can be accepted. */
static void review(struct storage *storage) {
    struct messages *messages = &storage->messages;
    storage_lock(storage);
    uint64_t end = messages->end;
    pthread_mutex_unlock(&storage->lock);
    enum room room = measure(storage);
    storage_lock(storage);
    raise_copy_limit(storage);
    storage->seen_bytes = changed_bytes(storage);
    storage->room = room;
    storage->measured_end = end;
    table_retry(&storage->table);
    if (messages->is_refused) messages_probe(messages);
    if (!storage_is_refusing(storage) && messages->table_bytes > 0) {
        table_scan(&storage->table, MESSAGES, move_to_log, messages);
    }
    if (storage->is_retrying != storage_is_refusing(storage)) {
        storage->is_retrying = storage_is_refusing(storage);
        const char *refusal =
            "refusing messages that must be saved: the disks are nearly full, or have failed";
        notice(MOSQ_LOG_WARNING, "%s", storage->is_retrying ? refusal : "accepting all messages");
    }
    pthread_mutex_unlock(&storage->lock);
}

/** Waits for the next round. Returns false if the store is being closed. */
static bool wait_for_work(struct storage *storage) {
    struct timespec deadline;
    clock_gettime(CLOCK_MONOTONIC, &deadline);
    deadline.tv_sec++;
    storage_lock(storage);
    while (!has_work(storage)) {
        if (!storage->is_retrying) {
            pthread_cond_wait(&storage->has_work, &storage->lock);
        } else if (pthread_cond_timedwait(&storage->has_work, &storage->lock, &deadline) != 0) {
            break;
        }
    }
    bool is_running = storage->is_running;
    pthread_mutex_unlock(&storage->lock);
    return is_running;
}

static void *run(void *storage) {
    while (reclaim(storage) || wait_for_work(storage)) review(storage);
    return NULL;
}

/* Opening and closing ========================================================================= */

/** Removes what an interrupted import has left, so that the next one has the same room. */
static bool clear(struct storage *storage) {
    table_remove_all(&storage->table, SESSIONS);
    table_remove_all(&storage->table, RETAINED);
    if (!table_is_saved(&storage->table)) return false;
    if (storage->messages.end == storage->start) return true;
    spanlog_error *error = NULL;
    if (spanlog_store_flush(storage->store, &error) < 0 ||
        spanlog_store_trim(storage->store, storage->messages.end, &storage->start, &error) < 0) {
        notice_error("delete the records of an interrupted import", error);
        return false;
    }
    storage->front_position = storage->start;
    return true;
}

static spanlog_status set_format(struct storage *storage, const char *text, spanlog_error **error) {
    spanlog_bytes value = {text, strlen(text)};
    return spanlog_store_set_state(storage->store, FORMAT_KEY, &value, error);
}

/** Fails if the state is unreadable, or belongs to another program or release. */
static bool check_format(struct storage *storage) {
    char found[64] = "";
    size_t len = 0;
    spanlog_error *error = NULL;
    spanlog_status status =
        spanlog_store_state(storage->store, FORMAT_KEY, found, sizeof found - 1, &len, &error);
    if (status == SPANLOG_STATUS_END) {
        storage->is_new = true;
        status = set_format(storage, FORMAT_INCOMPLETE, &error);
    } else if (status == SPANLOG_STATUS_OK && strcmp(found, FORMAT_INCOMPLETE) == 0) {
        storage->is_new = true;
        return clear(storage);
    } else if (status == SPANLOG_STATUS_OK && strcmp(found, FORMAT_VERSION) != 0) {
        notice(MOSQ_LOG_ERR, "the store has the format \"%s\", expected \"%s\"", found,
               FORMAT_VERSION);
        return false;
    }
    if (status < 0) notice_error("use the state", error);
    return status >= 0;
}

bool storage_complete(struct storage *storage) {
    spanlog_error *error = NULL;
    // The format comes last, also after a power failure. Then the operator may delete the old file.
    if (spanlog_store_flush(storage->store, &error) < 0 ||
        set_format(storage, FORMAT_VERSION, &error) < 0 ||
        spanlog_store_flush(storage->store, &error) < 0) {
        notice_error("complete the new store", error);
        return false;
    }
    storage->is_new = false;
    return true;
}

bool storage_open(struct storage *storage, const char *root, const char *const *options) {
    *storage = (struct storage){.messages.table = &storage->table};
    pthread_mutex_init(&storage->lock, NULL);
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&storage->has_work, &attributes);
    pthread_condattr_destroy(&attributes);

    spanlog_watermarks watermarks = SPANLOG_WATERMARKS_INIT;
    spanlog_error *error = NULL;
    if (spanlog_store_open(root, options, &storage->store, &error) < 0 ||
        spanlog_store_watermarks(storage->store, &watermarks, &error) < 0) {
        notice_error("open the store", error);
        return false;
    }
    storage->table.store = storage->store;
    storage->start = watermarks.start;
    storage->front_position = watermarks.start;
    storage->copy_limit = watermarks.appended;
    storage->messages.end = watermarks.appended;
    return check_format(storage);
}

bool storage_start(struct storage *storage) {
    review(storage);
    storage->is_running = true;
    int code = pthread_create(&storage->thread, NULL, run, storage);
    if (code != 0) {
        notice(MOSQ_LOG_ERR, "cannot start a thread: %s", strerror(code));
        storage->is_running = false;
    }
    return code == 0;
}

void storage_close(struct storage *storage) {
    storage_lock(storage);
    bool was_running = storage->is_running;
    storage->is_running = false;
    storage_unlock(storage);
    if (was_running) {
        pthread_join(storage->thread, NULL);
        messages_collect(&storage->messages);
        table_retry(&storage->table);
    }
    if (!table_is_saved(&storage->table)) notice(MOSQ_LOG_ERR, "the last changes are lost");
    spanlog_error *error = NULL;
    if (spanlog_store_close(storage->store, &error) < 0) notice_error("close the store", error);
    table_free(&storage->table);
    messages_free(&storage->messages);
    pthread_cond_destroy(&storage->has_work);
    pthread_mutex_destroy(&storage->lock);
}
