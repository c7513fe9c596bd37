/* The operations of scenarios on state, topics and space. */
#include "scenarios.h"

#define IS(name) (strcmp(op, name) == 0)

static spanlog_status set_state(spanlog_store *store, const cJSON *step, spanlog_error **error) {
    size_t len = 0;
    char *body = field(step, "body") == NULL ? NULL : bytes_of_body(field(step, "body"), &len);
    spanlog_bytes value = {body, len};
    spanlog_status status =
        spanlog_store_set_state(store, text(step, "key"), body == NULL ? NULL : &value, error);
    free(body);
    return status;
}

spanlog_status on_hosting(spanlog_store *store, const char *op, const cJSON *step, cJSON *result,
                          spanlog_error **error) {
    spanlog_status status = SPANLOG_STATUS_OK;
    spanlog_name name = {""};
    if (IS("set_state")) return set_state(store, step, error);
    if (IS("delete_topic")) return spanlog_store_delete_topic(store, text(step, "topic"), error);
    if (IS("promote")) {
        return spanlog_store_promote(store, cJSON_IsTrue(field(step, "force")), error);
    }
    if (IS("state")) {
        char body[64] = "";
        size_t len = 0;
        status = spanlog_store_state(store, text(step, "key"), body, sizeof(body), &len, error);
        if (status == 0) cJSON_AddItemToObject(result, "body", hex_of((spanlog_bytes){body, len}));
    } else if (IS("state_keys")) {
        spanlog_report *keys = NULL;
        status = spanlog_store_state_keys(store, text(step, "prefix"), &keys, error);
        cJSON_AddItemToObject(result, "keys", cJSON_Parse(spanlog_report_json(keys)));
        spanlog_report_free(keys);
    } else if (IS("trim")) {
        uint64_t start = 0;
        status = spanlog_store_trim(store, number(step, "before", 0), &start, error);
        put_number(result, "start", start);
    } else if (IS("escape_topic")) {
        status = spanlog_escape_topic(text(step, "name"), &name, error);
        cJSON_AddStringToObject(result, "topic", name.text);
    } else if (IS("unescape_topic")) {
        status = spanlog_unescape_topic(text(step, "topic"), &name, error);
        cJSON_AddStringToObject(result, "name", name.text);
    } else if (IS("wait_space")) {
        status = spanlog_store_wait_space(store, 0, error);
        cJSON_AddBoolToObject(result, "ready", status == SPANLOG_STATUS_OK);
    } else {
        status = report(store, op, result, error);
    }
    return status;
}
