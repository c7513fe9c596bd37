/* A log in two directories with different disk usage thresholds. Usage: many_disks DIRECTORY */
#include <spanlog.h>
#include <stdio.h>
#include <stdlib.h>

static spanlog_error *error = NULL;

static void check(spanlog_status status) {
    if (status >= 0) return;
    fprintf(stderr, "%s\n", spanlog_error_message(error));
    exit(1);
}

int main(int argc, char **argv) {
    static char root[4096], fast[4096], shared[4096], body[1000];
    const char *folder = argc > 1 ? argv[1] : "many-disks-store";
    snprintf(root, sizeof(root), "%.4000s/store", folder);
    snprintf(fast, sizeof(fast), "directory=%.4000s/fast", folder);
    snprintf(shared, sizeof(shared), "directory=%.4000s/shared=clean:50%%,force:60%%,refuse:70%%",
             folder);

    const char *options[] = {fast, shared, "placement=free-space", "segment_size=1MiB", NULL};
    spanlog_store *store = NULL;
    check(spanlog_store_open(root, options, &store, &error));

    snprintf(shared, sizeof(shared), "%.4000s/shared", folder);
    /* Reports the usage of a quota. It is above 70 %, so the directory gets no new segments. */
    check(spanlog_store_set_usage(store, shared, 75, 25, &error));
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "metrics";
    message.body = body;
    message.body_len = sizeof(body);
    for (int number = 0; number < 5000; number++) {
        message.queue = (uint32_t)number % 4;
        check(spanlog_store_append(store, &message, NULL, &error));
    }
    /* Directories, segments and queues as JSON. */
    spanlog_report *report = NULL;
    check(spanlog_store_report(store, "inspect", &report, &error));
    printf("%s\n", spanlog_report_json(report));
    spanlog_report_free(report);
    check(spanlog_store_close(store, &error));
    return 0;
}
