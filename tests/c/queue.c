/* Tests of record queues. */
#include "run.h"

#include <poll.h>
#include <pthread.h>

static spanlog_error *error;

static const char *in_folder(const char *name) {
    static char path[4200];
    snprintf(path, sizeof(path), "%s/%s", folder, name);
    return path;
}

/* Opens a small queue. `on_full` is the value of this option. */
static spanlog_queue *open_with(const char *name, const char *on_full) {
    char text[100];
    const char *options[] = {"segment_size=4KiB", "capacity=16KiB", "max_maps=4",
                             "background=false",  text,                  NULL};
    snprintf(text, sizeof(text), "on_full=%s", on_full);
    spanlog_queue *queue = NULL;
    CHECK_OK(spanlog_queue_open(in_folder(name), options, &queue, &error), error);
    return queue;
}

static spanlog_queue *open_in(const char *name) { return open_with(name, "refuse"); }

static spanlog_reader *reader_of(spanlog_queue *queue, const char *name) {
    spanlog_reader *reader = NULL;
    CHECK_OK(spanlog_queue_reader(queue, name, &reader, &error), error);
    return reader;
}

static uint64_t push(spanlog_queue *queue, const char *text) {
    uint64_t end = 0;
    CHECK_OK(spanlog_queue_push(queue, text, strlen(text), &end, &error), error);
    return end;
}

/* Returns the records of one pop, "tea milk ", and the position of their end. */
static const char *popped(spanlog_reader *reader, size_t most, uint64_t *end) {
    static char text[1024];
    spanlog_records *records = NULL;
    size_t count = 0, len = 0;
    CHECK_OK(spanlog_reader_pop_many(reader, most, 0, 0, &records, &error), error);
    const spanlog_record *const *rows = spanlog_records_all(records, &count);
    text[0] = '\0';
    for (size_t at = 0; at < count; at++) {
        len += (size_t)snprintf(text + len, sizeof(text) - len, "%.*s ", (int)rows[at]->body.len,
                                rows[at]->body.data);
    }
    if (count > 0 && end != NULL) *end = rows[count - 1]->end;
    spanlog_records_free(records);
    return text;
}

#define CHECK_TEXT(expression, expected)                                                \
    do {                                                                                \
        const char *text_ = (expression);                                               \
        if (strcmp(text_, expected) != 0) FAIL("got %s, expected %s", text_, expected); \
    } while (0)

static void acknowledged_records_are_not_redelivered(void) {
    spanlog_queue *queue = open_in("acknowledge");
    spanlog_reader *reader = reader_of(queue, NULL);
    static const spanlog_bytes many[] = {{"milk", 4}, {NULL, 0}, {"sugar", 5}};
    uint64_t end = push(queue, "tea"), last = 0, done = 0;
    CHECK_OK(spanlog_queue_push_many(queue, many, 3, &last, &error), error);
    CHECK(last > end);
    CHECK_TEXT(popped(reader, 1, &done), "tea ");
    CHECK(done == end);
    CHECK_TEXT(popped(reader, 0, NULL), "milk  sugar ");
    CHECK_TEXT(popped(reader, 0, NULL), "");
    CHECK(spanlog_reader_ack_up_to(reader, end + 1, NULL) == SPANLOG_STATUS_INVALID);
    CHECK_OK(spanlog_reader_ack_up_to(reader, end, &error), error);
    CHECK_OK(spanlog_reader_rewind(reader, &error), error);
    spanlog_records *records = NULL;
    CHECK(spanlog_reader_peek(reader, &records, NULL) == SPANLOG_STATUS_OK);
    size_t count = 0;
    const spanlog_record *next = spanlog_records_all(records, &count)[0];
    CHECK(count == 1 && next->number == 1 && next->position >= end && next->body.len == 4);
    spanlog_records_free(records);
    CHECK(spanlog_records_all(records, &count) == NULL && count == 0);
    spanlog_reader_info info = SPANLOG_READER_INFO_INIT;
    CHECK_OK(spanlog_reader_stat(reader, &info, &error), error);
    CHECK(info.unread_records == 3 && info.unread_bytes > 9 && info.records == 3);
    CHECK(info.acknowledged == end && info.reading == end);
    CHECK_OK(spanlog_queue_flush(queue, &error), error);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
    CHECK(spanlog_reader_rewind(reader, NULL) == SPANLOG_STATUS_CLOSED);
    spanlog_reader_free(reader);
    queue = open_in("acknowledge");
    reader = reader_of(queue, "default");
    CHECK_TEXT(popped(reader, 0, NULL), "milk  sugar ");
    CHECK(spanlog_reader_peek(reader, &records, NULL) == SPANLOG_STATUS_END && records == NULL);
    spanlog_reader_free(reader);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
}

