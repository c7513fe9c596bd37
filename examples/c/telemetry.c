/* Buffers samples (lines of the standard input) in 16 MiB, and drops the oldest ones when full. A
 * command uploads them in batches: telemetry DIRECTORY 'curl -sf -m 30 --data-binary @- URL' */
#include <pthread.h>
#include <signal.h>
#include <spanlog.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static _Thread_local spanlog_error *error;
static _Atomic int input_ended;
static void check(spanlog_status status) {
    if (status < 0) fprintf(stderr, "%s\n", spanlog_error_message(error)), exit(1);
}

static void *collect(void *queue) {
    char *line = NULL;
    size_t size = 0;
    for (ssize_t len; (len = getline(&line, &size, stdin)) > 0;)
        check(spanlog_queue_push(queue, line, (size_t)len, NULL, &error));
    free(line);
    fputs("all input is buffered\n", stderr);
    input_ended = 1;
    return NULL;
}

/* Tries to upload one batch. Returns 0 if the buffer is empty. */
static int upload(spanlog_reader *reader, const char *command) {
    spanlog_records *records = NULL;
    size_t count = 0;
    spanlog_status status = spanlog_reader_pop_many(reader, 1000, 0, 100, &records, &error);
    if (status == SPANLOG_STATUS_GONE) /* the next pop returns the oldest remaining samples */
        return fputs("dropped old samples\n", stderr), spanlog_error_free(error), 1;
    check(status);
    const spanlog_record *const *all = spanlog_records_all(records, &count);
    FILE *out = count > 0 ? popen(command, "w") : NULL;
    for (size_t i = 0; out && i < count; i++)
        fwrite(all[i]->body.data, 1, all[i]->body.len, out);
    if (out && pclose(out) == 0)
        check(spanlog_reader_ack_up_to(reader, all[count - 1]->end, &error));
    else if (count > 0) check(spanlog_reader_rewind(reader, &error)), sleep(1); /* retry later */
    spanlog_records_free(records);
    return count > 0;
}

int main(int argc, char **argv) {
    if (argc != 3) return fputs("usage: telemetry DIRECTORY COMMAND\n", stderr), 2;
    const char *options[] = {"capacity=16MiB", "on_full=drop-oldest", NULL};
    spanlog_queue *queue = NULL;
    spanlog_reader *reader = NULL;
    pthread_t collector;
    signal(SIGPIPE, SIG_IGN); /* the command can fail before it has read the batch */
    check(spanlog_queue_open(argv[1], options, &queue, &error));
    check(spanlog_queue_reader(queue, NULL, &reader, &error));
    if (pthread_create(&collector, NULL, collect, queue) != 0) return 1;
    for (int ended = 0; upload(reader, argv[2]) || !ended;) ended = input_ended;
    pthread_join(collector, NULL);
    spanlog_reader_free(reader);
    check(spanlog_queue_close(queue, &error));
}
