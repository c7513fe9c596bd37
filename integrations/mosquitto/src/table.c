#include "table.h"

#include <mosquitto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "notices.h"

/** The length of an entry of the reserve. The entries of a short message fit into one. */
enum { RESERVE_BYTES = 2 * SHORT_MESSAGE_BYTES };

enum { PAGE_ENTRIES = 256, PAGE_BYTES = 64 << 10, MAX_KEY_BYTES = 1024 };

/** An update has at most 32 MiB. It may exceed this by one change. */
enum { UPDATE_BYTES = 16 << 20 };

/** A busy table needs no probes, which would cost a write for each message. */
enum { IDLE_MS = 10 };

static uint64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

static spanlog_state_entry assignment(const char *key, const char *value, size_t len) {
    return (spanlog_state_entry){sizeof(spanlog_state_entry), key, .value = {value, len}};
}

static spanlog_state_entry removal(const char *key) {
    return (spanlog_state_entry){sizeof(spanlog_state_entry), key, .is_absent = 1};
}

static spanlog_state_entry *waiting(const struct table *table) {
    return (spanlog_state_entry *)table->waiting.data;
}

static size_t waiting_count(const struct table *table) {
    return table->waiting.len / sizeof(spanlog_state_entry);
}

bool table_is_saved(const struct table *table) {
    return waiting_count(table) == 0;
}

struct reserve_key {
    char text[32];
};

static struct reserve_key reserve_key(size_t index) {
    struct reserve_key key;
    snprintf(key.text, sizeof key.text, "reserve\t%zu", index);
    return key;
}

/** Returns the number of entries for a short message, and for its deliveries. */
static size_t needed_reserve(const struct table *table) {
    return 1 + (table->fan_out_bytes + RESERVE_BYTES - 1) / RESERVE_BYTES;
}

bool table_is_healthy(const struct table *table) {
    return table->reserve_count >= needed_reserve(table) && table_is_saved(table);
}

static bool update(struct table *table, const spanlog_state_entry *changes, size_t count,
                   spanlog_error **error) {
    spanlog_status status =
        spanlog_store_update_state(table->store, changes, count, NULL, 0, 0, 0, NULL, error);
    table->updated_ms = now_ms();
    return status == SPANLOG_STATUS_OK;
}

static bool save(struct table *table, spanlog_state_entry change) {
    spanlog_error *error = NULL;
    if (update(table, &change, 1, &error)) return true;
    notice_error("save a change", error);
    size_t count = table->reserve_count;
    if (count == 0) return false;
    // All at once, because each failure takes as long as writing the whole table.
    struct reserve_key *keys = calloc(count, sizeof *keys);
    spanlog_state_entry *changes = calloc(count + 1, sizeof *changes);
    if (keys && changes) {
        for (size_t index = 0; index < count; index++) {
            keys[index] = reserve_key(index);
            changes[index] = removal(keys[index].text);
        }
        changes[count] = change;
        if (update(table, changes, count + 1, NULL)) table->reserve_count = 0;
    }
    free(changes);
    free(keys);
    return table->reserve_count == 0;
}

/** Keeps a copy of the change, whose value follows its key. */
static void postpone(struct table *table, spanlog_state_entry change) {
    size_t count = waiting_count(table);
    char *copy = malloc(strlen(change.key) + 1 + change.value.len);
    if (copy) {
        char *value = stpcpy(copy, change.key) + 1;
        if (change.value.len > 0) memcpy(value, change.value.data, change.value.len);
        change.key = copy;
        change.value.data = value;
        buffer_put(&table->waiting, &change, sizeof change);
    }
    if (waiting_count(table) == count) {
        notice(MOSQ_LOG_ERR, "out of memory: a restart loses a change");
        free(copy);
    } else if (count == 0) {
        notice(MOSQ_LOG_ERR, "changes are only in memory until the store accepts them again");
    }
}

static void change(struct table *table, spanlog_state_entry entry) {
    table->changed_bytes += strlen(entry.key) + entry.value.len;
    if (!table_is_saved(table) || !save(table, entry)) postpone(table, entry);
}

void table_set(struct table *table, const char *key, const struct buffer *value) {
    if (value->has_failed || value->len > MAX_VALUE_BYTES) {
        notice(MOSQ_LOG_ERR, "a restart loses a value of %zu bytes, which is too long", value->len);
        return;
    }
    change(table, assignment(key, value->data, value->len));
}

void table_remove(struct table *table, const char *key) {
    change(table, removal(key));
}

void table_probe(struct table *table) {
    uint64_t now = now_ms();
    if (table_is_healthy(table) && now - table->updated_ms >= IDLE_MS) {
        // The store writes nothing for a value that it has already.
        change(table, assignment("probe", (const char *)&now, sizeof now));
    }
}

