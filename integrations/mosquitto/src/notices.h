/*
 * Passes messages to Mosquitto's log. That works only in its thread, and can publish them, which
 * calls the plugin. So they wait in a queue.
 */
#pragma once

#include <spanlog.h>

/** Queues a message with one of the levels MOSQ_LOG_*. Thread-safe. */
__attribute__((format(printf, 2, 3))) void notice(int level, const char *format, ...);

/** Queues "cannot ACTION: REASON" and frees the error. Thread-safe. */
void notice_error(const char *action, spanlog_error *error);

/** A spanlog_logger. */
void notice_from_store(void *context, int32_t level, const char *message);

/** Logs the queued messages. Requires: this is Mosquitto's thread, and it holds no lock. */
void notices_deliver(void);
