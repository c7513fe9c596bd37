/* Prints the message bodies of a topic, one per line: read ROOT TOPIC */
#include <spanlog.h>
#include <stdio.h>

static int fail(spanlog_error *error) {
    fprintf(stderr, "%s\n", spanlog_error_message(error));
    spanlog_error_free(error);
    return 1;
}

int main(int argc, char **argv) {
    const char *options[] = {"read_only=true", NULL};
    spanlog_store *store = NULL;
    spanlog_error *error = NULL;
    if (argc != 3) return fputs("usage: read ROOT TOPIC\n", stderr), 2;
    if (spanlog_store_open(argv[1], options, &store, &error) < 0) return fail(error);

    for (uint64_t offset = 0;;) {
        spanlog_batch *batch = NULL;
        spanlog_status status =
            spanlog_store_read_next(store, argv[2], 0, &offset, NULL, &batch, &error);
        if (status < 0) return fail(error);
        if (status == SPANLOG_STATUS_END) break;
        size_t count = 0;
        const spanlog_message_view *const *messages = spanlog_batch_messages(batch, &count);
        for (size_t at = 0; at < count; at++) {
            fwrite(messages[at]->body.data, 1, messages[at]->body.len, stdout);
            putchar('\n');
        }
        spanlog_batch_free(batch);
    }
    return spanlog_store_close(store, &error) < 0 ? fail(error) : 0;
}
