/* Appends the messages of ../src/load.rs, and closes the store, which indexes their keys.
 * Usage: append DIRECTORY COUNT [OPTION=VALUE...] */
#include <spanlog.h>
#include <stdio.h>
#include <stdlib.h>

enum { QUEUES = 8, BODY_BYTES = 128 };

static spanlog_error *error;

static void check(spanlog_status status) {
    if (status >= 0) return;
    fprintf(stderr, "%s\n", spanlog_error_message(error));
    exit(1);
}

static void increment(char *last_digit) {
    while (*last_digit == '9') *last_digit-- = '0';
    ++*last_digit;
}

int main(int argc, char **argv) {
    if (argc < 3) return 2;
    spanlog_store *store = NULL;
    check(spanlog_store_open(argv[1], (const char *const *)argv + 3, &store, &error));

    char body[BODY_BYTES] = {0};
    char key[] = "order-0000000000";
    const char *keys[] = {key};
    const spanlog_property properties[] = {{"region", "north-west"}};
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders-of-europe";
    message.body = body;
    message.body_len = sizeof(body);
    message.tags = "paid";
    message.keys = keys;
    message.key_count = 1;
    message.properties = properties;
    message.property_count = 1;
    unsigned long count = strtoul(argv[2], NULL, 10);
    for (unsigned long number = 0; number < count; number++) {
        increment(&key[sizeof(key) - 2]);
        message.queue = (uint32_t)(number % QUEUES);
        check(spanlog_store_append(store, &message, NULL, &error));
    }
    check(spanlog_store_wait_indexed(store, &error));
    check(spanlog_store_close(store, &error));
    return 0;
}
