/* A program for another release. test_compatibility.py compiles it with a header in which each
 * structure lacks its last 8 bytes, and with one in which each has the additional field `later`. */
#include "check.h"

static spanlog_error *error;

/* Declares a result that is followed by memory which the library must not change. */
#define RESULT(type, name)             \
    struct {                           \
        type value;                    \
        uint64_t guard;                \
    } name;                            \
    memset(&name, 0xAA, sizeof(name)); \
    name.value.struct_size = sizeof(type)

#ifdef HAS_LATER
#define CHECK_LATER(structure) CHECK((structure).later == 0)
/* In the library's memory, the size shows that the field does not exist. */
#define CHECK_SIZE(row) CHECK((row)->struct_size == sizeof(*(row)) - 8)
#else
#define CHECK_LATER(structure)
#define CHECK_SIZE(row) CHECK((row)->struct_size == sizeof(*(row)) + 8)
#endif

#define CHECK_RESULT(name)                                                                   \
    CHECK(name.guard == 0xAAAAAAAAAAAAAAAA && name.value.struct_size == sizeof(name.value)); \
    CHECK_LATER(name.value)

static const char *const WORDS[] = {"one", "two", "six"};

static int is_word(spanlog_bytes bytes, size_t at) {
    return bytes.len == 3 && memcmp(bytes.data, WORDS[at], 3) == 0;
}

static void append(spanlog_store *store) {
    spanlog_message messages[3];
    for (size_t at = 0; at < 3; at++) {
        messages[at] = (spanlog_message)SPANLOG_MESSAGE_INIT;
        messages[at].topic = "orders";
        messages[at].body = WORDS[at];
        messages[at].body_len = 3;
    }
    RESULT(spanlog_receipt, receipt);
    CHECK_OK(spanlog_store_append(store, messages, &receipt.value, &error), error);
    CHECK_OK(spanlog_store_append_many(store, messages + 1, 2, &receipt.value, &error), error);
    CHECK_RESULT(receipt);
    CHECK(receipt.value.queue_offset == 1);

    /* A result without a size is refused before anything is appended: see read_messages(). */
    receipt.value.struct_size = 0;
    CHECK(spanlog_store_append(store, messages, &receipt.value, NULL) == SPANLOG_STATUS_INVALID);
#ifdef HAS_LATER
    messages[2].later = 1;
    CHECK(spanlog_store_append_many(store, messages, 3, NULL, NULL) == SPANLOG_STATUS_INVALID);
#endif
}

static void read_messages(spanlog_store *store) {
    spanlog_read_options options = SPANLOG_READ_OPTIONS_INIT;
    spanlog_batch *batch = NULL;
    size_t count = 0;
    CHECK_OK(spanlog_store_read(store, "orders", 0, 0, &options, &batch, &error), error);
    const spanlog_message_view *const *messages = spanlog_batch_messages(batch, &count);
    CHECK(count == 3);
    for (size_t at = 0; at < count; at++) {
        spanlog_bytes id;
        CHECK_SIZE(messages[at]);
        CHECK(is_word(messages[at]->body, at) && messages[at]->queue_offset == at);
        CHECK(spanlog_message_property(messages[at], "UNIQ_KEY", &id, NULL) == SPANLOG_STATUS_OK);
    }
    RESULT(spanlog_batch_info, info);
    CHECK_OK(spanlog_batch_get_info(batch, &info.value, &error), error);
    CHECK_RESULT(info);
    CHECK(info.value.next == 3);
    spanlog_batch_free(batch);
}

static void consume(spanlog_store *store) {
    spanlog_cursor_options options = SPANLOG_CURSOR_OPTIONS_INIT;
    spanlog_cursor *cursor = NULL;
    spanlog_delivery *delivery = NULL;
    size_t count = 0;
    CHECK_OK(spanlog_store_cursor(store, "orders", "billing", &options, &cursor, &error), error);
    CHECK_OK(spanlog_cursor_poll(cursor, NULL, 0, &delivery, &error), error);
    const spanlog_delivered *const *jobs = spanlog_delivery_messages(delivery, &count);
    CHECK(count == 3);
    for (size_t at = 1; at < count; at++) {
        CHECK_SIZE(jobs[at]);
        CHECK(is_word(jobs[at]->message->body, at));
        CHECK_OK(spanlog_cursor_ack(cursor, &jobs[at]->lease, &error), error);
    }
    spanlog_delivery_free(delivery);
    RESULT(spanlog_lag, lag);
    CHECK_OK(spanlog_cursor_lag(cursor, &lag.value, &error), error);
    CHECK_RESULT(lag);
    CHECK(lag.value.messages == 1);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
}

