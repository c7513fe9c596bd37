/* The child of a process with a shared store uses the inherited handle as a new client. */
#include "check.h"

#include <sys/wait.h>
#include <unistd.h>

/* Returns the queue offset of a new message. */
static uint64_t append(spanlog_store *store) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    spanlog_receipt receipt = SPANLOG_RECEIPT_INIT;
    spanlog_error *error = NULL;
    message.topic = "orders";
    CHECK_OK(spanlog_store_append(store, &message, &receipt, &error), error);
    return receipt.queue_offset;
}

int main(int argc, char **argv) {
    if (argc != 2) FAIL("usage: %s FOLDER", argv[0]);
    const char *options[] = {"segment_size=1MiB", "shared=true", NULL};
    spanlog_store *store = NULL;
    spanlog_error *error = NULL;
    CHECK_OK(spanlog_store_open(argv[1], options, &store, &error), error);
    CHECK(append(store) == 0);
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        CHECK(append(store) == 1);
        CHECK_OK(spanlog_store_close(store, &error), error);
        _exit(0);
    }
    int status = -1;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    CHECK(append(store) == 2);
    CHECK_OK(spanlog_store_close(store, &error), error);
    return 0;
}