static void remove_entry(void *table, const char *key, struct reader value) {
    (void)value;
    table_remove(table, key);
}

void table_remove_all(struct table *table, const char *prefix) {
    size_t count = waiting_count(table);
    for (size_t index = 0; index < count; index++) {
        spanlog_state_entry entry = waiting(table)[index];
        bool matches = strncmp(entry.key, prefix, strlen(prefix)) == 0;
        if (matches && !entry.is_absent) table_remove(table, entry.key);
    }
    table_scan(table, prefix, remove_entry, table);
}

bool table_get(struct table *table, const char *key, struct buffer *value) {
    for (size_t index = waiting_count(table); index-- > 0;) {
        spanlog_state_entry entry = waiting(table)[index];
        if (strcmp(entry.key, key) != 0) continue;
        if (value) buffer_put(value, entry.value.data, entry.value.len);
        return !entry.is_absent;
    }
    size_t len = 0;
    spanlog_status status = spanlog_store_state(table->store, key, NULL, 0, &len, NULL);
    if (status != SPANLOG_STATUS_TOO_LARGE) return status == SPANLOG_STATUS_OK;
    if (!value) return true;
    char *bytes = malloc(len);
    if (bytes) status = spanlog_store_state(table->store, key, bytes, len, &len, NULL);
    if (status == SPANLOG_STATUS_OK) buffer_put(value, bytes, len);
    free(bytes);
    return status == SPANLOG_STATUS_OK;
}

static void forget_first(struct table *table, size_t count) {
    for (size_t index = 0; index < count; index++) free((char *)waiting(table)[index].key);
    table->waiting.len -= count * sizeof(spanlog_state_entry);
    if (table->waiting.len == 0) {
        buffer_free(&table->waiting);
    } else {
        memmove(waiting(table), waiting(table) + count, table->waiting.len);
    }
}

/** Adds or removes entries of the reserve. It may have any number of them at a start. */
static void fit_reserve(struct table *table) {
    static char zeros[RESERVE_BYTES];
    size_t needed = needed_reserve(table);
    for (; table->reserve_count < needed; table->reserve_count++) {
        struct reserve_key key = reserve_key(table->reserve_count);
        spanlog_state_entry entry = assignment(key.text, zeros, sizeof zeros);
        if (!table_get(table, key.text, NULL) && !update(table, &entry, 1, NULL)) return;
    }
    table->reserve_count = needed;
    for (size_t index = needed; table_get(table, reserve_key(index).text, NULL); index++) {
        table_remove(table, reserve_key(index).text);
    }
}

void table_retry(struct table *table) {
    // Together, because later removals may make room for the first change.
    while (!table_is_saved(table)) {
        size_t count = 0;
        for (size_t bytes = 0; count < waiting_count(table) && bytes < UPDATE_BYTES; count++) {
            spanlog_state_entry entry = waiting(table)[count];
            bytes += sizeof entry + strlen(entry.key) + entry.value.len;
        }
        if (!update(table, waiting(table), count, NULL)) return;
        forget_first(table, count);
    }
    fit_reserve(table);
}

void table_free(struct table *table) {
    forget_first(table, waiting_count(table));
}

bool table_scan(struct table *table, const char *prefix, table_visitor *visit, void *context) {
    char after[MAX_KEY_BYTES + 1] = "";
    size_t capacity = PAGE_BYTES;
    char *page = malloc(capacity);
    spanlog_status status = SPANLOG_STATUS_OK;
    while (page && status == SPANLOG_STATUS_OK) {
        spanlog_state_entry entries[PAGE_ENTRIES] = {SPANLOG_STATE_ENTRY_INIT};
        size_t count = 0;
        spanlog_error *error = NULL;
        status = spanlog_store_scan_state(table->store, prefix, *after ? after : NULL, entries,
                                          PAGE_ENTRIES, page, capacity, &count, &error);
        if (status == SPANLOG_STATUS_TOO_LARGE && capacity == PAGE_BYTES) {
            spanlog_error_free(error);
            free(page);
            capacity += MAX_VALUE_BYTES;
            page = malloc(capacity);
            status = SPANLOG_STATUS_OK;
        } else if (status < 0) {
            notice_error("read the state", error);
        }
        for (size_t index = 0; index < count; index++) {
            spanlog_bytes value = entries[index].value;
            visit(context, entries[index].key, (struct reader){value.data, value.len, false});
        }
        if (count > 0) strcpy(after, entries[count - 1].key);
    }
    free(page);
    return status == SPANLOG_STATUS_END;
}
