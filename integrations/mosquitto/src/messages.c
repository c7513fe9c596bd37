#include "messages.h"

#include <inttypes.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "format.h"
#include "notices.h"

/** The length of a record without its body, about. */
enum { RECORD_OVERHEAD = 130 };

static int compare_ids(const void *left, const void *right) {
    uint64_t first = ((const struct message *)left)->id;
    uint64_t second = ((const struct message *)right)->id;
    return (first > second) - (first < second);
}

struct message *messages_find(const struct messages *messages, uint64_t id) {
    struct message **found = tfind(&(struct message){.id = id}, &messages->tree, compare_ids);
    return found ? *found : NULL;
}

struct message *messages_insert(struct messages *messages, uint64_t id) {
    struct message *message = malloc(sizeof *message);
    if (!message) return NULL;
    *message = (struct message){.id = id, .offset = NOWHERE};
    struct message **found = tsearch(message, &messages->tree, compare_ids);
    if (!found || *found != message) free(message);
    return found ? *found : NULL;
}

/** Returns what a message in the table adds to `table_bytes`. */
static uint32_t movable_bytes(const struct messages *messages, const struct message *message) {
    return message->bytes <= messages->segment_size ? message->bytes : 0;
}

void messages_place(struct messages *messages, struct message *message, uint64_t offset,
                    size_t len) {
    if (message->offset == IN_TABLE) {
        messages->table_bytes -= movable_bytes(messages, message);
        table_remove(messages->table, message_key(message->id).text);
    } else {
        messages->log_bytes -= message->bytes;
    }
    message->offset = offset;
    message->bytes = offset == NOWHERE ? 0 : (uint32_t)(len + RECORD_OVERHEAD);
    if (offset == IN_TABLE) {
        messages->table_bytes += movable_bytes(messages, message);
    } else {
        messages->log_bytes += message->bytes;
    }
}

size_t messages_padding(const struct messages *messages, uint64_t previous_end, uint64_t end,
                        size_t len) {
    uint64_t rest = messages->segment_size - previous_end % messages->segment_size;
    if (end <= previous_end + rest) return 0;
    // Obsolete records may have caused more than a run of such messages would leave.
    uint64_t most = messages->segment_size % (len + RECORD_OVERHEAD);
    return rest < most ? rest : most;
}

uint64_t messages_write(struct messages *messages, spanlog_bytes body) {
    spanlog_message record = SPANLOG_MESSAGE_INIT;
    record.topic = MESSAGE_TOPIC;
    record.body = body.data;
    record.body_len = body.len;
    spanlog_receipt receipt = SPANLOG_RECEIPT_INIT;
    spanlog_error *error = NULL;
    spanlog_status status = spanlog_store_append(messages->table->store, &record, &receipt, &error);
    if (status >= 0) {
        messages->is_refused = false;
        messages->end = receipt.end;
        messages->end_offset = receipt.queue_offset + 1;
        return receipt.queue_offset;
    }
    // A message that no segment can hold stays in the table, and must not stop the others.
    if (messages->is_refused || status == SPANLOG_STATUS_TOO_LARGE) {
        spanlog_error_free(error);
    } else {
        messages->is_refused = true;
        notice_error("append to the log", error);
    }
    return NOWHERE;
}

bool messages_append(struct messages *messages, struct message *message, spanlog_bytes encoded) {
    uint64_t previous_end = messages->end;
    uint64_t offset = messages_write(messages, encoded);
    if (offset == NOWHERE) return false;
    size_t padding = messages_padding(messages, previous_end, messages->end, encoded.len);
    messages_place(messages, message, offset, encoded.len + padding);
    return true;
}

bool messages_probe(struct messages *messages) {
    return messages_write(messages, (spanlog_bytes){"", 1}) != NOWHERE;
}

void messages_add(struct messages *messages, uint64_t id, const struct buffer *encoded) {
    char *copy = encoded->has_failed ? NULL : malloc(encoded->len);
    struct message *message = copy ? messages_insert(messages, id) : NULL;
    if (!message) {
        notice(MOSQ_LOG_ERR, "out of memory: a restart loses a message");
        free(copy);
        return;
    }
    free(message->unsaved);
    message->unsaved = memcpy(copy, encoded->data, encoded->len);
    message->unsaved_len = (uint32_t)encoded->len;
}

void messages_save(struct messages *messages, uint64_t id) {
    struct message *message = messages_find(messages, id);
    if (!message || !message->unsaved) return;
    struct buffer encoded = {.data = message->unsaved, .len = message->unsaved_len};
    message->unsaved = NULL;
    if (!messages_append(messages, message, (spanlog_bytes){encoded.data, encoded.len})) {
        messages_place(messages, message, IN_TABLE, encoded.len);
        table_set(messages->table, message_key(id).text, &encoded);
    }
    messages->changed_bytes += message->bytes;
    buffer_free(&encoded);
}

bool messages_is_unsaved(const struct messages *messages, uint64_t id) {
    const struct message *message = messages_find(messages, id);
    return message && message->unsaved;
}

void messages_release(struct messages *messages, uint64_t id) {
    struct message *message = messages_find(messages, id);
    // The last one of the list refers to itself, so that none is released twice.
    if (!message || message->next) return;
    message->next = messages->released ? messages->released : message;
    messages->released = message;
}

void messages_collect(struct messages *messages) {
    while (messages->released) {
        struct message *message = messages->released;
        messages->released = message->next == message ? NULL : message->next;
        messages->changed_bytes += message->bytes;
        messages_place(messages, message, NOWHERE, 0);
        tdelete(message, &messages->tree, compare_ids);
        free(message->unsaved);
        free(message);
    }
}

void messages_free(struct messages *messages) {
    while (messages->tree) {
        struct message *root = *(struct message **)messages->tree;
        tdelete(root, &messages->tree, compare_ids);
        free(root->unsaved);
        free(root);
    }
}

spanlog_status messages_read(spanlog_store *store, uint64_t *offset, record_visitor *visit,
                             void *context) {
    spanlog_batch *batch = NULL;
    spanlog_error *error = NULL;
    spanlog_status status =
        spanlog_store_read(store, MESSAGE_TOPIC, 0, *offset, NULL, &batch, &error);
    if (status == SPANLOG_STATUS_CORRUPT || status == SPANLOG_STATUS_GONE) {
        notice(MOSQ_LOG_WARNING, "skipping record %" PRIu64 ": %s", *offset,
               spanlog_error_message(error));
        spanlog_error_free(error);
        ++*offset;
        return SPANLOG_STATUS_OK;
    }
    if (status < 0) {
        notice_error("read the log", error);
        return status;
    }
    spanlog_batch_info info = SPANLOG_BATCH_INFO_INIT;
    spanlog_batch_get_info(batch, &info, NULL);
    size_t count = 0;
    const spanlog_message_view *const *records = spanlog_batch_messages(batch, &count);
    // An empty batch also tells where to continue after offsets without records.
    status = info.next > *offset ? SPANLOG_STATUS_OK : SPANLOG_STATUS_END;
    *offset = info.next;
    for (size_t index = 0; index < count && status == SPANLOG_STATUS_OK; index++) {
        const spanlog_message_view *record = records[index];
        struct reader body = {record->body.data, record->body.len, false};
        if (!visit(context, reader_number(&body), record)) {
            *offset = record->queue_offset;
            status = SPANLOG_STATUS_END;
        }
    }
    spanlog_batch_free(batch);
    return status;
}
