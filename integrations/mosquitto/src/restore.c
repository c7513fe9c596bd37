#include "restore.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "format.h"
#include "notices.h"

struct restoration {
    struct table *table;
    struct messages *messages;
    struct subscribers *subscribers;
    /** The position after the last record that was read. */
    uint64_t record_end;
    uint64_t sequence;
    /** The session whose entries are being read, or NULL, and the start of their keys. */
    char *client_id;
    struct key prefix;
    /** Its deliveries so far, as `struct delivery` in the order of their keys. */
    struct buffer deliveries;
    size_t session_count;
    size_t delivery_count;
    size_t retained_count;
    /** The entries that are invalid or whose messages are missing. */
    size_t lost_count;
    /** The deliveries for which Mosquitto's limits have no room. */
    size_t dropped_count;
    bool lacks_memory;
};

/* First the ids of the messages that are needed, because the log also has obsolete ones. */

static struct message *want(struct restoration *state, uint64_t id) {
    struct message *message = messages_insert(state->messages, id);
    if (!message) state->lacks_memory = true;
    return message;
}

static void want_delivered(void *state, const char *key, struct reader value) {
    struct delivery delivery;
    if (session_part(key) != PART_DELIVERY || !decode_delivery(key, value, &delivery)) return;
    struct message *message = want(state, delivery.message_id);
    if (message && !delivery.is_outgoing) message->is_incoming = true;
}

static void want_retained(void *state, const char *key, struct reader value) {
    (void)key;
    want(state, reader_number(&value));
}

/* Then the messages. Each can have several copies, of which the last one counts. */

static bool load(struct restoration *state, uint64_t id, uint64_t offset, struct reader encoded,
                 size_t padding) {
    struct message *message = messages_find(state->messages, id);
    if (!message) return false;
    if (message->offset == NOWHERE) {
        struct mosquitto_base_msg decoded;
        if (!decode_message(encoded, &decoded)) return false;
        int result = mosquitto_persist_base_msg_add(&decoded);
        if (result == MOSQ_ERR_NOMEM) {
            state->lacks_memory = true;
            return false;
        }
        free_message(&decoded);
        if (result != MOSQ_ERR_SUCCESS) return false;
    }
    messages_place(state->messages, message, offset, encoded.len + padding);
    return true;
}

static bool load_record(void *context, uint64_t id, const spanlog_message_view *record) {
    struct restoration *state = context;
    struct reader body = {record->body.data, record->body.len, false};
    uint64_t end = record->position + record->record.len;
    size_t padding = messages_padding(state->messages, state->record_end, end, body.len);
    state->record_end = end;
    load(state, id, record->queue_offset, body, padding);
    return true;
}

static void load_entry(void *context, const char *key, struct reader value) {
    struct restoration *state = context;
    struct reader start = value;
    bool is_loaded = load(state, reader_number(&start), IN_TABLE, value, 0);
    if (!is_loaded && !state->lacks_memory) table_remove(state->table, key);
}

/* Last, what refers to them. */

/** Removes an entry whose message could not be loaded, or that is invalid if `id` is 0. */
static void give_up(struct restoration *state, const char *key, uint64_t id) {
    table_remove(state->table, key);
    struct message *message = messages_find(state->messages, id);
    if (message && message->offset == NOWHERE) messages_release(state->messages, id);
    state->lost_count++;
}

static int compare_sequences(const void *left, const void *right) {
    uint64_t first = ((const struct delivery *)left)->sequence;
    uint64_t second = ((const struct delivery *)right)->sequence;
    return (first > second) - (first < second);
}

static void add_delivery(struct restoration *state, const struct delivery *delivery) {
    struct mosquitto_client_msg converted = delivery_for(state->client_id, delivery);
    int result = mosquitto_persist_client_msg_add(&converted);
    if (result == MOSQ_ERR_NOMEM) {
        state->lacks_memory = true;
    } else if (result == MOSQ_ERR_NOT_FOUND) {
        give_up(state, delivery_key(&converted).text, delivery->message_id);
    } else if (result != MOSQ_ERR_SUCCESS && delivery->is_outgoing) {
        table_remove(state->table, delivery_key(&converted).text);
        state->dropped_count++;
    } else {
        state->delivery_count++;
    }
}

static void end_session(struct restoration *state) {
    struct delivery *deliveries = (struct delivery *)state->deliveries.data;
    size_t count = state->deliveries.len / sizeof *deliveries;
    if (state->deliveries.has_failed) state->lacks_memory = true;
    if (count > 0) qsort(deliveries, count, sizeof *deliveries, compare_sequences);
    for (size_t index = 0; index < count; index++) add_delivery(state, &deliveries[index]);
    buffer_clear(&state->deliveries);
    mosquitto_free(state->client_id);
    state->client_id = NULL;
}

