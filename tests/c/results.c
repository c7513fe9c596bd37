/* Scenarios: converting results to JSON. Numbers become strings, because a double cannot represent
 * all 64-bit numbers. */
#include "scenarios.h"

#include <inttypes.h>

void put_number(cJSON *object, const char *name, uint64_t value) {
    char digits[32];
    snprintf(digits, sizeof(digits), "%" PRIu64, value);
    cJSON_AddStringToObject(object, name, digits);
}

void put_signed(cJSON *object, const char *name, int64_t value) {
    char digits[32];
    snprintf(digits, sizeof(digits), "%" PRId64, value);
    cJSON_AddStringToObject(object, name, digits);
}

static cJSON *json_of(spanlog_bytes bytes) {
    if (bytes.data == NULL) return cJSON_CreateNull();
    char *copy = calloc(bytes.len + 1, 1);
    memcpy(copy, bytes.data, bytes.len);
    cJSON *json = cJSON_CreateString(copy);
    free(copy);
    return json;
}

cJSON *hex_of(spanlog_bytes bytes) {
    static const char digits[] = "0123456789abcdef";
    char *hex = calloc(2 * bytes.len + 1, 1);
    for (size_t at = 0; at < bytes.len; at++) {
        hex[2 * at] = digits[(unsigned char)bytes.data[at] >> 4];
        hex[2 * at + 1] = digits[(unsigned char)bytes.data[at] & 15];
    }
    cJSON *body = cJSON_CreateObject();
    cJSON_AddStringToObject(body, "hex", hex);
    free(hex);
    return body;
}

static cJSON *keys_of(spanlog_bytes keys) {
    cJSON *list = cJSON_CreateArray();
    size_t from = 0;
    for (size_t at = 0; at <= keys.len; at++) {
        if (at < keys.len && keys.data[at] != ' ') continue;
        spanlog_bytes key = {keys.data + from, at - from};
        if (key.len > 0) cJSON_AddItemToArray(list, json_of(key));
        from = at + 1;
    }
    return list;
}

void put_message(cJSON *object, const spanlog_message_view *message) {
    cJSON *properties = cJSON_AddObjectToObject(object, "properties");
    spanlog_bytes name, value;
    for (size_t at = 0; spanlog_message_property_at(message, at, &name, &value, NULL) == 0; at++) {
        cJSON *key = json_of(name);
        cJSON_AddItemToObject(properties, key->valuestring, json_of(value));
        cJSON_Delete(key);
    }
    cJSON_AddItemToObject(object, "topic", json_of(message->topic));
    CHECK((message->body_status == SPANLOG_STATUS_OK) == (message->body.data != NULL));
    cJSON *body = message->body.data ? hex_of(message->body) : cJSON_CreateNull();
    cJSON_AddItemToObject(object, "body", body);
    cJSON_AddItemToObject(object, "stored_body", hex_of(message->stored_body));
    cJSON_AddItemToObject(object, "tags", json_of(spanlog_message_tags(message)));
    cJSON_AddItemToObject(object, "keys", keys_of(spanlog_message_keys(message)));
    cJSON_AddItemToObject(object, "unique_id", json_of(spanlog_message_unique_id(message)));
    put_number(object, "queue", message->queue);
    put_number(object, "queue_offset", message->queue_offset);
    put_number(object, "position", message->position);
    put_signed(object, "flag", message->flag);
    put_signed(object, "sys_flag", message->sys_flag);
    put_signed(object, "born_ms", message->born_ms);
    put_signed(object, "store_ms", message->store_ms);
    put_signed(object, "reconsume_times", message->reconsume_times);
}

void put_batch(cJSON *object, const spanlog_batch *batch, const spanlog_batch_info *info) {
    static const char *const statuses[] = {"",          "found",  "no_queue",  "empty",
                                           "too_small", "at_end", "too_large", "removed",
                                           "no_match"};
    size_t count = 0;
    const spanlog_message_view *const *messages = spanlog_batch_messages(batch, &count);
    CHECK(count == info->count);
    cJSON_AddStringToObject(object, "status", statuses[info->status]);
    put_number(object, "next", info->next);
    put_number(object, "min", info->min);
    put_number(object, "max", info->max);
    cJSON *list = cJSON_AddArrayToObject(object, "messages");
    for (size_t at = 0; at < count; at++) {
        cJSON *message = cJSON_CreateObject();
        put_message(message, messages[at]);
        cJSON_AddItemToArray(list, message);
    }
}

