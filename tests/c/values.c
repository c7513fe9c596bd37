/* Scenarios: reading values, messages and options from JSON, and comparing results. */
#include "scenarios.h"

#include <inttypes.h>
#include <stdarg.h>

char current_step[512];

const char *const ROLES[] = {"read-write", "draining", "read-only", "cold", "retiring", NULL};
const char *const JOB_STATES[] = {"ready", "running", "delayed", "dead", NULL};

cJSON *parse_file(const char *path) {
    static char bytes[1 << 20];
    FILE *file = fopen(path, "rb");
    CHECK(file != NULL);
    size_t len = fread(bytes, 1, sizeof(bytes) - 1, file);
    CHECK(len < sizeof(bytes) - 1 && fclose(file) == 0);
    bytes[len] = '\0';
    cJSON *json = cJSON_Parse(bytes);
    if (json == NULL) FAIL("%s is not JSON", path);
    return json;
}

const cJSON *field(const cJSON *object, const char *name) {
    const cJSON *value = cJSON_GetObjectItemCaseSensitive(object, name);
    return value == NULL || cJSON_IsNull(value) ? NULL : value;
}

const char *text(const cJSON *object, const char *name) {
    return cJSON_GetStringValue(field(object, name));
}

/* Returns the decimal digits of an integer, which can be a JSON number or string. */
static const char *digits(const cJSON *value, char buffer[32]) {
    if (cJSON_IsString(value)) return value->valuestring;
    snprintf(buffer, 32, "%.0f", value->valuedouble);
    return buffer;
}

uint64_t number(const cJSON *object, const char *name, uint64_t otherwise) {
    const cJSON *value = field(object, name);
    char buffer[32];
    return value == NULL ? otherwise : strtoull(digits(value, buffer), NULL, 10);
}

int32_t word(const char *given, const char *const *words) {
    for (int32_t at = 0; given != NULL && words[at] != NULL; at++) {
        if (strcmp(words[at], given) == 0) return at + 1;
    }
    return given == NULL ? 0 : INT32_MAX;
}

static unsigned nibble(char digit) {
    return (unsigned)(digit <= '9' ? digit - '0' : digit - 'a' + 10);
}

size_t bytes_of_hex(const char *digits_, char *bytes, size_t max_len) {
    size_t len = strlen(digits_) / 2;
    CHECK(len <= max_len);
    for (size_t at = 0; at < len; at++) {
        bytes[at] = (char)(nibble(digits_[2 * at]) << 4 | nibble(digits_[2 * at + 1]));
    }
    return len;
}

const char *scenario_path(const cJSON *step, const char *name, char path[8192]) {
    snprintf(path, 8192, "%s/%s", scenario_folder, text(step, name));
    return path;
}

char *bytes_of_body(const cJSON *value, size_t *len) {
    const char *plain = cJSON_GetStringValue(value), *hex = text(value, "hex");
    char *bytes;
    if (plain != NULL) {
        *len = strlen(plain);
        bytes = malloc(*len + 1);
        memcpy(bytes, plain, *len);
    } else if (hex != NULL) {
        *len = strlen(hex) / 2;
        bytes = malloc(*len + 1);
        bytes_of_hex(hex, bytes, *len);
    } else {
        *len = number(value, "bytes", 0);
        bytes = malloc(*len + 1);
        memset(bytes, text(value, "fill")[0], *len);
    }
    return bytes;
}

spanlog_message draft_message(const cJSON *given, struct draft *draft) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    const cJSON *value;
    message.topic = text(given, "topic");
    message.queue = (uint32_t)number(given, "queue", 0);
    message.body = draft->body = bytes_of_body(field(given, "body"), &message.body_len);
    message.tags = text(given, "tags");
    message.keys = draft->keys;
    cJSON_ArrayForEach(value, field(given, "keys")) {
        CHECK(message.key_count < 8);
        draft->keys[message.key_count++] = value->valuestring;
    }
    message.properties = draft->properties;
    cJSON_ArrayForEach(value, field(given, "properties")) {
        CHECK(message.property_count < 8);
        spanlog_property property = {value->string, value->valuestring};
        draft->properties[message.property_count++] = property;
    }
    message.flag = (int32_t)(int64_t)number(given, "flag", 0);
    message.sys_flag = (int32_t)number(given, "sys_flag", 0);
    message.delay_ms = number(given, "delay_ms", 0);
    message.deliver_at_ms = (int64_t)number(given, "deliver_at_ms", 0);
    message.id = text(given, "id");
    message.ttl_ms = number(given, "ttl_ms", 0);
    message.born_ms = (int64_t)number(given, "born_ms", 0);
    return message;
}

