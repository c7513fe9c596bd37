#include "wills.h"

#include "format.h"

bool get_session(struct table *table, const char *client_id, struct mosquitto_client *session) {
    struct buffer value = {0};
    bool exists = table_get(table, named_key(SESSIONS, client_id).text, &value) &&
                  decode_session((struct reader){value.data, value.len, false}, session);
    buffer_free(&value);
    return exists;
}

static void restore_will(void *table, const char *key, struct reader value) {
    struct will will;
    if (!decode_will(value, &will)) {
        table_remove(table, key);
        return;
    }
    struct mosquitto_will_msg *message = &will.message;
    if (!mosquitto_client(message->clientid)) {
        // A session that has expired, so that Mosquitto publishes the will and deletes both.
        struct mosquitto_client session = {
            .clientid = mosquitto_strdup(message->clientid),
            .username = will.username ? mosquitto_strdup(will.username) : NULL,
            .listener_port = will.port,
            .session_expiry_time = 1,
        };
        mosquitto_persist_client_add(&session);
    }
    int result = mosquitto_client_will_set(message->clientid, message->topic,
                                           (int)message->payloadlen, message->payload, message->qos,
                                           message->retain, message->properties);
    if (result == MOSQ_ERR_SUCCESS) message->properties = NULL;
    free_will(&will);
}

bool wills_restore(struct table *table) {
    return table_scan(table, WILLS, restore_will, table);
}

static void trigger_will(void *context, const char *key, struct reader value) {
    (void)context;
    (void)key;
    struct will will;
    if (!decode_will(value, &will)) return;
    mosquitto_kick_client_by_clientid(will.message.clientid, true);
    free_will(&will);
}

void wills_trigger(struct table *table) {
    table_scan(table, WILLS, trigger_will, NULL);
}