static void begin_session(struct restoration *state, const char *key, struct reader value) {
    end_session(state);
    struct mosquitto_client session;
    if (!decode_session(value, &session)) {
        give_up(state, key, 0);
        return;
    }
    state->client_id = mosquitto_strdup(session.clientid);
    state->prefix = session_prefix(session.clientid);
    subscribers_add_session(state->subscribers, session.clientid);
    if (session.will_delay_time != 0) {
        // The delay begins again, so only its rest counts.
        time_t rest = session.will_delay_time - time(NULL);
        session.will_delay_interval = rest > 0 ? (uint32_t)rest : 0;
        session.will_delay_time = 0;
    }
    // The session exists already if Mosquitto's own persistence is on too.
    int result = mosquitto_persist_client_add(&session);
    if (result == MOSQ_ERR_NOMEM || !state->client_id) state->lacks_memory = true;
    state->session_count++;
}

static void add_subscription(struct restoration *state, const char *key, struct reader value) {
    struct mosquitto_subscription subscription;
    if (!decode_subscription(value, &subscription)) {
        give_up(state, key, 0);
        return;
    }
    subscription.clientid = state->client_id;
    subscribers_add(state->subscribers, &subscription);
    if (mosquitto_subscription_add(&subscription) == MOSQ_ERR_NOMEM) state->lacks_memory = true;
    mosquitto_free(subscription.topic_filter);
}

static void read_delivery(struct restoration *state, const char *key, struct reader value) {
    struct delivery delivery;
    if (!decode_delivery(key, value, &delivery)) {
        give_up(state, key, 0);
        return;
    }
    if (delivery.sequence >= state->sequence) state->sequence = delivery.sequence + 1;
    // The broker ended while it queued a message of QoS 2, whose publisher will release it again.
    bool is_unreleased = messages_find(state->messages, delivery.message_id)->is_incoming;
    if (delivery.is_outgoing && is_unreleased) {
        table_remove(state->table, key);
    } else {
        buffer_put(&state->deliveries, &delivery, sizeof delivery);
    }
}

static void read_session_part(void *context, const char *key, struct reader value) {
    struct restoration *state = context;
    enum session_part part = session_part(key);
    const char *prefix = state->prefix.text;
    if (state->lacks_memory) return;
    if (part == PART_SESSION) {
        begin_session(state, key, value);
    } else if (!state->client_id || strncmp(key, prefix, strlen(prefix)) != 0) {
        // The broker ended while it deleted the session.
        table_remove(state->table, key);
    } else if (part == PART_SUBSCRIPTION) {
        add_subscription(state, key, value);
    } else {
        read_delivery(state, key, value);
    }
}

static void add_retained(void *context, const char *key, struct reader value) {
    struct restoration *state = context;
    uint64_t id = reader_number(&value);
    char *topic = reader_copy(&value, NULL);
    int result = topic ? mosquitto_persist_retain_msg_set(topic, id) : MOSQ_ERR_INVAL;
    mosquitto_free(topic);
    if (result == MOSQ_ERR_SUCCESS) {
        state->retained_count++;
    } else if (result == MOSQ_ERR_NOMEM) {
        state->lacks_memory = true;
    } else {
        give_up(state, key, id);
    }
}

static bool load_messages(struct restoration *state) {
    struct table *table = state->table;
    if (!table_scan(table, SESSIONS, want_delivered, state)) return false;
    if (!table_scan(table, RETAINED, want_retained, state)) return false;
    uint64_t offset = 0;
    spanlog_status status = SPANLOG_STATUS_OK;
    while (status == SPANLOG_STATUS_OK) {
        status = messages_read(table->store, &offset, load_record, state);
    }
    state->messages->end_offset = offset;
    return status == SPANLOG_STATUS_END && !state->lacks_memory &&
           table_scan(table, MESSAGES, load_entry, state) && !state->lacks_memory;
}

bool restore(struct storage *storage, struct subscribers *subscribers, uint64_t *sequence) {
    struct restoration state = {
        .table = &storage->table,
        .messages = &storage->messages,
        .subscribers = subscribers,
        .record_end = storage->start,
    };
    bool is_read = load_messages(&state) &&
                   table_scan(state.table, SESSIONS, read_session_part, &state) &&
                   table_scan(state.table, RETAINED, add_retained, &state);
    end_session(&state);
    buffer_free(&state.deliveries);
    if (state.lacks_memory) notice(MOSQ_LOG_ERR, "out of memory");
    if (!is_read || state.lacks_memory) return false;
    *sequence = state.sequence;
    notice(MOSQ_LOG_INFO, "restored %zu sessions, %zu queued and %zu retained messages",
           state.session_count, state.delivery_count, state.retained_count);
    if (state.lost_count > 0) {
        notice(MOSQ_LOG_WARNING, "%zu messages are corrupt or missing", state.lost_count);
    }
    if (state.dropped_count > 0) {
        notice(MOSQ_LOG_WARNING, "dropped %zu messages: see max_queued_messages",
               state.dropped_count);
    }
    return true;
}
