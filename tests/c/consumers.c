/* Scenarios: operations of cursors and record queues. */
#include "scenarios.h"

enum { MAX_HANDLES = 16 };

struct named {
    char name[64];
    void *handle;
};

static struct named cursors[MAX_HANDLES], queues[MAX_HANDLES];

/* The deliveries of the scenario so far. Only their leases and attempts remain valid. */
enum { MAX_DELIVERED = 1024 };
static spanlog_delivered delivered[MAX_DELIVERED];
static size_t delivered_count;

/* Returns the lease of the last delivery with the step's queue, offset and attempt. */
static const spanlog_lease *lease_of(const cJSON *step) {
    for (size_t at = delivered_count; at-- > 0;) {
        const spanlog_delivered *one = &delivered[at];
        if (one->lease.queue == number(step, "queue", 0) &&
            one->lease.offset == number(step, "offset", 0) &&
            one->attempt == number(step, "attempt", one->attempt)) {
            return &one->lease;
        }
    }
    FAIL("no poll has delivered the message of %s", text(step, "op"));
}

/* Returns the variable for the handle that a step names. Creates the name if `create` is not 0. */
static void **named_handle(struct named *rows, const cJSON *step, const char *key, int create) {
    const char *name = text(step, key);
    if (name == NULL) name = "main";
    for (int at = 0; at < MAX_HANDLES; at++) {
        if (strcmp(rows[at].name, name) == 0) return &rows[at].handle;
        if (rows[at].name[0] == '\0' && create) {
            snprintf(rows[at].name, sizeof(rows[at].name), "%s", name);
            return &rows[at].handle;
        }
    }
    FAIL("no open handle: %s", name);
}

void close_consumers(void) {
    delivered_count = 0;
    for (int at = 0; at < MAX_HANDLES; at++) {
        (void)spanlog_cursor_close(cursors[at].handle, NULL);
        (void)spanlog_queue_close(queues[at].handle, NULL);
    }
    memset(cursors, 0, sizeof(cursors));
    memset(queues, 0, sizeof(queues));
}

#define IS(name) (strcmp(op, name) == 0)

static spanlog_seek seek_of(const cJSON *step) {
    static const char *const places[] = {"start", "end", NULL};
    spanlog_seek seek = SPANLOG_SEEK_INIT;
    seek.queue = (uint32_t)number(step, "queue", 0);
    seek.offset = number(step, "offset", 0);
    seek.time_ms = (int64_t)number(step, "time_ms", 0);
    seek.kind = field(step, "time_ms") ? SPANLOG_SEEK_KIND_TIME : SPANLOG_SEEK_KIND_OFFSET;
    if (text(step, "to") != NULL) seek.kind = word(text(step, "to"), places);
    return seek;
}

spanlog_status open_cursor(spanlog_store *store, const cJSON *step, spanlog_error **error) {
    spanlog_cursor_options options = SPANLOG_CURSOR_OPTIONS_INIT;
    const cJSON *value, *row;
    uint32_t numbers[8];
    cJSON_ArrayForEach(value, field(step, "options")) {
        const char *op = value->string;
        if (IS("queues")) {
            cJSON_ArrayForEach(row, value) numbers[options.queue_count++] = (uint32_t)row->valueint;
            options.queues = numbers;
        } else if (IS("from_end")) {
            options.from_end = cJSON_IsTrue(value) ? SPANLOG_SWITCH_ON : SPANLOG_SWITCH_OFF;
        } else if (IS("visibility_ms")) {
            options.visibility_ms = count(value);
        } else if (IS("max_pending")) {
            options.max_pending = count(value);
        } else if (IS("hold_bytes")) {
            options.hold_bytes = count(value);
        } else if (IS("max_attempts")) {
            options.max_attempts = (uint32_t)value->valueint;
        } else if (IS("ordered")) {
            options.ordered = cJSON_IsTrue(value) ? SPANLOG_SWITCH_ON : SPANLOG_SWITCH_OFF;
        } else if (IS("keep_leases")) {
            options.keep_leases = cJSON_IsTrue(value) ? SPANLOG_SWITCH_ON : SPANLOG_SWITCH_OFF;
        } else if (IS("by_priority")) {
            options.by_priority = cJSON_IsTrue(value) ? SPANLOG_SWITCH_ON : SPANLOG_SWITCH_OFF;
        } else if (IS("tags")) {
            options.tags = value->valuestring;
        } else if (IS("where")) {
            options.where = value->valuestring;
        } else {
            FAIL("unknown option: %s", op);
        }
    }
    spanlog_cursor *cursor = NULL;
    spanlog_status status = spanlog_store_cursor(store, text(step, "topic"), text(step, "name"),
                                                 &options, &cursor, error);
    if (status >= 0) *named_handle(cursors, step, "cursor", 1) = cursor;
    return status;
}

