/* The operations of scenarios on state, topics and space, and those of the table of operations. */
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

static spanlog_status on_table(spanlog_store *store, const char *op, const cJSON *step,
                               cJSON *result, spanlog_error **error) {
    spanlog_status status;
    /* Generated from the operations (steps): */
    if (IS("flush")) {
        return spanlog_store_flush(store, error);
    }
    if (IS("wait_indexed")) {
        return spanlog_store_wait_indexed(store, error);
    }
    if (IS("delayed")) {
        spanlog_report *out = NULL;
        status = spanlog_store_delayed(
            store,
            text(step, "topic"),
            field(step, "max_messages") ? number(step, "max_messages", 0) : 256,
            &out,
            error);
        if (status >= 0) put_json(result, "messages", out);
        return status;
    }
    if (IS("cancel")) {
        size_t out = 0;
        status = spanlog_store_cancel(store, text(step, "topic"), text(step, "key"), &out, error);
        if (status >= 0) put_number(result, "count", out);
        return status;
    }
    if (IS("transactions")) {
        spanlog_report *out = NULL;
        status = spanlog_store_transactions(
            store,
            field(step, "min_age_ms") ? number(step, "min_age_ms", 0) : 0,
            field(step, "max_messages") ? number(step, "max_messages", 0) : 256,
            &out,
            error);
        if (status >= 0) put_json(result, "messages", out);
        return status;
    }
    if (IS("delete_cursor")) {
        return spanlog_store_delete_cursor(store, text(step, "topic"), text(step, "name"), error);
    }
    if (IS("job_counts")) {
        spanlog_report *out = NULL;
        status = spanlog_store_job_counts(
            store,
            text(step, "topic"),
            text(step, "name"),
            &out,
            error);
        if (status >= 0) put_named_report(result, "result", out);
        return status;
    }
    if (IS("jobs")) {
        spanlog_report *out = NULL;
        status = spanlog_store_jobs(
            store,
            text(step, "topic"),
            text(step, "name"),
            word(text(step, "state"), JOB_STATES),
            field(step, "max_messages") ? number(step, "max_messages", 0) : 256,
            &out,
            error);
        if (status >= 0) put_json(result, "jobs", out);
        return status;
    }
    if (IS("purge")) {
        uint64_t out = 0;
        status = spanlog_store_purge(
            store,
            text(step, "topic"),
            text(step, "name"),
            word(text(step, "state"), JOB_STATES),
            &out,
            error);
        if (status >= 0) put_number(result, "count", out);
        return status;
    }
    if (IS("redrive")) {
        uint64_t out = 0;
        status = spanlog_store_redrive(
            store,
            text(step, "topic"),
            text(step, "name"),
            field(step, "max_messages") ? (int64_t)number(step, "max_messages", 0) : -1,
            &out,
            error);
        if (status >= 0) put_number(result, "count", out);
        return status;
    }
    if (IS("clean_now")) {
        return spanlog_store_clean_now(store, error);
    }
    if (IS("set_role")) {
        return spanlog_store_set_role(
            store,
            scenario_path(step, "path", (char[8192]){0}),
            word(text(step, "role"), ROLES),
            error);
    }
    if (IS("remove_directory")) {
        return spanlog_store_remove_directory(
            store,
            scenario_path(step, "path", (char[8192]){0}),
            error);
    }
    if (IS("restore")) {
        spanlog_report *out = NULL;
        status = spanlog_store_restore(
            store,
            scenario_path(step, "backup", (char[8192]){0}),
            &out,
            error);
        if (status >= 0) put_named_report(result, "result", out);
        return status;
    }
    if (IS("drain")) {
        return spanlog_store_drain(store, scenario_path(step, "path", (char[8192]){0}), error);
    }
    if (IS("plan_rebalance")) {
        spanlog_report *out = NULL;
        status = spanlog_store_plan_rebalance(store, &out, error);
        if (status >= 0) put_json(result, "moves", out);
        return status;
    }
    if (IS("rebalance")) {
        return spanlog_store_rebalance(store, error);
    }
    if (IS("moves")) {
        spanlog_report *out = NULL;
        status = spanlog_store_moves(store, &out, error);
        if (status >= 0) put_named_report(result, "result", out);
        return status;
    }
    if (IS("state_keys")) {
        spanlog_report *out = NULL;
        status = spanlog_store_state_keys(
            store,
            field(step, "prefix") ? text(step, "prefix") : "",
            &out,
            error);
        if (status >= 0) put_json(result, "keys", out);
        return status;
    }
    if (IS("trim")) {
        uint64_t out = 0;
        status = spanlog_store_trim(store, number(step, "before", 0), &out, error);
        if (status >= 0) put_number(result, "start", out);
        return status;
    }
    if (IS("delete_topic")) {
        return spanlog_store_delete_topic(
            store,
            text(step, "topic"),
            field(step, "force") ? cJSON_IsTrue(field(step, "force")) : false,
            error);
    }
    if (IS("promote")) {
        return spanlog_store_promote(
            store,
            field(step, "force") ? cJSON_IsTrue(field(step, "force")) : false,
            error);
    }
    /* End of the generated lines. */
    return report(store, op, result, error);
}

spanlog_status on_hosting(spanlog_store *store, const char *op, const cJSON *step, cJSON *result,
                          spanlog_error **error) {
    spanlog_status status = SPANLOG_STATUS_OK;
    spanlog_name name = {""};
    if (IS("set_state")) return set_state(store, step, error);
    if (IS("state")) {
        char body[64] = "";
        size_t len = 0;
        status = spanlog_store_state(store, text(step, "key"), body, sizeof(body), &len, error);
        if (status == 0) cJSON_AddItemToObject(result, "body", hex_of((spanlog_bytes){body, len}));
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
        status = on_table(store, op, step, result, error);
    }
    return status;
}
