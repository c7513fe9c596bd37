/* Declarations of the scenario runner, which converts JSON to arguments of the C interface and
 * results to JSON. */
#ifndef SCENARIOS_H
#define SCENARIOS_H

#include "check.h"

#include <cjson/cJSON.h>

#undef FAIL
/* Also prints the current step. */
#define FAIL(...)                                               \
    do {                                                        \
        fprintf(stderr, "%s\n%s:%d: ", current_step, __FILE__, __LINE__); \
        fprintf(stderr, __VA_ARGS__);                           \
        fprintf(stderr, "\n");                                  \
        exit(1);                                                \
    } while (0)

/* The current step, for error messages. */
extern char current_step[512];
/* The folder for all files of a scenario. */
extern char scenario_folder[4096];

extern const char *const ROLES[];
extern const char *const JOB_STATES[];

/* Memory to which a message or options point. */
struct draft {
    char *body;
    const char *keys[8];
    spanlog_property properties[8];
};
struct options_draft {
    const char *options[16];
    char texts[16][8400];
};

cJSON *parse_file(const char *path);
const cJSON *field(const cJSON *object, const char *name);
const char *text(const cJSON *object, const char *name);
uint64_t number(const cJSON *object, const char *name, uint64_t otherwise);
/* Returns the number of a word in a list, from 1: 0 for NULL, INT32_MAX for an unknown word. */
int32_t word(const char *given, const char *const *words);
/* Returns the number of an option. 0 becomes SPANLOG_ZERO, because 0 selects the default. */
uint64_t count(const cJSON *value);
/* Returns the bytes of a body. The caller frees them. */
char *bytes_of_body(const cJSON *value, size_t *len);
size_t bytes_of_hex(const char *digits, char *bytes, size_t max_len);
const char *scenario_path(const cJSON *step, const char *name, char path[8192]);

spanlog_message draft_message(const cJSON *given, struct draft *draft);
void draft_directory(const cJSON *given, char directory[8300]);
/* Converts the options of a store or a queue. Background threads are off by default. */
void draft_options(const cJSON *given, struct options_draft *draft);
spanlog_read_options read_options(const cJSON *step);

void put_number(cJSON *object, const char *name, uint64_t number);
void put_signed(cJSON *object, const char *name, int64_t number);
cJSON *hex_of(spanlog_bytes bytes);
void put_message(cJSON *object, const spanlog_message_view *message);
void put_batch(cJSON *object, const spanlog_batch *batch, const spanlog_batch_info *info);
void put_error(cJSON *object, const spanlog_error *error);

/* Runs an operation on state, topics or space, or one that returns a report. */
spanlog_status on_hosting(spanlog_store *store, const char *op, const cJSON *step, cJSON *result,
                          spanlog_error **error);
/* Runs an operation that returns a report. */
spanlog_status report(spanlog_store *store, const char *op, cJSON *result, spanlog_error **error);
/* Adds the fields of a report to a result, and frees the report. */
void put_report(cJSON *result, spanlog_report *report);
/* Like put_report(), but adds a report that is an array as the field `name`. */
void put_named_report(cJSON *result, const char *name, spanlog_report *report);
/* Adds the JSON text of a report as the field `name`, and frees the report. */
void put_json(cJSON *result, const char *name, spanlog_report *report);

/* Runs an operation of an open cursor. Returns 0 for any other operation. */
int on_cursor(const char *op, const cJSON *step, cJSON *result, spanlog_error **error,
              spanlog_status *status);
spanlog_status open_cursor(spanlog_store *store, const cJSON *step, spanlog_error **error);
/* Verifies a closed store. */
spanlog_status verify(const cJSON *step, cJSON *result, spanlog_error **error);
/* Runs an operation of a record queue. The names of these operations begin with "queue_". */
spanlog_status on_queue(const char *op, const cJSON *step, cJSON *result, spanlog_error **error);
void close_consumers(void);

/* Fails if a value in `expected` differs from `found`. */
void compare(const cJSON *expected, const cJSON *found, const char *at);

#endif