static spanlog_status poll_cursor(spanlog_cursor *cursor, const cJSON *step, cJSON *result,
                                  spanlog_error **error) {
    spanlog_read_options options = read_options(step);
    spanlog_delivery *delivery = NULL;
    spanlog_status status = spanlog_cursor_poll(
        cursor, &options, (int64_t)number(step, "timeout_ms", 0), &delivery, error);
    size_t count = 0;
    cJSON *list = cJSON_AddArrayToObject(result, "messages");
    const spanlog_delivered *const *messages = spanlog_delivery_messages(delivery, &count);
    for (size_t at = 0; at < count; at++) {
        cJSON *row = cJSON_CreateObject();
        put_message(row, messages[at]->message);
        put_number(row, "attempt", messages[at]->attempt);
        CHECK(delivered_count < MAX_DELIVERED);
        delivered[delivered_count++] = *messages[at];
        cJSON_AddItemToArray(list, row);
    }
    list = cJSON_AddArrayToObject(result, "missed");
    const spanlog_missed_range *const *gone = spanlog_delivery_missed(delivery, &count);
    for (size_t at = 0; at < count; at++) {
        cJSON *row = cJSON_CreateObject();
        put_number(row, "queue", gone[at]->queue);
        put_number(row, "from", gone[at]->from);
        put_number(row, "to", gone[at]->to);
        cJSON_AddItemToArray(list, row);
    }
    (void)spanlog_delivery_failures(delivery, &count);
    CHECK(count == 0);
    spanlog_delivery_free(delivery);
    return status;
}

static spanlog_status report_cursor(spanlog_cursor *cursor, cJSON *result, spanlog_error **error) {
    spanlog_report *report = NULL;
    spanlog_status status = spanlog_cursor_report(cursor, &report, error);
    if (status >= 0) put_report(result, report);
    return status;
}

static spanlog_status lag_of(spanlog_cursor *cursor, cJSON *result, spanlog_error **error) {
    spanlog_lag lag = SPANLOG_LAG_INIT;
    spanlog_status status = spanlog_cursor_lag(cursor, &lag, error);
    put_number(result, "messages", lag.messages);
    return status;
}

int on_cursor(const char *op, const cJSON *step, cJSON *result, spanlog_error **error,
              spanlog_status *status) {
    static const char *const known[] = {
        "poll", "ack",    "ack_up_to",    "nack",        "extend",  "flush_cursor", "seek",
        "lag",  "report", "close_cursor", "dead_letter", "release", NULL};
    if (word(op, known) == INT32_MAX) return 0;
    spanlog_cursor *cursor = *named_handle(cursors, step, "cursor", 0);
    uint32_t queue = (uint32_t)number(step, "queue", 0);
    const char *reason = text(step, "reason");
    int64_t delay_ms = (int64_t)number(step, "delay_ms", 0);
    int64_t time_ms = (int64_t)number(step, "time_ms", 0);
    spanlog_seek seek = seek_of(step);
    if (IS("poll")) *status = poll_cursor(cursor, step, result, error);
    if (IS("ack")) *status = spanlog_cursor_ack(cursor, lease_of(step), error);
    if (IS("nack")) *status = spanlog_cursor_nack(cursor, lease_of(step), delay_ms, reason, error);
    if (IS("release")) *status = spanlog_cursor_release(cursor, lease_of(step), error);
    if (IS("extend")) *status = spanlog_cursor_extend(cursor, lease_of(step), time_ms, error);
    if (IS("dead_letter")) {
        *status = spanlog_cursor_dead_letter(cursor, lease_of(step), reason, error);
    }
    if (IS("ack_up_to")) {
        *status = spanlog_cursor_ack_up_to(cursor, queue, number(step, "end", 0), error);
    }
    if (IS("flush_cursor")) *status = spanlog_cursor_flush(cursor, error);
    if (IS("seek")) *status = spanlog_cursor_seek(cursor, &seek, error);
    if (IS("lag")) *status = lag_of(cursor, result, error);
    if (IS("report")) *status = report_cursor(cursor, result, error);
    if (IS("close_cursor")) *status = spanlog_cursor_close(cursor, error);
    return 1;
}

static spanlog_status open_queue(const cJSON *step, spanlog_error **error) {
    struct options_draft draft;
    spanlog_queue *queue = NULL;
    char root[8192];
    draft_options(field(step, "options"), &draft);
    spanlog_status status =
        spanlog_queue_open(scenario_path(step, "root", root), draft.options, &queue, error);
    if (status >= 0) *named_handle(queues, step, "handle", 1) = queue;
    return status;
}

