/* Tests of cursors and deliveries. */
#include "run.h"

#include <poll.h>
#include <pthread.h>

static spanlog_error *error;

static spanlog_store *open_in(const char *name) {
    char root[4200];
    snprintf(root, sizeof(root), "%s/%s", folder, name);
    const char *options[] = {"segment_size=4KiB", "background=false", NULL};
    spanlog_store *store = NULL;
    CHECK_OK(spanlog_store_open(root, options, &store, &error), error);
    return store;
}

static void append(spanlog_store *store, uint32_t queue, const char *body) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders";
    message.queue = queue;
    message.body = body;
    message.body_len = strlen(body);
    CHECK_OK(spanlog_store_append(store, &message, NULL, &error), error);
}

static spanlog_cursor *cursor_of(spanlog_store *store, uint64_t visibility_ms) {
    spanlog_cursor_options options = SPANLOG_CURSOR_OPTIONS_INIT;
    options.visibility_ms = visibility_ms;
    spanlog_cursor *cursor = NULL;
    CHECK_OK(spanlog_store_cursor(store, "orders", "billing", &options, &cursor, &error), error);
    return cursor;
}

/* The last lease of each message that polled() has delivered, by queue and offset. */
static spanlog_lease leases[4][10];

/* Returns the bodies delivered by one poll, each with its attempt: "tea1 milk1 ". */
static const char *polled(spanlog_cursor *cursor, int64_t timeout_ms) {
    static char text[1024];
    spanlog_delivery *delivery = NULL;
    size_t count = 0, len = 0;
    CHECK_OK(spanlog_cursor_poll(cursor, NULL, timeout_ms, &delivery, &error), error);
    const spanlog_delivered *const *messages = spanlog_delivery_messages(delivery, &count);
    text[0] = '\0';
    for (size_t at = 0; at < count; at++) {
        spanlog_lease lease = messages[at]->lease;
        if (lease.queue < 4 && lease.offset < 10) leases[lease.queue][lease.offset] = lease;
        spanlog_bytes body = messages[at]->message->body;
        len += (size_t)snprintf(text + len, sizeof(text) - len, "%.*s%u ", (int)body.len, body.data,
                                messages[at]->attempt);
    }
    CHECK(spanlog_delivery_failures(delivery, &count) == NULL || count == 0);
    spanlog_delivery_free(delivery);
    return text;
}

#define CHECK_TEXT(cursor, expected)                                                    \
    do {                                                                                \
        const char *text_ = polled(cursor, 0);                                          \
        if (strcmp(text_, expected) != 0) FAIL("got %s, expected %s", text_, expected); \
    } while (0)

static uint64_t lag(spanlog_cursor *cursor) {
    spanlog_lag found = SPANLOG_LAG_INIT;
    CHECK_OK(spanlog_cursor_lag(cursor, &found, &error), error);
    CHECK(found.has_age == (found.messages > 0) && (found.bytes > 0) == (found.messages > 0));
    return found.messages;
}

