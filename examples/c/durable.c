/* Two ways to make messages durable. Usage: durable DIRECTORY */
#include <spanlog.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static spanlog_error *error = NULL;

static void check(spanlog_status status) {
    if (status >= 0) return;
    fprintf(stderr, "%s\n", spanlog_error_message(error));
    exit(1);
}

static spanlog_message entry(const char *body) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "audit";
    message.body = body;
    message.body_len = strlen(body);
    return message;
}

int main(int argc, char **argv) {
    const char *root = argc > 1 ? argv[1] : "durable-store";
    spanlog_store *store = NULL;
    spanlog_receipt receipt = SPANLOG_RECEIPT_INIT;
    spanlog_watermarks watermarks = SPANLOG_WATERMARKS_INIT;

    /* Single messages: the first one is flushed in the background, the second append waits. */
    check(spanlog_store_open(root, NULL, &store, &error));
    spanlog_message later = entry("flushed later"), now = entry("flushed now");
    check(spanlog_store_append(store, &later, NULL, &error));
    check(spanlog_store_append_durable(store, &now, &receipt, &error));
    check(spanlog_store_watermarks(store, &watermarks, &error));
    if (watermarks.flushed < receipt.end) return 1;
    check(spanlog_store_close(store, &error));

    /* All messages: every append waits for a flush. Concurrent appends share one flush, and so do
     * the messages of a batch. */
    const char *options[] = {"durability=group", NULL};
    check(spanlog_store_open(root, options, &store, &error));
    static char bodies[100][16];
    static spanlog_message batch[100];
    for (int number = 0; number < 100; number++) {
        snprintf(bodies[number], sizeof(bodies[number]), "entry %d", number);
        batch[number] = entry(bodies[number]);
    }
    check(spanlog_store_append_many(store, batch, 100, &receipt, &error));
    printf("messages up to %llu are durable\n", (unsigned long long)receipt.queue_offset + 99);
    check(spanlog_store_close(store, &error));
    return 0;
}
