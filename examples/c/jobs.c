/* Runs shell commands as jobs. A job that fails is tried again after a second, three times in all.
 * If the program is killed, the next run continues with the jobs that are left.
 * Usage: jobs DIRECTORY [COMMAND...] */
#include <spanlog.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static spanlog_error *error = NULL;

static spanlog_status check(spanlog_status status) {
    if (status >= 0) return status;
    fprintf(stderr, "%s\n", spanlog_error_message(error));
    exit(1);
}

static int succeeds(spanlog_bytes job) {
    char command[4096];
    snprintf(command, sizeof(command), "%.*s", (int)job.len, job.data);
    return system(command) == 0;
}

int main(int argc, char **argv) {
    if (argc < 2) return 2;
    spanlog_store *store = NULL;
    spanlog_cursor *cursor = NULL;
    spanlog_cursor_options options = SPANLOG_CURSOR_OPTIONS_INIT;
    options.max_attempts = 3; /* after that, the job is moved to the topic %DLQ%workers */
    check(spanlog_store_open(argv[1], NULL, &store, &error));
    check(spanlog_store_cursor(store, "jobs", "workers", &options, &cursor, &error));
    for (int at = 2; at < argc; at++) {
        spanlog_message job = SPANLOG_MESSAGE_INIT;
        job.topic = "jobs";
        job.body = argv[at];
        job.body_len = strlen(argv[at]);
        check(spanlog_store_append(store, &job, NULL, &error));
    }

    /* Takes one job at a time, until there has been none for two seconds. */
    spanlog_read_options one = SPANLOG_READ_OPTIONS_INIT;
    spanlog_delivery *delivery = NULL;
    one.max_messages = 1;
    while (check(spanlog_cursor_poll(cursor, &one, 2000, &delivery, &error)) == SPANLOG_STATUS_OK) {
        size_t count = 0;
        const spanlog_delivered *const *jobs = spanlog_delivery_messages(delivery, &count);
        for (size_t at = 0; at < count; at++) {
            const spanlog_delivered *job = jobs[at];
            check(succeeds(job->message->body)
                      ? spanlog_cursor_ack(cursor, &job->lease, &error)
                      : spanlog_cursor_nack(cursor, &job->lease, 1000, "it failed", &error));
        }
        spanlog_delivery_free(delivery);
    }
    check(spanlog_cursor_close(cursor, &error));
    return check(spanlog_store_close(store, &error));
}