/* Returns a number in the statistics of a queue. */
static uint64_t number(spanlog_queue *queue, const char *name) {
    char field[64];
    spanlog_report *report = NULL;
    CHECK_OK(spanlog_queue_report(queue, "stat", &report, &error), error);
    snprintf(field, sizeof(field), "\"%s\":", name);
    const char *found = strstr(spanlog_report_json(report), field);
    CHECK(found != NULL);
    uint64_t value = strtoull(found + strlen(field), NULL, 10);
    spanlog_report_free(report);
    return value;
}

static void records_are_kept_for_the_slowest_reader(void) {
    spanlog_queue *queue = open_in("readers");
    spanlog_reader *fast = reader_of(queue, "fast"), *slow = reader_of(queue, "slow");
    push(queue, "tea");
    uint64_t end = push(queue, "milk");
    CHECK_TEXT(popped(fast, 0, NULL), "tea milk ");
    CHECK_OK(spanlog_reader_ack_up_to(fast, end, &error), error);
    CHECK(number(queue, "records") == 2 && number(queue, "end") == end);
    CHECK(number(queue, "capacity_segments") == 4 && number(queue, "segment_size") == 4096);
    spanlog_report *report = NULL;
    CHECK_OK(spanlog_queue_report(queue, "stat", &report, &error), error);
    CHECK(contains(report, "{\"name\":\"slow\",\"acknowledged\":0,\"reading\":0,\"records\":2,"));
    CHECK_OK(spanlog_queue_remove_reader(queue, "slow", &error), error);
    CHECK(spanlog_queue_remove_reader(queue, "slow", NULL) == SPANLOG_STATUS_INVALID);
    CHECK(spanlog_reader_rewind(slow, NULL) == SPANLOG_STATUS_CLOSED);
    CHECK(number(queue, "records") == 0);
    spanlog_reader_free(slow);
    spanlog_reader_free(fast);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
}

static spanlog_status fill(spanlog_queue *queue) {
    static char body[1500];
    spanlog_status status = SPANLOG_STATUS_OK;
    for (int at = 0; at < 40 && status == SPANLOG_STATUS_OK; at++) {
        status = spanlog_queue_push(queue, body, sizeof(body), NULL, NULL);
    }
    return status;
}

static void on_full_selects_the_behavior_of_a_full_queue(void) {
    spanlog_queue *queue = open_in("full");
    CHECK(fill(queue) == SPANLOG_STATUS_FULL);
    CHECK(spanlog_queue_push(queue, folder, 1 << 20, NULL, NULL) == SPANLOG_STATUS_TOO_LARGE);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
    queue = open_with("full", "block=1ms");
    CHECK(fill(queue) == SPANLOG_STATUS_FULL);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
    queue = open_with("full", "drop-oldest");
    spanlog_reader *reader = reader_of(queue, NULL);
    CHECK(fill(queue) == SPANLOG_STATUS_OK);
    uint64_t dropped = number(queue, "dropped"), kept = number(queue, "records");
    CHECK(dropped > 0 && dropped + kept == number(queue, "pushed"));
    spanlog_records *records = NULL;
    CHECK(spanlog_reader_pop_many(reader, 0, 0, 0, &records, &error) == SPANLOG_STATUS_GONE);
    uint64_t from = 1, to = 0;
    CHECK(spanlog_error_range(error, &from, &to) && from == 0 && to == number(queue, "start"));
    spanlog_error_free(error);
    CHECK_OK(spanlog_reader_pop_many(reader, 1000, 0, 0, &records, &error), error);
    size_t count = 0;
    CHECK(spanlog_records_all(records, &count)[0]->number == dropped);
    CHECK(count == kept);
    spanlog_records_free(records);
    spanlog_reader_free(reader);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
    const char *options[] = {"on_full=wait", NULL};
    CHECK(spanlog_queue_open(in_folder("full"), options, &queue, NULL) == SPANLOG_STATUS_INVALID);
}

