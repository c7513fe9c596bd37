#include "notices.h"

#include <mosquitto.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>

enum { MAX_QUEUED = 64 };

struct line {
    int level;
    char text[900];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct line lines[MAX_QUEUED];

/** The numbers of messages that were ever queued and delivered, and of those dropped lately. */
static size_t queued, delivered, dropped;

void notice(int level, const char *format, ...) {
    pthread_mutex_lock(&lock);
    if (queued - delivered == MAX_QUEUED) {
        dropped++;
    } else {
        struct line *line = &lines[queued++ % MAX_QUEUED];
        line->level = level;
        va_list arguments;
        va_start(arguments, format);
        vsnprintf(line->text, sizeof line->text, format, arguments);
        va_end(arguments);
    }
    pthread_mutex_unlock(&lock);
}

void notice_error(const char *action, spanlog_error *error) {
    notice(MOSQ_LOG_ERR, "cannot %s: %s", action, spanlog_error_message(error));
    spanlog_error_free(error);
}

void notice_from_store(void *context, int32_t level, const char *message) {
    (void)context;
    notice(level == SPANLOG_LOG_LEVEL_ERROR ? MOSQ_LOG_ERR : MOSQ_LOG_WARNING, "%s", message);
}

void notices_deliver(void) {
    pthread_mutex_lock(&lock);
    // Logging can cause further messages, which have to wait.
    for (size_t end = queued; delivered < end;) {
        struct line line = lines[delivered++ % MAX_QUEUED];
        pthread_mutex_unlock(&lock);
        mosquitto_log_printf(line.level, "spanlog: %s", line.text);
        pthread_mutex_lock(&lock);
    }
    size_t count = dropped;
    dropped = 0;
    pthread_mutex_unlock(&lock);
    if (count > 0) mosquitto_log_printf(MOSQ_LOG_WARNING, "spanlog: %zu more messages", count);
}