static spanlog_status push(spanlog_queue *queue, const cJSON *step, cJSON *result,
                           spanlog_error **error) {
    const cJSON *many = field(step, "bodies");
    size_t count = many == NULL ? 1 : (size_t)cJSON_GetArraySize(many);
    spanlog_bytes bodies[8];
    CHECK(count <= 8);
    for (size_t at = 0; at < count; at++) {
        const cJSON *body = many ? cJSON_GetArrayItem(many, (int)at) : field(step, "body");
        bodies[at].data = bytes_of_body(body, &bodies[at].len);
    }
    uint64_t end = 0;
    spanlog_status status =
        many ? spanlog_queue_push_many(queue, bodies, count, &end, error)
             : spanlog_queue_push(queue, bodies[0].data, bodies[0].len, &end, error);
    put_number(result, "end", end);
    for (size_t at = 0; at < count; at++) free((char *)bodies[at].data);
    return status;
}

static void put_records(cJSON *result, spanlog_records *records) {
    size_t count = 0;
    cJSON *list = cJSON_AddArrayToObject(result, "records");
    const spanlog_record *const *rows = spanlog_records_all(records, &count);
    for (size_t at = 0; at < count; at++) {
        cJSON *row = cJSON_CreateObject();
        cJSON_AddItemToObject(row, "body", hex_of(rows[at]->body));
        put_number(row, "number", rows[at]->number);
        put_number(row, "position", rows[at]->position);
        put_number(row, "end", rows[at]->end);
        cJSON_AddItemToArray(list, row);
    }
    spanlog_records_free(records);
}

static spanlog_status stat_queue(spanlog_queue *queue, cJSON *result, spanlog_error **error) {
    spanlog_report *report = NULL;
    spanlog_status status = spanlog_queue_report(queue, "stat", &report, error);
    if (status >= 0) put_report(result, report);
    return status;
}

static spanlog_status on_reader(const char *op, spanlog_queue *queue, const cJSON *step,
                                cJSON *result, spanlog_error **error) {
    spanlog_reader *reader = NULL;
    spanlog_records *records = NULL;
    int64_t timeout_ms = (int64_t)number(step, "timeout_ms", 0);
    spanlog_status status = spanlog_queue_reader(queue, text(step, "reader"), &reader, error);
    if (status < 0) return status;
    if (IS("queue_pop")) {
        status = spanlog_reader_pop_many(reader, number(step, "max_messages", 0),
                                         number(step, "max_bytes", 0), timeout_ms, &records, error);
        put_records(result, records);
    } else if (IS("queue_peek")) {
        status = spanlog_reader_peek(reader, &records, error);
        put_records(result, records);
    } else if (IS("queue_ack_up_to")) {
        status = spanlog_reader_ack_up_to(reader, number(step, "end", 0), error);
    } else if (IS("queue_rewind")) {
        status = spanlog_reader_rewind(reader, error);
    } else if (IS("queue_wait")) {
        /* There is no function that only waits: pops a record and rewinds. */
        spanlog_reader_info info = SPANLOG_READER_INFO_INIT;
        status = spanlog_reader_stat(reader, &info, error);
        uint64_t ready = info.unread_records;
        if (status >= 0 && ready == 0) {
            status = spanlog_reader_pop_many(reader, 1, 0, timeout_ms, &records, error);
            ready = records != NULL;
            spanlog_records_free(records);
            if (ready) status = spanlog_reader_rewind(reader, error);
        }
        cJSON_AddBoolToObject(result, "ready", ready > 0);
    } else {
        FAIL("unknown operation: %s", op);
    }
    spanlog_reader_free(reader);
    return status;
}

spanlog_status on_queue(const char *op, const cJSON *step, cJSON *result, spanlog_error **error) {
    if (IS("queue_open")) return open_queue(step, error);
    spanlog_queue *queue = *named_handle(queues, step, "handle", 0);
    if (IS("queue_close")) return spanlog_queue_close(queue, error);
    if (IS("queue_flush")) return spanlog_queue_flush(queue, error);
    if (IS("queue_push") || IS("queue_push_many")) return push(queue, step, result, error);
    if (IS("queue_run")) return spanlog_queue_run(queue, NULL, error);
    if (IS("queue_wait_space")) {
        spanlog_status status = spanlog_queue_wait_space(queue, 0, error);
        cJSON_AddBoolToObject(result, "ready", status == SPANLOG_STATUS_OK);
        return status;
    }
    if (IS("queue_stat")) return stat_queue(queue, result, error);
    if (IS("queue_remove_reader")) {
        return spanlog_queue_remove_reader(queue, text(step, "reader"), error);
    }
    return on_reader(op, queue, step, result, error);
}