static void corrupt_records_are_reported_and_skipped(void) {
    spanlog_queue *queue = open_in("damage");
    push(queue, "tea");
    push(queue, "milk");
    spanlog_report *report = NULL;
    CHECK_OK(spanlog_queue_report(queue, "verify", &report, &error), error);
    CHECK(contains(report, "{\"is_sound\":true,\"was_closed\":false,\"records\":2,"));
    spanlog_reader *reader = reader_of(queue, NULL);
    uint64_t from = 0, to = 0;
    CHECK(spanlog_reader_skip_damaged(reader, &from, &to, NULL) == SPANLOG_STATUS_END);
    /* Overwrites a byte of "tea" in the file of the first segment. */
    char command[9000];
    snprintf(command, sizeof(command),
             "file=$(grep -rlaF tea '%s/segments') && "
             "at=$(grep -obaF tea \"$file\" | cut -d: -f1) && "
             "printf T | dd of=\"$file\" bs=1 seek=$at conv=notrunc 2>/dev/null",
             in_folder("damage"));
    CHECK(system(command) == 0);
    CHECK_OK(spanlog_queue_report(queue, "verify", &report, &error), error);
    spanlog_records *records = NULL;
    CHECK(spanlog_reader_pop_many(reader, 0, 0, 0, &records, NULL) == SPANLOG_STATUS_CORRUPT);
    CHECK(spanlog_reader_skip_damaged(reader, &from, &to, NULL) == SPANLOG_STATUS_OK);
    char range[64];
    snprintf(range, sizeof(range), "\"range\":{\"start\":%d,\"end\":%d},\"text\"", (int)from,
             (int)to);
    CHECK(contains(report, range));
    CHECK_TEXT(popped(reader, 0, NULL), "milk ");
    spanlog_reader_free(reader);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
}

static void *pop_forever(void *reader) {
    spanlog_records *records = NULL;
    spanlog_status status = spanlog_reader_pop_many(reader, 0, 0, -1, &records, NULL);
    spanlog_records_free(records);
    return (void *)(intptr_t)status;
}

static void waiting_pop_wakes(void) {
    spanlog_queue *queue = open_in("woken");
    spanlog_reader *reader = reader_of(queue, NULL);
    struct pollfd ready = {-1, POLLIN, 0};
    CHECK_OK(spanlog_reader_event_fd(reader, &ready.fd, &error), error);
    CHECK(poll(&ready, 1, 0) == 0);
    spanlog_records *none = NULL;
    CHECK(spanlog_reader_pop_many(reader, 0, 0, 0, &none, NULL) == SPANLOG_STATUS_TIMEOUT);
    pthread_t thread;
    void *status = NULL;
    CHECK(pthread_create(&thread, NULL, pop_forever, reader) == 0);
    push(queue, "tea");
    CHECK(pthread_join(thread, &status) == 0 && (intptr_t)status == SPANLOG_STATUS_OK);
    CHECK(poll(&ready, 1, 0) == 1);
    CHECK_OK(spanlog_reader_clear_event(reader, &error), error);
    CHECK(poll(&ready, 1, 0) == 0);
    push(queue, "milk");
    CHECK(poll(&ready, 1, -1) == 1);
    CHECK_TEXT(popped(reader, 0, NULL), "milk ");
    /* Closing the queue ends waiting pops. */
    CHECK(pthread_create(&thread, NULL, pop_forever, reader) == 0);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
    CHECK(pthread_join(thread, &status) == 0 && (intptr_t)status == SPANLOG_STATUS_CLOSED);
    spanlog_reader_free(reader);
}

static void records_outlive_their_queue(void) {
    spanlog_queue *queue = open_in("outlives");
    spanlog_reader *reader = reader_of(queue, NULL);
    push(queue, "tea");
    spanlog_records *records = NULL;
    CHECK_OK(spanlog_reader_pop_many(reader, 0, 0, 0, &records, &error), error);
    spanlog_reader_free(reader);
    CHECK_OK(spanlog_queue_close(queue, &error), error);
    size_t count = 0;
    const spanlog_record *rows = spanlog_records_all(records, &count)[0];
    CHECK(count == 1 && memcmp(rows->body.data, "tea", 3) == 0);
    spanlog_records_free(records);
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(acknowledged_records_are_not_redelivered),
        TEST(records_are_kept_for_the_slowest_reader),
        TEST(on_full_selects_the_behavior_of_a_full_queue),
        TEST(corrupt_records_are_reported_and_skipped),
        TEST(waiting_pop_wakes),
        TEST(records_outlive_their_queue),
    };
    return run_tests(argc, argv, tests, sizeof(tests) / sizeof(*tests));
}
