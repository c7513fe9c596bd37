/* Prints new messages of a topic's queue 0, and appends lines from the standard input, with one
 * call of poll() for both. Usage: tail DIRECTORY TOPIC COUNT */
#include <poll.h>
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

/* Prints all messages from offset `from` on. Returns the offset at which to continue. */
static unsigned long long print(spanlog_store *store, const char *topic, uint64_t from) {
    spanlog_batch *batch = NULL;
    while (check(spanlog_store_read_next(store, topic, 0, &from, NULL, &batch, &error)) == 0) {
        size_t count = 0;
        const spanlog_message_view *const *messages = spanlog_batch_messages(batch, &count);
        for (size_t at = 0; at < count; at++) {
            printf("%.*s\n", (int)messages[at]->body.len, messages[at]->body.data);
        }
        spanlog_batch_free(batch);
    }
    return from;
}

int main(int argc, char **argv) {
    if (argc != 4) return 2;
    spanlog_store *store = NULL;
    spanlog_watch *watch = NULL;
    struct pollfd ready[2] = {{0, POLLIN, 0}, {-1, POLLIN, 0}};
    setvbuf(stdin, NULL, _IONBF, 0); /* poll() does not report buffered lines */
    check(spanlog_store_open(argv[1], NULL, &store, &error));
    check(spanlog_store_watch(store, argv[2], 0, &watch, &error));
    check(spanlog_watch_event_fd(watch, &ready[1].fd, &error));
    for (uint64_t next = 0; next < strtoull(argv[3], NULL, 10);) {
        char line[4096];
        if (poll(ready, 2, -1) < 0) return 1;
        if (ready[0].revents != 0 && fgets(line, sizeof(line), stdin) != NULL) {
            spanlog_message message = SPANLOG_MESSAGE_INIT;
            message.topic = argv[2];
            message.body = line;
            message.body_len = strcspn(line, "\n");
            check(spanlog_store_append(store, &message, NULL, &error));
        }
        check(spanlog_watch_clear_event(watch, &error));
        next = print(store, argv[2], next);
    }
    spanlog_watch_free(watch);
    return check(spanlog_store_close(store, &error));
}
