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

/* Converts the `key` of an object, and its body with the given name. The caller frees the body. */
static spanlog_state_entry entry_of(const cJSON *given, const char *name) {
    spanlog_state_entry entry = SPANLOG_STATE_ENTRY_INIT;
    entry.key = text(given, "key");
    entry.is_absent = field(given, name) == NULL;
    if (!entry.is_absent) entry.value.data = bytes_of_body(field(given, name), &entry.value.len);
    return entry;
}

static spanlog_status update_state(spanlog_store *store, const cJSON *step, cJSON *result,
                                   spanlog_error **error) {
    spanlog_state_entry all[8];
    size_t changes = 0;
    size_t expected = 0;
    const cJSON *given;
    bool applied = false;
    if (field(step, "key") != NULL) {
        all[changes++] = entry_of(step, "body");
        all[changes + expected++] = entry_of(step, "expected");
    } else {
        cJSON_ArrayForEach(given, field(step, "changes")) all[changes++] = entry_of(given, "body");
        cJSON_ArrayForEach(given, field(step, "expected")) {
            all[changes + expected++] = entry_of(given, "body");
        }
    }
    spanlog_status status = spanlog_store_update_state(
        store, all, changes, all + changes, expected, number(step, "ttl_ms", 0),
        cJSON_IsTrue(field(step, "durable")), &applied, error);
    for (size_t at = 0; at < changes + expected; at++) free((void *)(uintptr_t)all[at].value.data);
    cJSON_AddBoolToObject(result, "applied", applied);
    return status;
}

static spanlog_status scan_state(spanlog_store *store, const cJSON *step, cJSON *result,
                                 spanlog_error **error) {
    spanlog_state_entry entries[8] = {SPANLOG_STATE_ENTRY_INIT};
    char buffer[256];
    size_t found = 0;
    spanlog_status status = spanlog_store_scan_state(
        store, text(step, "prefix"), text(step, "after"), entries, number(step, "max_entries", 8),
        buffer, sizeof(buffer), &found, error);
    cJSON *list = cJSON_AddArrayToObject(result, "entries");
    for (size_t at = 0; at < found; at++) {
        cJSON *entry = cJSON_CreateObject();
        cJSON_AddStringToObject(entry, "key", entries[at].key);
        cJSON_AddItemToObject(entry, "body", hex_of(entries[at].value));
        cJSON_AddItemToArray(list, entry);
    }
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
    if (IS("advance_clock")) {
        return spanlog_store_advance_clock(store, number(step, "time_ms", 0), error);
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
    if (IS("topics")) {
        spanlog_report *out = NULL;
        status = spanlog_store_topics(store, &out, error);
        if (status >= 0) put_json(result, "topics", out);
        return status;
    }
    if (IS("clean")) {
        spanlog_report *out = NULL;
        status = spanlog_store_clean(
            store,
            field(step, "retention_ms") ? (int64_t)number(step, "retention_ms", 0) : -1,
            &out,
            error);
        if (status >= 0) put_json(result, "segments", out);
        return status;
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
    if (IS("remove_and_restore")) {
        spanlog_report *out = NULL;
        status = spanlog_store_remove_and_restore(
            store,
            scenario_path(step, "path", (char[8192]){0}),
            scenario_path(step, "backup", (char[8192]){0}),
            &out,
            error);
        if (status >= 0) put_named_report(result, "result", out);
        return status;
    }
    if (IS("backup")) {
        spanlog_report *out = NULL;
        status = spanlog_store_backup(
            store,
            scenario_path(step, "path", (char[8192]){0}),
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
    if (IS("scrub")) {
        spanlog_report *out = NULL;
        status = spanlog_store_scrub(store, &out, error);
        if (status >= 0) put_named_report(result, "result", out);
        return status;
    }
    if (IS("scrub_progress")) {
        spanlog_report *out = NULL;
        status = spanlog_store_scrub_progress(store, &out, error);
        if (status >= 0) put_named_report(result, "result", out);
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
    if (IS("set_topic_limits")) {
        return spanlog_store_set_topic_limits(
            store,
            text(step, "topic"),
            field(step, "retention_ms") ? (int64_t)number(step, "retention_ms", 0) : -1,
            field(step, "quota") ? number(step, "quota", 0) : 0,
            error);
    }
    if (IS("topic_usage")) {
        spanlog_report *out = NULL;
        status = spanlog_store_topic_usage(
            store,
            text(step, "topic"),
            field(step, "max_topics") ? number(step, "max_topics", 0) : 100,
            &out,
            error);
        if (status >= 0) put_json(result, "topics", out);
        return status;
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
    if (IS("scan_state")) return scan_state(store, step, result, error);
    if (IS("update_state") || IS("compare_and_set_state")) {
        return update_state(store, step, result, error);
    }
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
