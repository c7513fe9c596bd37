/* Appends three messages and reads them back. Usage: quickstart DIRECTORY */
#include <spanlog.h>
#include <stdio.h>
#include <string.h>

static int fail(spanlog_error *error) {
    fprintf(stderr, "%s\n", spanlog_error_message(error));
    spanlog_error_free(error);
    return 1;
}

int main(int argc, char **argv) {
    const char *root = argc > 1 ? argv[1] : "quickstart-store";
    const char *bodies[] = {"tea", "coffee", "cocoa"};
    spanlog_store *store = NULL;
    spanlog_error *error = NULL;
    if (spanlog_store_open(root, NULL, &store, &error) < 0) return fail(error);

    for (size_t at = 0; at < 3; at++) {
        spanlog_message message = SPANLOG_MESSAGE_INIT;
        spanlog_receipt receipt = SPANLOG_RECEIPT_INIT;
        message.topic = "orders";
        message.body = bodies[at];
        message.body_len = strlen(bodies[at]);
        message.tags = "drink";
        if (spanlog_store_append(store, &message, &receipt, &error) < 0) return fail(error);
        printf("%s is message %llu at %llu\n", bodies[at],
               (unsigned long long)receipt.queue_offset, (unsigned long long)receipt.position);
    }

    for (uint64_t offset = 0;;) {
        spanlog_batch *batch = NULL;
        spanlog_status status =
            spanlog_store_read_next(store, "orders", 0, &offset, NULL, &batch, &error);
        if (status < 0) return fail(error);
        if (status == SPANLOG_STATUS_END) break;
        size_t count = 0;
        const spanlog_message_view *const *messages = spanlog_batch_messages(batch, &count);
        for (size_t at = 0; at < count; at++) {
            const spanlog_message_view *message = messages[at];
            const spanlog_bytes tags = spanlog_message_tags(message);
            printf("%llu: %.*s [%.*s]\n", (unsigned long long)message->queue_offset,
                   (int)message->body.len, message->body.data, (int)tags.len, tags.data);
        }
        spanlog_batch_free(batch);
    }
    return spanlog_store_close(store, &error) < 0 ? fail(error) : 0;
}