static void put_path(cJSON *object, const char *path) {
    size_t len = strlen(scenario_folder);
    int is_inside = path != NULL && strncmp(path, scenario_folder, len) == 0 && path[len] == '/';
    if (path == NULL) cJSON_AddNullToObject(object, "path");
    if (path != NULL) cJSON_AddStringToObject(object, "path", is_inside ? path + len + 1 : path);
}

void put_error(cJSON *object, const spanlog_error *error) {
    uint64_t value = 0;
    cJSON_AddStringToObject(object, "code", spanlog_status_name(spanlog_error_code(error)));
    if (spanlog_error_offset(error, &value)) put_number(object, "offset", value);
    if (spanlog_error_limit(error, &value)) put_number(object, "limit", value);
    const char *topic = spanlog_error_topic(error);
    if (topic != NULL) cJSON_AddStringToObject(object, "topic", topic);
    put_path(object, spanlog_error_path(error));
}

/* Returns a copy of a JSON text in which all numbers are strings. */
static char *with_digits(const char *json) {
    char *copy = calloc(3 * strlen(json) + 1, 1), *to = copy;
    for (int is_string = 0; *json != '\0'; json++) {
        size_t len = is_string ? 0 : strspn(json, "-+.0123456789eE");
        if (len > 0 && *json != 'e' && *json != 'E') {
            to += sprintf(to, "\"%.*s\"", (int)len, json);
            json += len - 1;
            continue;
        }
        if (*json == '"') is_string = !is_string;
        if (*json == '\\') *to++ = *json++;
        *to++ = *json;
    }
    return copy;
}

/* Makes the paths in a report relative to the folder of the scenario. */
static void shorten_paths(cJSON *report) {
    size_t len = strlen(scenario_folder);
    cJSON *row;
    cJSON_ArrayForEach(row, report) {
        const char *path = row->string && strcmp(row->string, "path") == 0 ? row->valuestring : NULL;
        if (path != NULL && strncmp(path, scenario_folder, len) == 0 && path[len] == '/') {
            memmove(row->valuestring, path + len + 1, strlen(path + len + 1) + 1);
        }
        shorten_paths(row);
    }
}

void put_report(cJSON *result, spanlog_report *report) {
    put_named_report(result, "result", report);
}

/* Frees the report. */
static cJSON *parsed_report(spanlog_report *report) {
    char *text = with_digits(spanlog_report_json(report));
    cJSON *fields = cJSON_Parse(text);
    CHECK(fields != NULL);
    shorten_paths(fields);
    free(text);
    spanlog_report_free(report);
    return fields;
}

void put_json(cJSON *result, const char *name, spanlog_report *report) {
    cJSON_AddItemToObject(result, name, parsed_report(report));
}

void put_named_report(cJSON *result, const char *name, spanlog_report *report) {
    cJSON *fields = parsed_report(report);
    if (cJSON_IsArray(fields)) {
        cJSON_AddItemToObject(result, name, fields);
        return;
    }
    while (fields->child != NULL) {
        cJSON *field = cJSON_DetachItemViaPointer(fields, fields->child);
        cJSON_AddItemToObject(result, field->string, field);
    }
    cJSON_Delete(fields);
}

static spanlog_status watermarks(spanlog_store *store, cJSON *result, spanlog_error **error) {
    spanlog_watermarks found = SPANLOG_WATERMARKS_INIT;
    spanlog_status status = spanlog_store_watermarks(store, &found, error);
    if (status < 0) return status;
    put_number(result, "start", found.start);
    put_number(result, "flushed", found.flushed);
    put_number(result, "indexed", found.indexed);
    put_number(result, "appended", found.appended);
    return status;
}

spanlog_status report(spanlog_store *store, const char *op, cJSON *result, spanlog_error **error) {
    if (strcmp(op, "watermarks") == 0) return watermarks(store, result, error);
    spanlog_report *found = NULL;
    spanlog_status status = spanlog_store_report(store, op, &found, error);
    if (status == SPANLOG_STATUS_INVALID) FAIL("unknown operation: %s", op);
    const char *name = strcmp(op, "disks") == 0 ? "directories" : op;
    if (status >= 0) put_named_report(result, name, found);
    return status;
}
