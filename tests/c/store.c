/* Tests of stores: messages, batches, errors, structures, lists, processes and threads. */
#include "run.h"

#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>

static spanlog_store *open_in(const char *name) {
    char root[4200];
    snprintf(root, sizeof(root), "%s/%s", folder, name);
    const char *options[] = {"segment_size=1MiB", "background=false", NULL};
    spanlog_store *store = NULL;
    spanlog_error *error = NULL;
    CHECK_OK(spanlog_store_open(root, options, &store, &error), error);
    return store;
}

static void append(spanlog_store *store, const char *body) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    spanlog_error *error = NULL;
    message.topic = "orders";
    message.body = body;
    message.body_len = strlen(body);
    CHECK_OK(spanlog_store_append(store, &message, NULL, &error), error);
}

static int is(spanlog_bytes bytes, const char *text) {
    return bytes.len == strlen(text) && memcmp(bytes.data, text, bytes.len) == 0;
}

/* Checks the status of a call. */
#define CHECK_STATUS(call, expected)                                                    \
    do {                                                                                \
        spanlog_status status_ = (call);                                                \
        if (status_ != (expected)) FAIL("%s: %s", #call, spanlog_status_name(status_)); \
    } while (0)

static void all_message_fields_are_read_back(void) {
    spanlog_store *store = open_in("message");
    const char *keys[] = {"k1", "k2"};
    spanlog_property properties[] = {{"region", "north"}, {"empty-ish", "x"}};
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders";
    message.queue = 3;
    message.body = "two\0teapots";
    message.body_len = 11;
    message.tags = "kitchen";
    message.keys = keys;
    message.key_count = 2;
    message.properties = properties;
    message.property_count = 2;
    message.flag = -5;
    message.born_ms = 1700000000123;
    message.born_host = "[2001:db8::1]:77";
    message.reconsume_times = 2;
    spanlog_receipt receipt = SPANLOG_RECEIPT_INIT;
    spanlog_error *error = NULL;
    CHECK_OK(spanlog_store_append_durable(store, &message, &receipt, &error), error);
    CHECK(receipt.queue_offset == 0 && receipt.end > receipt.position);
    spanlog_batch *batch = NULL;
    CHECK(spanlog_store_read(store, "orders", 3, 0, NULL, &batch, NULL) == SPANLOG_STATUS_OK);
    size_t count = 0;
    const spanlog_message_view *found = spanlog_batch_messages(batch, &count)[0];
    CHECK(count == 1 && found->queue == 3 && found->flag == -5 && found->reconsume_times == 2);
    CHECK(found->body.len == 11 && memcmp(found->body.data, "two\0teapots", 11) == 0);
    CHECK(is(found->topic, "orders") && is(spanlog_message_tags(found), "kitchen"));
    CHECK(is(spanlog_message_keys(found), "k1 k2"));
    CHECK(found->born_ms == 1700000000123 && found->store_ms == receipt.store_ms);
    CHECK(found->position == receipt.position && spanlog_message_unique_id(found).len == 32);
    spanlog_bytes name, value;
    CHECK(spanlog_message_property(found, "region", &value, NULL) == SPANLOG_STATUS_OK);
    CHECK(is(value, "north"));
    CHECK(spanlog_message_property(found, "none", &value, NULL) == SPANLOG_STATUS_END);
    size_t at = 0;
    while (spanlog_message_property_at(found, at, &name, &value, NULL) == SPANLOG_STATUS_OK) at++;
    CHECK(at >= 5);
    spanlog_batch_free(batch);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void batch_outlives_its_store(void) {
    spanlog_store *store = open_in("outlives");
    append(store, "still here");
    spanlog_error *error = NULL;
    spanlog_batch *batch = NULL;
    CHECK_OK(spanlog_store_read(store, "orders", 0, 0, NULL, &batch, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
    size_t count = 0;
    CHECK(is(spanlog_batch_messages(batch, &count)[0]->body, "still here") && count == 1);
    const spanlog_message_view *message = spanlog_batch_messages(batch, NULL)[0];
    CHECK(spanlog_message_unique_id(message).len == 32);
    CHECK(spanlog_message_tags(message).data == NULL && spanlog_message_keys(message).data == NULL);
    CHECK(spanlog_message_unique_id(NULL).data == NULL);
    spanlog_batch_free(batch);
    spanlog_batch_free(batch);
    CHECK(spanlog_batch_messages(batch, &count) == NULL && count == 0);
    CHECK_STATUS(spanlog_store_close(store, NULL), SPANLOG_STATUS_CLOSED);
}

/* Appends `blocks` times 128 KiB of 'x', compressed as a Zstandard frame. */
static void append_compressed(spanlog_store *store, int blocks) {
    static unsigned char frame[4096] = {0x28, 0xB5, 0x2F, 0xFD, 0x00, 0x58};
    size_t len = 6;
    for (int at = 1; at <= blocks; at++) {
        const unsigned char block[] = {at == blocks ? 3 : 2, 0, 0x10, 'x'};
        memcpy(frame + len, block, sizeof(block));
        len += sizeof(block);
    }
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    spanlog_error *error = NULL;
    message.topic = "orders";
    const char *keys[] = {"key"};
    message.keys = keys;
    message.key_count = 1;
    message.body = frame;
    message.body_len = len;
    message.sys_flag = 0x201;
    CHECK_OK(spanlog_store_append(store, &message, NULL, &error), error);
}

static int is_x(const spanlog_message_view *message, size_t len) {
    const spanlog_bytes body = message->body;
    return message->body_status == SPANLOG_STATUS_OK && body.len == len && body.data[0] == 'x' &&
           body.data[len - 1] == 'x' && message->stored_body.len < 4096;
}

enum { BLOCK = 128 << 10, MOST_BLOCKS = 512 };

static void decompressed_bodies_of_a_batch_are_limited(void) {
    spanlog_store *store = open_in("compressed");
    append_compressed(store, MOST_BLOCKS);
    append_compressed(store, 1);
    spanlog_error *error = NULL;
    spanlog_batch *batch = NULL, *second = NULL;
    spanlog_batch_info info = SPANLOG_BATCH_INFO_INIT;
    CHECK_OK(spanlog_store_read(store, "orders", 0, 0, NULL, &batch, &error), error);
    CHECK_OK(spanlog_batch_get_info(batch, &info, &error), error);
    CHECK(info.count == 1 && info.next == 1);

    /* So does a delivery. The next one has the rest, without counting an attempt. */
    spanlog_cursor *cursor = NULL;
    spanlog_delivery *delivery = NULL;
    CHECK_OK(spanlog_store_cursor(store, "orders", "billing", NULL, &cursor, &error), error);
    CHECK_OK(spanlog_cursor_poll(cursor, NULL, 0, &delivery, &error), error);
    size_t count = 0;
    const spanlog_delivered *const *delivered = spanlog_delivery_messages(delivery, &count);
    CHECK(count == 1 && is_x(delivered[0]->message, (size_t)MOST_BLOCKS * BLOCK));
    spanlog_delivery_free(delivery);
    CHECK_OK(spanlog_cursor_poll(cursor, NULL, 0, &delivery, &error), error);
    delivered = spanlog_delivery_messages(delivery, &count);
    CHECK(count == 1 && is_x(delivered[0]->message, BLOCK) && delivered[0]->attempt == 1);
    spanlog_delivery_free(delivery);

    /* A lookup cannot be continued, so its later messages have no body. */
    append_compressed(store, MOST_BLOCKS);
    spanlog_batch *lookup = NULL;
    CHECK_OK(spanlog_store_query(store, "orders", "key", NULL, &lookup, &error), error);
    const spanlog_message_view *const *found = spanlog_batch_messages(lookup, &count);
    CHECK(count == 3 && found[1]->body_status == SPANLOG_STATUS_TOO_LARGE);
    CHECK(found[1]->body.data == NULL && found[1]->stored_body.len == 10);
    CHECK_OK(spanlog_store_get(store, found[1]->position, &second, &error), error);
    spanlog_batch_free(lookup);
    CHECK_OK(spanlog_cursor_close(cursor, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
    CHECK(is_x(spanlog_batch_messages(batch, NULL)[0], (size_t)MOST_BLOCKS * BLOCK));
    CHECK(is_x(spanlog_batch_messages(second, NULL)[0], BLOCK));
    spanlog_batch_free(batch);
    spanlog_batch_free(second);
}

static void error_objects_contain_details(void) {
    spanlog_store *store = open_in("error");
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    spanlog_error *error = NULL;
    uint64_t number = 7;
    message.topic = "a/b";
    CHECK_STATUS(spanlog_store_append(store, &message, NULL, &error), SPANLOG_STATUS_INVALID);
    CHECK(strstr(spanlog_error_message(error), "topic") != NULL);
    CHECK(spanlog_error_offset(error, &number) && number == 1);
    CHECK(!spanlog_error_limit(error, &number) && spanlog_error_path(error) == NULL);
    CHECK(!spanlog_error_is_retriable(error) && !spanlog_error_is_fatal(error));
    spanlog_error_free(error);
    spanlog_error_free(error);
    CHECK(spanlog_error_code(error) == SPANLOG_STATUS_CLOSED);
    CHECK(strlen(spanlog_error_message(error)) > 0 && spanlog_error_errno(error) == 0);
    char body[2] = "x";
    message.topic = "t";
    message.body = body;
    message.body_len = (size_t)5 << 20;
    /* The length is checked before the body is read. */
    CHECK_STATUS(spanlog_store_append(store, &message, NULL, &error), SPANLOG_STATUS_TOO_LARGE);
    CHECK(spanlog_error_limit(error, &number) && number == 4 << 20);
    spanlog_error_free(error);
    message.body_len = SIZE_MAX;
    CHECK_STATUS(spanlog_store_append(store, &message, NULL, NULL), SPANLOG_STATUS_INVALID);
    message.body_len = 0, message.key_count = SIZE_MAX, message.property_count = 1;
    CHECK_STATUS(spanlog_store_append(store, &message, NULL, NULL), SPANLOG_STATUS_INVALID);
    spanlog_store *second = NULL;
    char root[4200];
    snprintf(root, sizeof(root), "%s/error", folder);
    CHECK_STATUS(spanlog_store_open(root, NULL, &second, &error), SPANLOG_STATUS_LOCKED);
    CHECK(strstr(spanlog_error_path(error), "/error/") != NULL && second == NULL);
    CHECK(spanlog_error_is_retriable(error));
    spanlog_error_free(error);
    CHECK_STATUS(spanlog_store_open("/proc/none", NULL, &second, &error), SPANLOG_STATUS_IO);
    CHECK(spanlog_error_errno(error) != 0);
    spanlog_error_free(error);
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void structures_of_other_releases_are_accepted(void) {
    spanlog_store *store = open_in("sizes");
    struct {
        spanlog_message known;
        uint64_t unknown;
    } longer;
    memset(&longer, 0, sizeof(longer));
    longer.known.struct_size = sizeof(longer);
    longer.known.topic = "orders";
    spanlog_error *error = NULL;
    CHECK_OK(spanlog_store_append(store, &longer.known, NULL, &error), error);
    longer.unknown = 1;
    CHECK_STATUS(spanlog_store_append(store, &longer.known, NULL, NULL), SPANLOG_STATUS_INVALID);
    size_t wrong[] = {0, 1, sizeof(spanlog_message) - 1, (size_t)1 << 40, SIZE_MAX};
    for (size_t at = 0; at < sizeof(wrong) / sizeof(*wrong); at++) {
        longer.known.struct_size = wrong[at];
        CHECK_STATUS(spanlog_store_append(store, &longer.known, NULL, NULL),
                     SPANLOG_STATUS_INVALID);
    }
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void invalid_options_are_refused(void) {
    const char *invalid[] = {"placement=nearest", "store_host=nowhere", "segment_size=1",
                             "directory=",        "no_option=1",        "read_only"};
    for (size_t at = 0; at < sizeof(invalid) / sizeof(*invalid); at++) {
        const char *options[] = {"create=true", invalid[at], NULL};
        spanlog_store *store = NULL;
        CHECK_STATUS(spanlog_store_open(folder, options, &store, NULL), SPANLOG_STATUS_INVALID);
    }
}

static void reports_are_json(void) {
    static const char *const names[] = {"inspect", "recovery", "plan_clean", "deleted_segments",
                                        "cursors"};
    spanlog_store *store = open_in("reports");
    append(store, "a");
    spanlog_error *error = NULL;
    CHECK_OK(spanlog_store_wait_indexed(store, &error), error);
    spanlog_report *report = NULL;
    for (size_t at = 0; at < sizeof(names) / sizeof(*names); at++) {
        CHECK_OK(spanlog_store_report(store, names[at], &report, &error), error);
        CHECK(strchr("{[", *spanlog_report_json(report)) != NULL);
        spanlog_report_free(report);
    }
    CHECK(spanlog_report_json(report) == NULL && spanlog_report_json(NULL) == NULL);
    CHECK_STATUS(spanlog_store_report(store, "unknown", &report, NULL), SPANLOG_STATUS_INVALID);
    CHECK_OK(spanlog_store_report(store, "inspect", &report, &error), error);
    CHECK(contains(report, "{\"topic\":\"orders\",\"queue\":0,\"bounds\":{\"min\":0,\"max\":1}"));
    CHECK_OK(spanlog_store_close(store, &error), error);
}

static void child_process_cannot_use_inherited_store(void) {
    spanlog_store *store = open_in("fork");
    append(store, "before");
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        spanlog_error *error = NULL;
        int is_correct = spanlog_store_flush(store, &error) == SPANLOG_STATUS_CLOSED &&
                      strstr(spanlog_error_message(error), "fork") != NULL;
        spanlog_error_free(error);
        is_correct = is_correct && spanlog_store_close(store, NULL) == SPANLOG_STATUS_OK;
        is_correct = is_correct && spanlog_store_flush(store, NULL) == SPANLOG_STATUS_CLOSED;
        /* The inherited store was not freed: run another program, or valgrind reports a leak. */
        execl(is_correct ? "/bin/true" : "/bin/false", "child", (char *)NULL);
        _exit(2);
    }
    int how = -1;
    CHECK(waitpid(child, &how, 0) == child && WIFEXITED(how) && WEXITSTATUS(how) == 0);
    append(store, "after");
    spanlog_store *second = NULL;
    char root[4200];
    snprintf(root, sizeof(root), "%s/fork", folder);
    CHECK_STATUS(spanlog_store_open(root, NULL, &second, NULL), SPANLOG_STATUS_LOCKED);
    spanlog_error *error = NULL;
    CHECK_OK(spanlog_store_close(store, &error), error);
    store = open_in("fork");
    spanlog_report *report = NULL;
    CHECK_OK(spanlog_store_report(store, "recovery", &report, &error), error);
    CHECK(contains(report, "\"was_clean\":true"));
    CHECK_OK(spanlog_store_close(store, &error), error);
}

enum { THREADS = 4, BATCHES = 500 };

static void *append_until_closed(void *store) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders";
    message.body = "x";
    message.body_len = 1;
    for (size_t done = 0;; done++) {
        spanlog_status status = spanlog_store_append(store, &message, NULL, NULL);
        if (status == SPANLOG_STATUS_CLOSED) return (void *)done;
        CHECK(status == SPANLOG_STATUS_OK);
    }
}

static void *close_store(void *store) {
    return (void *)(intptr_t)(spanlog_store_close(store, NULL) == SPANLOG_STATUS_OK);
}

static void concurrent_close_succeeds_once(void) {
    spanlog_store *store = open_in("threads");
    pthread_t appenders[THREADS], closers[2];
    for (int at = 0; at < THREADS; at++) {
        CHECK(pthread_create(&appenders[at], NULL, append_until_closed, store) == 0);
    }
    spanlog_watermarks marks = SPANLOG_WATERMARKS_INIT;
    while (marks.appended < 10000) CHECK(spanlog_store_watermarks(store, &marks, NULL) == 0);
    for (int at = 0; at < 2; at++) {
        CHECK(pthread_create(&closers[at], NULL, close_store, store) == 0);
    }
    size_t appended = 0, closed = 0;
    void *result = NULL;
    for (int at = 0; at < THREADS; at++) {
        CHECK(pthread_join(appenders[at], &result) == 0);
        appended += (size_t)result;
    }
    for (int at = 0; at < 2; at++) {
        CHECK(pthread_join(closers[at], &result) == 0);
        closed += (size_t)result;
    }
    CHECK(closed == 1);
    store = open_in("threads");
    spanlog_bounds bounds = SPANLOG_BOUNDS_INIT;
    CHECK(spanlog_store_bounds(store, "orders", 0, &bounds, NULL) == SPANLOG_STATUS_OK);
    CHECK(bounds.max == appended);
    CHECK(spanlog_store_close(store, NULL) == SPANLOG_STATUS_OK);
}

static void many_handles_are_created_and_freed(void) {
    spanlog_store *store = open_in("handles");
    append(store, "x");
    static spanlog_batch *batches[BATCHES];
    for (int round = rounds(2); round > 0; round--) {
        for (int at = 0; at < BATCHES; at++) {
            CHECK(spanlog_store_read(store, "orders", 0, 0, NULL, &batches[at], NULL) == 0);
        }
        for (int at = BATCHES - 1; at >= 0; at--) spanlog_batch_free(batches[at]);
        for (int at = 0; at < BATCHES; at++) spanlog_batch_free(batches[at]);
    }
    CHECK(spanlog_store_close(store, NULL) == SPANLOG_STATUS_OK);
}

static void library_and_header_versions_match(void) {
    CHECK(strcmp(spanlog_version(), SPANLOG_VERSION) == 0);
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(all_message_fields_are_read_back),
        TEST(batch_outlives_its_store),
        TEST(decompressed_bodies_of_a_batch_are_limited),
        TEST(error_objects_contain_details),
        TEST(structures_of_other_releases_are_accepted),
        TEST(invalid_options_are_refused),
        TEST(reports_are_json),
        TEST(child_process_cannot_use_inherited_store),
        TEST(concurrent_close_succeeds_once),
        TEST(many_handles_are_created_and_freed),
        TEST(library_and_header_versions_match),
    };
    return run_tests(argc, argv, tests, sizeof(tests) / sizeof(*tests));
}