static void inspect(spanlog_store *store) {
    RESULT(spanlog_bounds, bounds);
    RESULT(spanlog_watermarks, watermarks);
    RESULT(spanlog_progress, progress);
    spanlog_verification *verification = NULL;
    CHECK_OK(spanlog_store_bounds(store, "orders", 0, &bounds.value, &error), error);
    CHECK_OK(spanlog_store_watermarks(store, &watermarks.value, &error), error);
    CHECK_OK(spanlog_store_verify(store, &verification, &error), error);
    CHECK(spanlog_verification_step(verification, &progress.value, NULL) == SPANLOG_STATUS_OK);
    spanlog_verification_free(verification);
    CHECK_RESULT(bounds);
    CHECK_RESULT(watermarks);
    CHECK_RESULT(progress);
    CHECK(bounds.value.min == 0 && watermarks.value.start == 0 && progress.value.done < 1 << 30);
}

static void keep_state(spanlog_store *store) {
    const char *keys[] = {"a", "b", "c"};
    spanlog_state_entry entries[4];
    for (size_t at = 0; at < 3; at++) {
        entries[at] = (spanlog_state_entry)SPANLOG_STATE_ENTRY_INIT;
        entries[at].key = keys[at];
        entries[at].value = (spanlog_bytes){WORDS[at], 3};
    }
    CHECK_OK(spanlog_store_update_state(store, entries, 3, NULL, 0, 0, 0, NULL, &error), error);

    char buffer[64];
    size_t count = 0;
    memset(entries, 0xAA, sizeof(entries));
    entries[0].struct_size = sizeof(entries[0]);
    CHECK_OK(spanlog_store_scan_state(store, "", NULL, entries, 3, buffer, 64, &count, &error),
             error);
    CHECK(count == 3 && entries[3].struct_size == 0xAAAAAAAAAAAAAAAA);
    for (size_t at = 0; at < count; at++) {
        CHECK(strcmp(entries[at].key, keys[at]) == 0 && is_word(entries[at].value, at));
        CHECK(entries[at].struct_size == sizeof(entries[at]));
        CHECK_LATER(entries[at]);
    }
}

static void pop_records(const char *folder) {
    char root[4200];
    spanlog_queue *queue = NULL;
    spanlog_reader *reader = NULL;
    spanlog_records *records = NULL;
    size_t count = 0;
    snprintf(root, sizeof(root), "%s/queue", folder);
    CHECK_OK(spanlog_queue_open(root, NULL, &queue, &error), error);
    for (size_t at = 0; at < 3; at++) {
        CHECK_OK(spanlog_queue_push(queue, WORDS[at], 3, NULL, &error), error);
    }
    CHECK_OK(spanlog_queue_reader(queue, NULL, &reader, &error), error);
    CHECK_OK(spanlog_reader_pop_many(reader, 2, 0, 0, &records, &error), error);
    const spanlog_record *const *rows = spanlog_records_all(records, &count);
    CHECK(count == 2 && is_word(rows[0]->body, 0) && is_word(rows[1]->body, 1));
    CHECK_SIZE(rows[1]);
    spanlog_records_free(records);
    RESULT(spanlog_reader_info, info);
    CHECK_OK(spanlog_reader_stat(reader, &info.value, &error), error);
    CHECK_RESULT(info);
    CHECK(info.value.unread_records == 1);
    spanlog_reader_free(reader);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
}

int main(int argc, char **argv) {
    spanlog_store *store = open_fresh(argc, argv);
    append(store);
    read_messages(store);
    consume(store);
    inspect(store);
    keep_state(store);
    CHECK_OK(spanlog_store_close(store, &error), error);
    pop_records(argv[1]);
    return done();
}