uint64_t count(const cJSON *value) {
    char buffer[32];
    uint64_t found = strtoull(digits(value, buffer), NULL, 10);
    return found == 0 ? SPANLOG_ZERO : found;
}

void draft_directory(const cJSON *given, char directory[8300]) {
    const char *plain = cJSON_GetStringValue(given);
    const char *role = plain ? NULL : text(given, "role");
    snprintf(directory, 8300, "%s/%s%s%s", scenario_folder, plain ? plain : text(given, "path"),
             role ? "=" : "", role ? role : "");
}

void draft_options(const cJSON *given, struct options_draft *draft) {
    size_t at = 0;
    const cJSON *value, *row;
    char directory[8300], buffer[32];
    draft->options[at++] = "background=false";
#define ADD(name, value)                                                                 \
    do {                                                                                 \
        CHECK(at < 15);                                                                  \
        snprintf(draft->texts[at], sizeof(draft->texts[at]), "%s=%s", name, value);      \
        draft->options[at] = draft->texts[at], at++;                                     \
    } while (0)
    cJSON_ArrayForEach(value, given) {
        if (cJSON_IsArray(value)) {
            cJSON_ArrayForEach(row, value) {
                draft_directory(row, directory);
                ADD("directory", directory);
            }
        } else if (cJSON_IsBool(value)) {
            ADD(value->string, cJSON_IsTrue(value) ? "true" : "false");
        } else {
            ADD(value->string, digits(value, buffer));
        }
    }
    draft->options[at] = NULL;
}

spanlog_read_options read_options(const cJSON *step) {
    spanlog_read_options options = SPANLOG_READ_OPTIONS_INIT;
    const cJSON *messages = field(step, "max_messages"), *bytes = field(step, "max_bytes");
    if (messages != NULL) options.max_messages = count(messages);
    if (bytes != NULL) options.max_bytes = count(bytes);
    if (field(step, "tags") != NULL) options.tags = text(step, "tags");
    if (field(step, "where") != NULL) options.where = text(step, "where");
    return options;
}

static int is_same_body(const cJSON *expected, const cJSON *found) {
    size_t expected_len = 0, found_len = 0;
    char *expected_bytes = bytes_of_body(expected, &expected_len);
    char *found_bytes = bytes_of_body(found, &found_len);
    int same = expected_len == found_len && memcmp(expected_bytes, found_bytes, found_len) == 0;
    free(expected_bytes);
    free(found_bytes);
    return same;
}

void compare(const cJSON *expected, const cJSON *found, const char *at) {
    char inner[256], left[32], right[32];
    const cJSON *value;
    int same;
    if (found == NULL || cJSON_IsNull(found)) {
        same = cJSON_IsNull(expected);
    } else if (expected->string != NULL && strstr(expected->string, "body") != NULL &&
               !cJSON_IsNull(expected)) {
        same = is_same_body(expected, found);
    } else if (cJSON_IsObject(expected)) {
        cJSON_ArrayForEach(value, expected) {
            snprintf(inner, sizeof(inner), "%.200s.%.40s", at, value->string);
            compare(value, cJSON_GetObjectItemCaseSensitive(found, value->string), inner);
        }
        return;
    } else if (cJSON_IsArray(expected)) {
        same = cJSON_GetArraySize(expected) == cJSON_GetArraySize(found);
        for (int row = 0; same && row < cJSON_GetArraySize(expected); row++) {
            snprintf(inner, sizeof(inner), "%.200s[%d]", at, row);
            compare(cJSON_GetArrayItem(expected, row), cJSON_GetArrayItem(found, row), inner);
        }
    } else if (cJSON_IsBool(expected) || cJSON_IsNull(expected)) {
        same = expected->type == found->type;
    } else {
        same = strcmp(digits(expected, left), digits(found, right)) == 0;
    }
    if (same) return;
    char *wanted = cJSON_PrintUnformatted(expected), *shown = cJSON_PrintUnformatted(found);
    FAIL("%s: expected %s, found %s", at, wanted, shown ? shown : "nothing");
}
