/* Passes 100 records through a queue that has space for 16, in one thread. epoll reports when there
 * are records, and when there is space again. Usage: epoll DIRECTORY */
#include <spanlog.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>

enum { COUNT = 100 };
static spanlog_error *error = NULL;

static void check(spanlog_status status) {
    if (status < 0) fprintf(stderr, "%s\n", spanlog_error_message(error)), exit(1);
}

/* Pushes records until the queue is full. Returns the number of the next one. */
static int produce(spanlog_queue *queue, int next) {
    for (char body[1000] = ""; next < COUNT; next++) {
        snprintf(body, sizeof(body), "record %d", next);
        spanlog_status status = spanlog_queue_push(queue, body, sizeof(body), NULL, &error);
        if (status == SPANLOG_STATUS_FULL) return spanlog_error_free(error), next;
        check(status);
    }
    return next;
}

static int consume(spanlog_reader *reader) {
    spanlog_records *records = NULL;
    size_t count = 0;
    check(spanlog_reader_pop_many(reader, 0, 0, 0, &records, &error));
    const spanlog_record *const *all = spanlog_records_all(records, &count);
    for (size_t at = 0; at < count; at++) printf("%.20s\n", all[at]->body.data);
    if (count > 0) check(spanlog_reader_ack_up_to(reader, all[count - 1]->end, &error));
    spanlog_records_free(records);
    check(spanlog_reader_clear_event(reader, &error));
    return (int)count;
}

int main(int argc, char **argv) {
    if (argc != 2) return 2;
    const char *options[] = {"segment_size=4KiB", "capacity=16KiB", NULL};
    spanlog_queue *queue = NULL;
    spanlog_reader *reader = NULL;
    int loop = epoll_create1(EPOLL_CLOEXEC), fds[2];
    check(spanlog_queue_open(argv[1], options, &queue, &error));
    check(spanlog_queue_reader(queue, NULL, &reader, &error));
    check(spanlog_queue_space_fd(queue, &fds[0], &error));
    check(spanlog_reader_event_fd(reader, &fds[1], &error));
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    for (event.data.u32 = 0; event.data.u32 < 2; event.data.u32++) {
        if (epoll_ctl(loop, EPOLL_CTL_ADD, fds[event.data.u32], &event) < 0) return 1;
    }
    for (int pushed = 0, popped = 0; popped < COUNT;) {
        if (epoll_wait(loop, &event, 1, -1) < 1) continue; /* interrupted by a signal */
        if (event.data.u32 == 0) pushed = produce(queue, pushed);
        if (event.data.u32 == 1) popped += consume(reader);
    }
    spanlog_reader_free(reader);
    check(spanlog_queue_close(queue, &error));
}