static void unacknowledged_messages_are_redelivered(void) {
    spanlog_store *store = open_in("again");
    spanlog_cursor *cursor = cursor_of(store, 1);
    append(store, 0, "tea");
    append(store, 0, "milk");
    append(store, 3, "sugar");
    CHECK_TEXT(cursor, "tea1 milk1 sugar1 ");
    CHECK_OK(spanlog_cursor_ack(cursor, &leases[0][1], &error), error);
    CHECK(lag(cursor) == 2);
    int64_t due_ms = 0;
    CHECK(spanlog_cursor_next_due_ms(cursor, &due_ms, NULL) == SPANLOG_STATUS_OK && due_ms > 1);
    char again[32];
    snprintf(again, sizeof(again), "%s", polled(cursor, -1));
    CHECK(strcmp(again, "tea2 ") == 0 || strcmp(again, "tea2 sugar2 ") == 0 ||
          strcmp(again, "sugar2 ") == 0 || strcmp(again, "sugar2 tea2 ") == 0);
    CHECK_OK(spanlog_cursor_ack_up_to(cursor, 0, 2, &error), error);
    CHECK_OK(spanlog_cursor_ack(cursor, &leases[3][0], &error), error);
    CHECK(lag(cursor) == 0);
    CHECK(spanlog_cursor_next_due_ms(cursor, &due_ms, NULL) == SPANLOG_STATUS_END);
    CHECK(spanlog_cursor_ack(cursor, &leases[0][9], &error) == SPANLOG_STATUS_INVALID);
    spanlog_error_free(error);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void handles_of_a_cursor_share_its_messages(void) {
    spanlog_store *store = open_in("shared");
    append(store, 0, "tea");
    append(store, 0, "milk");
    spanlog_cursor *cursor = cursor_of(store, 0), *second = cursor_of(store, 0);
    CHECK_TEXT(cursor, "tea1 milk1 ");
    CHECK_TEXT(second, "");
    CHECK_OK(spanlog_cursor_nack(cursor, &leases[0][1], 0, NULL, &error), error);
    CHECK_TEXT(second, "milk2 ");
    CHECK_OK(spanlog_cursor_extend(second, &leases[0][1], INT64_MAX, &error), error);
    CHECK(spanlog_cursor_extend(second, &leases[0][1], -1, NULL) == SPANLOG_STATUS_INVALID);
    CHECK(spanlog_cursor_nack(second, &leases[0][1], -1, NULL, &error) == SPANLOG_STATUS_INVALID);
    CHECK(strstr(spanlog_error_message(error), "delay_ms is -1") != NULL);
    spanlog_error_free(error);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_TEXT(second, "tea2 ");
    CHECK_OK(spanlog_cursor_close(second, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void filters_are_set_when_a_cursor_is_opened(void) {
    spanlog_store *store = open_in("filters");
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders";
    for (int at = 0; at < 3; at++) {
        spanlog_property price = {"price", at == 1 ? "20" : "5"};
        message.tags = at == 0 ? "food" : "drink";
        message.properties = &price;
        message.property_count = 1;
        CHECK_OK(spanlog_store_append(store, &message, NULL, &error), error);
    }
    spanlog_cursor_options options = SPANLOG_CURSOR_OPTIONS_INIT;
    options.tags = "drink || sweet";
    options.where = "price <";
    spanlog_cursor *cursor = NULL;
    CHECK(spanlog_store_cursor(store, "orders", "cheap", &options, &cursor, NULL) ==
          SPANLOG_STATUS_INVALID);
    options.where = "price < 10";
    CHECK_OK(spanlog_store_cursor(store, "orders", "cheap", &options, &cursor, &error), error);
    spanlog_read_options filter = SPANLOG_READ_OPTIONS_INIT;
    filter.tags = "drink";
    spanlog_delivery *delivery = NULL;
    CHECK(spanlog_cursor_poll(cursor, &filter, 0, &delivery, NULL) == SPANLOG_STATUS_INVALID);
    CHECK_OK(spanlog_cursor_poll(cursor, NULL, 0, &delivery, &error), error);
    size_t count = 0;
    const spanlog_delivered *const *messages = spanlog_delivery_messages(delivery, &count);
    CHECK(count == 1 && messages[0]->message->queue_offset == 2);
    spanlog_delivery_free(delivery);
    CHECK(spanlog_cursor_poll(cursor, NULL, 0, &delivery, NULL) == SPANLOG_STATUS_TIMEOUT);
    CHECK(delivery == NULL);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void acknowledged_messages_are_not_redelivered(void) {
    spanlog_store *store = open_in("flush");
    append(store, 0, "tea");
    append(store, 0, "milk");
    spanlog_cursor *cursor = cursor_of(store, 0);
    CHECK_TEXT(cursor, "tea1 milk1 ");
    CHECK_OK(spanlog_cursor_ack(cursor, &leases[0][0], &error), error);
    CHECK_OK(spanlog_cursor_flush(cursor, &error), error);
    /* Closing the store flushes its cursors. */
    CHECK_OK(spanlog_cursor_ack(cursor, &leases[0][1], &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
    CHECK(spanlog_cursor_ack(cursor, &leases[0][1], NULL) == SPANLOG_STATUS_CLOSED);
    CHECK(spanlog_cursor_close(cursor, NULL) == SPANLOG_STATUS_OK);
    CHECK(spanlog_cursor_close(cursor, NULL) == SPANLOG_STATUS_CLOSED);
    store = open_in("flush");
    cursor = cursor_of(store, 0);
    append(store, 0, "sugar");
    CHECK_TEXT(cursor, "sugar1 ");
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void seek_to(spanlog_cursor *cursor, int32_t kind, uint64_t offset, int64_t time_ms) {
    spanlog_seek seek = SPANLOG_SEEK_INIT;
    seek.kind = kind;
    seek.offset = offset;
    seek.time_ms = time_ms;
    CHECK_OK(spanlog_cursor_seek(cursor, &seek, &error), error);
}

static void seek_moves_the_cursor(void) {
    spanlog_store *store = open_in("seek");
    append(store, 0, "tea");
    append(store, 0, "milk");
    spanlog_cursor *cursor = cursor_of(store, 0);
    seek_to(cursor, SPANLOG_SEEK_KIND_END, 0, 0);
    CHECK_TEXT(cursor, "");
    seek_to(cursor, SPANLOG_SEEK_KIND_OFFSET, 1, 0);
    CHECK_TEXT(cursor, "milk1 ");
    seek_to(cursor, SPANLOG_SEEK_KIND_TIME, 0, INT64_MAX);
    CHECK_TEXT(cursor, "");
    seek_to(cursor, SPANLOG_SEEK_KIND_START, 0, 0);
    CHECK_TEXT(cursor, "tea1 milk1 ");
    spanlog_seek invalid = SPANLOG_SEEK_INIT;
    CHECK(spanlog_cursor_seek(cursor, &invalid, NULL) == SPANLOG_STATUS_INVALID);
    invalid.kind = SPANLOG_SEEK_KIND_OFFSET;
    invalid.offset = 3;
    CHECK(spanlog_cursor_seek(cursor, &invalid, &error) == SPANLOG_STATUS_INVALID);
    uint64_t limit = 0;
    CHECK(spanlog_error_limit(error, &limit) && limit == 2);
    spanlog_error_free(error);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void cursors_are_listed_and_deleted(void) {
    spanlog_store *store = open_in("all");
    append(store, 2, "tea");
    spanlog_cursor *cursor = cursor_of(store, 0);
    CHECK_TEXT(cursor, "tea1 ");
    CHECK_OK(spanlog_cursor_ack(cursor, &leases[2][0], &error), error);
    CHECK(spanlog_store_delete_cursor(store, "orders", "billing", NULL) == SPANLOG_STATUS_LOCKED);
    spanlog_report *report = NULL;
    CHECK_OK(spanlog_cursor_report(cursor, &report, &error), error);
    CHECK(contains(report, "{\"queue\":2,\"acknowledged\":1,"));
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_cursor(store, "orders", "audit", NULL, &cursor, &error), error);
    CHECK_OK(spanlog_store_report(store, "cursors", &report, &error), error);
    CHECK(contains(report, "\"name\":\"audit\",\"is_open\":true,"
                           "\"hold_age_ms\":null,\"hold_bytes\":null,\"visibility_ms\":30000,"
                           "\"max_pending\":1024,\"max_attempts\":null,\"by_priority\":false,"
                           "\"ordered\":false,\"lag\":{\"messages\":1"));
    CHECK_OK(spanlog_store_report(store, "cursors", &report, &error), error);
    CHECK(contains(report, "\"name\":\"billing\",\"is_open\":false,"
                           "\"hold_age_ms\":null,\"hold_bytes\":null,\"visibility_ms\":30000,"
                           "\"max_pending\":1024,\"max_attempts\":null,\"by_priority\":false,"
                           "\"ordered\":false,\"lag\":{\"messages\":0"));
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_delete_cursor(store, "orders", "audit", &error), error);
    CHECK(spanlog_store_delete_cursor(store, "orders", "audit", NULL) == SPANLOG_STATUS_INVALID);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void delivery_outlives_its_store(void) {
    spanlog_store *store = open_in("outlives");
    append(store, 0, "tea");
    spanlog_cursor *cursor = cursor_of(store, 0);
    spanlog_delivery *delivery = NULL;
    CHECK_OK(spanlog_cursor_poll(cursor, NULL, 0, &delivery, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    size_t count = 0;
    const spanlog_delivered *const *messages = spanlog_delivery_messages(delivery, &count);
    CHECK(count == 1 && memcmp(messages[0]->message->body.data, "tea", 3) == 0);
    CHECK(spanlog_delivery_missed(delivery, &count) == NULL && count == 0);
    spanlog_delivery_free(delivery);
    CHECK(spanlog_delivery_messages(delivery, &count) == NULL && count == 0);
}

static void *poll_forever(void *cursor) {
    spanlog_delivery *delivery = NULL;
    spanlog_status status = spanlog_cursor_poll(cursor, NULL, -1, &delivery, NULL);
    spanlog_delivery_free(delivery);
    return (void *)(intptr_t)status;
}

static void waiting_poll_wakes(void) {
    spanlog_store *store = open_in("woken");
    spanlog_cursor *cursor = cursor_of(store, 0);
    spanlog_watch *watch = NULL;
    CHECK_OK(spanlog_cursor_watch(cursor, &watch, &error), error);
    CHECK_OK(spanlog_watch_clear_event(watch, &error), error);
    struct pollfd ready = {-1, POLLIN, 0};
    CHECK_OK(spanlog_watch_event_fd(watch, &ready.fd, &error), error);
    CHECK(poll(&ready, 1, 0) == 0);
    pthread_t thread;
    void *status = NULL;
    CHECK(pthread_create(&thread, NULL, poll_forever, cursor) == 0);
    append(store, 0, "tea");
    CHECK(pthread_join(thread, &status) == 0 && (intptr_t)status == SPANLOG_STATUS_OK);
    CHECK(poll(&ready, 1, 0) == 1);
    /* Closing the cursor or the store ends waiting polls. */
    CHECK(pthread_create(&thread, NULL, poll_forever, cursor) == 0);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK(pthread_join(thread, &status) == 0 && (intptr_t)status == SPANLOG_STATUS_CLOSED);
    cursor = cursor_of(store, 0);
    CHECK(strcmp(polled(cursor, 0), "tea2 ") == 0);
    CHECK(pthread_create(&thread, NULL, poll_forever, cursor) == 0);
    CHECK_OK(spanlog_store_close(store, &error), error);
    CHECK(pthread_join(thread, &status) == 0 && (intptr_t)status == SPANLOG_STATUS_CLOSED);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    spanlog_watch_free(watch);
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(unacknowledged_messages_are_redelivered),
        TEST(handles_of_a_cursor_share_its_messages),
        TEST(filters_are_set_when_a_cursor_is_opened),
        TEST(acknowledged_messages_are_not_redelivered),
        TEST(seek_moves_the_cursor),
        TEST(cursors_are_listed_and_deleted),
        TEST(delivery_outlives_its_store),
        TEST(waiting_poll_wakes),
    };
    return run_tests(argc, argv, tests, sizeof(tests) / sizeof(*tests));
}
