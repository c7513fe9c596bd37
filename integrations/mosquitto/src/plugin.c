/* The entry points of the plugin, and what it does for each event of Mosquitto. */

#include <string.h>
#include <time.h>

#include "format.h"
#include "notices.h"
#include "options.h"
#include "restore.h"
#include "subscribers.h"
#include "wills.h"

#define EXPORT __attribute__((visibility("default")))

/** Mosquitto calls the plugin in one thread. */
struct plugin {
    mosquitto_plugin_id_t *id;
    struct storage storage;
    struct subscribers subscribers;
    /** The message that is being published need not be saved, and the store would refuse it. */
    bool is_passing;
    /** The value that is being encoded. Empty between events. */
    struct buffer value;
    /** The sequence number of the next delivery. */
    uint64_t sequence;
    bool has_ticked;
    /** The client with a session that has disconnected last, until its will is removed. */
    char *offline_id;
    /** The connection that is ending was never accepted, so its id is not its own. */
    bool is_stranger;
    /** The connection whose login on_login() has seen last. Only compared. */
    const struct mosquitto *last_login;
    /** The session of ask_for_will(), until its `clientid` is NULL again. */
    struct mosquitto_client asked;
};

static void set(struct plugin *plugin, const char *key) {
    table_set(&plugin->storage.table, key, &plugin->value);
}

static void unset(struct plugin *plugin, const char *key) {
    table_remove(&plugin->storage.table, key);
}

/* Messages ==================================================================================== */

static void add_message(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_base_msg *message = event;
    encode_message(&plugin->value, &message->data);
    messages_add(&plugin->storage.messages, message->data.store_id, &plugin->value);
}

static void delete_message(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_base_msg *message = event;
    messages_release(&plugin->storage.messages, message->data.store_id);
}

static void set_retained(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_retain_msg *retained = event;
    messages_save(&plugin->storage.messages, retained->store_id);
    encode_retained(&plugin->value, retained->store_id, retained->topic);
    set(plugin, named_key(RETAINED, retained->topic).text);
}

static void delete_retained(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_retain_msg *retained = event;
    unset(plugin, named_key(RETAINED, retained->topic).text);
}

/** Returns true if the store has no room for a delivery, and no session loses a guarantee by it. */
static bool can_skip(const struct plugin *plugin, const struct mosquitto_client_msg *delivery) {
    // This message of QoS 2 has only subscribers whose sessions would end with a crash.
    if (delivery->direction == INCOMING) return plugin->is_passing;
    return delivery->qos == 0 && (plugin->is_passing || storage_is_refusing(&plugin->storage));
}

/** Its later changes are not saved, because Mosquitto cannot restore them. */
static void add_delivery(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_client_msg *delivery = event;
    if (can_skip(plugin, &delivery->data)) return;
    messages_save(&plugin->storage.messages, delivery->data.store_id);
    encode_delivery(&plugin->value, &delivery->data, plugin->sequence++);
    set(plugin, delivery_key(&delivery->data).text);
}

static void delete_delivery(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_client_msg *delivery = event;
    // It was skipped. After a disk has failed, such removals would fill the memory.
    if (messages_is_unsaved(&plugin->storage.messages, delivery->data.store_id)) return;
    unset(plugin, delivery_key(&delivery->data).text);
}

/* Sessions ==================================================================================== */

static void save_session(struct plugin *plugin, const struct mosquitto_client *session) {
    encode_session(&plugin->value, session);
    set(plugin, named_key(SESSIONS, session->clientid).text);
}

/** Gives Mosquitto the settings of `asked` with this interval. Returns false if memory is short. */
static bool set_expiry(struct plugin *plugin, uint32_t interval) {
    struct mosquitto_client session = plugin->asked;
    const char *username = mosquitto_client_username(mosquitto_client(session.clientid));
    session.username = username ? mosquitto_strdup(username) : NULL;
    if (username && !session.username) return false;
    session.session_expiry_interval = interval;
    // With a port, Mosquitto would move the client to the first listener that has it.
    session.listener_port = 0;
    mosquitto_persist_client_update(&session);
    return true;
}

/** Undoes ask_for_will(), before the connection ends or another one can take its session over. */
static void stop_asking(struct plugin *plugin) {
    if (!plugin->asked.clientid || !set_expiry(plugin, MQTT_SESSION_EXPIRY_NEVER)) return;
    free_session(&plugin->asked);
    plugin->asked = (struct mosquitto_client){0};
}

/**
 * After the event of a connection, Mosquitto announces the will only if the session is new or ends
 * with the connection. So a resumed session is given no lifetime for that moment. This overwrites
 * its other settings too, which are known only in MQTT 3. Takes `session` if it returns true.
 */
static bool ask_for_will(struct plugin *plugin, const struct mosquitto_client *session) {
    if (plugin->asked.clientid) return false;
    plugin->asked = *session;
    set_expiry(plugin, MQTT_SESSION_EXPIRY_IMMEDIATE);
    return true;
}

static void add_session(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_client *session = event;
    subscribers_add_session(&plugin->subscribers, session->data.clientid);
    save_session(plugin, &session->data);
}

static void update_session(struct plugin *plugin, void *event) {
    const char *id = ((struct mosquitto_evt_persist_client *)event)->data.clientid;
    if (!id || plugin->is_stranger) return;
    // Mosquitto also announces clients without a session.
    struct key key = named_key(SESSIONS, id);
    if (table_get(&plugin->storage.table, key.text, NULL)) add_session(plugin, event);
}

static void delete_session(struct plugin *plugin, void *event) {
    const char *id = ((struct mosquitto_evt_persist_client *)event)->data.clientid;
    struct table *table = &plugin->storage.table;
    subscribers_remove_session(&plugin->subscribers, id);
    // First, so that a start removes the rest.
    unset(plugin, named_key(SESSIONS, id).text);
    table_remove_all(table, session_prefix(id).text);
}

static void add_subscription(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_subscription *subscription = event;
    struct table *table = &plugin->storage.table;
    struct key key = subscription_key(&subscription->data);
    bool was_healthy = table_is_healthy(table);
    subscribers_add(&plugin->subscribers, &subscription->data);
    encode_subscription(&plugin->value, &subscription->data);
    set(plugin, key.text);
    // Publishers would be refused until the thread has enlarged the reserve.
    if (was_healthy && !table_is_healthy(table)) table_retry(table);
}

static void delete_subscription(struct plugin *plugin, void *event) {
    struct mosquitto_evt_persist_subscription *subscription = event;
    subscribers_remove(&plugin->subscribers, &subscription->data);
    unset(plugin, subscription_key(&subscription->data).text);
}

static void add_will(struct plugin *plugin, void *event) {
    stop_asking(plugin);
    if (plugin->is_stranger) return;
    struct will will = {.message = ((struct mosquitto_evt_persist_will_msg *)event)->data};
    struct mosquitto *client = mosquitto_client(will.message.clientid);
    will.username = mosquitto_client_username(client);
    will.port = (uint16_t)mosquitto_client_port(client);
    encode_will(&plugin->value, &will);
    set(plugin, named_key(WILLS, will.message.clientid).text);
}

static void remove_will(struct plugin *plugin, const char *client_id) {
    struct key key = named_key(WILLS, client_id);
    // Most clients have none, and should cause no write.
    if (table_get(&plugin->storage.table, key.text, NULL)) unset(plugin, key.text);
}

static void delete_will(struct plugin *plugin, void *event) {
    const char *id = ((struct mosquitto_evt_persist_will_msg *)event)->data.clientid;
    if (id && !plugin->is_stranger) remove_will(plugin, id);
}

/** Otherwise a failed login would change the session and the will of the id that it has given. */
static void check_stranger(struct plugin *plugin, const struct mosquitto *client) {
    const char *id = mosquitto_client_id(client);
    plugin->is_stranger = !id || mosquitto_client(id) != client;
}

static void disconnect(struct plugin *plugin, void *event) {
    stop_asking(plugin);
    check_stranger(plugin, ((struct mosquitto_evt_disconnect *)event)->client);
}

/** Removes the will of `offline_id`, which was published or canceled, unless it is delayed. */
static void complete_disconnection(struct plugin *plugin) {
    if (!plugin->offline_id) return;
    struct mosquitto_client session;
    if (get_session(&plugin->storage.table, plugin->offline_id, &session)) {
        if (session.will_delay_time < time(NULL)) remove_will(plugin, plugin->offline_id);
        free_session(&session);
    }
    mosquitto_free(plugin->offline_id);
    plugin->offline_id = NULL;
}

/**
 * After this event, Mosquitto publishes the will, and announces when the session expires. It
 * announces nothing for an endless session, even if an earlier connection had set another interval.
 */
static void go_offline(struct plugin *plugin, void *event) {
    complete_disconnection(plugin);
    struct mosquitto *client = ((struct mosquitto_evt_client_offline *)event)->client;
    const char *id = mosquitto_client_id(client);
    check_stranger(plugin, client);
    struct mosquitto_client session;
    if (plugin->is_stranger || !get_session(&plugin->storage.table, id, &session)) return;
    plugin->offline_id = mosquitto_strdup(id);
    if (plugin->has_ticked && session.session_expiry_interval != MQTT_SESSION_EXPIRY_NEVER) {
        session.session_expiry_interval = MQTT_SESSION_EXPIRY_NEVER;
        save_session(plugin, &session);
    }
    free_session(&session);
}

/**
 * Mosquitto does not announce that a client has resumed its session. After a crash, the session
 * would expire by the time of its last disconnection, and its canceled will would be published.
 */
static void resume_session(struct plugin *plugin, void *event) {
    struct mosquitto *client = ((struct mosquitto_evt_connect *)event)->client;
    const char *id = mosquitto_client_id(client);
    plugin->is_stranger = false;
    stop_asking(plugin);
    complete_disconnection(plugin);
    remove_will(plugin, id);
    struct mosquitto_client saved;
    if (!get_session(&plugin->storage.table, id, &saved)) return;
    saved.listener_port = (uint16_t)mosquitto_client_port(client);
    saved.session_expiry_time = 0;
    saved.will_delay_time = 0;
    bool is_version_3 =
        mosquitto_client_protocol_version(client) != 5 && !mosquitto_client_clean_session(client);
    if (is_version_3) {
        saved.session_expiry_interval = MQTT_SESSION_EXPIRY_NEVER;
        saved.will_delay_interval = 0;
        saved.max_packet_size = 0;
    }
    struct mosquitto_client resumed = saved;
    resumed.username = (char *)mosquitto_client_username(client);
    save_session(plugin, &resumed);
    // If its login was not announced, that of a connection that takes over would not be either.
    bool can_ask = is_version_3 && plugin->last_login == client;
    plugin->last_login = NULL;
    if (!can_ask || !ask_for_will(plugin, &saved)) free_session(&saved);
}

/* Callbacks =================================================================================== */

/** Defines a callback that calls `handler` with the lock held. */
#define LOCKED(handler)                                                                            \
    static int on_##handler(int number, void *event, void *plugin) {                               \
        (void)number;                                                                              \
        return call_locked(plugin, event, handler);                                                \
    }

static int call_locked(struct plugin *plugin, void *event, void handler(struct plugin *, void *)) {
    storage_lock(&plugin->storage);
    handler(plugin, event);
    storage_unlock(&plugin->storage);
    buffer_clear(&plugin->value);
    return MOSQ_ERR_SUCCESS;
}

// One callback cannot serve all events: Mosquitto 2.1.2 gives both events of wills one number.
LOCKED(add_message)
LOCKED(delete_message)
LOCKED(set_retained)
LOCKED(delete_retained)
LOCKED(add_delivery)
LOCKED(delete_delivery)
LOCKED(add_session)
LOCKED(update_session)
LOCKED(delete_session)
LOCKED(resume_session)
LOCKED(go_offline)
LOCKED(disconnect)
LOCKED(add_subscription)
LOCKED(delete_subscription)
LOCKED(add_will)
LOCKED(delete_will)

/** Returns true if a message sets or deletes a retained one that Mosquitto announces. */
static bool changes_retained(struct table *table, const struct mosquitto_evt_message *message) {
    if (!message->retain || message->topic[0] == '$') return false;
    if (message->payloadlen > 0) return true;
    return table_get(table, named_key(RETAINED, message->topic).text, NULL);
}

/** Returns true if a message of this length need not be saved, or can be. Sets `is_passing`. */
static bool admit(struct plugin *plugin, const struct mosquitto_evt_message *message,
                  size_t bytes) {
    struct storage *storage = &plugin->storage;
    struct table *table = &storage->table;
    bool fits = bytes <= storage_max_bytes(storage);
    bool lacks_room = !fits || storage_is_refusing(storage);
    if (lacks_room) subscribers_check(&plugin->subscribers);
    bool is_queued = message->qos > 0 && subscribers_need(&plugin->subscribers, message->topic);
    if (!is_queued && !changes_retained(table, message)) {
        plugin->is_passing = lacks_room;
        return true;
    }
    if (message->qos > 0) table_probe(table);
    if (fits && storage_accepts(storage, bytes)) return true;
    // Deleting a retained message frees space, so it may use the room that is left.
    if (!message->retain || message->payloadlen > 0 || bytes > SHORT_MESSAGE_BYTES) return false;
    return is_queued ? table_is_healthy(table) : table_is_saved(table);
}

/** Refuses a message that must be saved and cannot be. This is the last chance to do that. */
static int on_publish(int number, void *event, void *context) {
    (void)number;
    struct plugin *plugin = context;
    struct storage *storage = &plugin->storage;
    struct mosquitto_evt_message *message = event;
    plugin->is_passing = false;
    if (message->qos == 0 && (!message->retain || message->payloadlen == 0)) {
        return MOSQ_ERR_SUCCESS;
    }
    size_t bytes = message->payloadlen + strlen(message->topic) +
                   mosquitto_property_get_length_all(message->properties);
    storage_lock(storage);
    bool is_admitted = admit(plugin, message, bytes);
    storage_unlock(storage);
    if (is_admitted) return MOSQ_ERR_SUCCESS;
    if (bytes > storage_max_bytes(storage)) {
        notice(MOSQ_LOG_WARNING, "cannot save a message of %zu bytes: the limit is %zu, half of "
               "plugin_opt_segment_size", bytes, storage_max_bytes(storage));
    }
    if (message->qos == 0) {
        // Nothing is acknowledged, so the current subscribers can have it.
        message->retain = false;
        plugin->is_passing = true;
        return MOSQ_ERR_SUCCESS;
    }
    // An acknowledgement of MQTT 3 cannot report an error, so the connection has to end.
    bool can_report = mosquitto_client_protocol_version(message->client) == 5;
    return can_report ? MOSQ_ERR_QUOTA_EXCEEDED : MOSQ_ERR_ADMINISTRATIVE_ACTION;
}

/** Decides nothing. This is the only event before a connection takes a session over. */
static int on_login(int number, void *event, void *context) {
    (void)number;
    struct plugin *plugin = context;
    stop_asking(plugin);
    plugin->last_login = ((struct mosquitto_evt_basic_auth *)event)->client;
    return MOSQ_ERR_PLUGIN_IGNORE;
}

/** Called in each iteration of the event loop. */
static int on_tick(int number, void *event, void *context) {
    (void)number;
    (void)event;
    struct plugin *plugin = context;
    plugin->is_stranger = false;
    plugin->is_passing = false;
    plugin->last_login = NULL;
    stop_asking(plugin);
    if (!plugin->has_ticked) {
        wills_trigger(&plugin->storage.table);
        plugin->has_ticked = true;
    }
    if (plugin->storage.messages.released || plugin->offline_id) {
        storage_lock(&plugin->storage);
        complete_disconnection(plugin);
        messages_collect(&plugin->storage.messages);
        storage_unlock(&plugin->storage);
    }
    notices_deliver();
    return MOSQ_ERR_SUCCESS;
}

static const struct {
    int event;
    MOSQ_FUNC_generic_callback call;
} CALLBACKS[] = {
    {MOSQ_EVT_PERSIST_BASE_MSG_ADD, on_add_message},
    {MOSQ_EVT_PERSIST_BASE_MSG_DELETE, on_delete_message},
    {MOSQ_EVT_PERSIST_RETAIN_MSG_SET, on_set_retained},
    {MOSQ_EVT_PERSIST_RETAIN_MSG_DELETE, on_delete_retained},
    {MOSQ_EVT_PERSIST_CLIENT_MSG_ADD, on_add_delivery},
    {MOSQ_EVT_PERSIST_CLIENT_MSG_DELETE, on_delete_delivery},
    {MOSQ_EVT_PERSIST_CLIENT_ADD, on_add_session},
    {MOSQ_EVT_PERSIST_CLIENT_UPDATE, on_update_session},
    {MOSQ_EVT_PERSIST_CLIENT_DELETE, on_delete_session},
    {MOSQ_EVT_BASIC_AUTH, on_login},
    {MOSQ_EVT_CONNECT, on_resume_session},
    {MOSQ_EVT_CLIENT_OFFLINE, on_go_offline},
    {MOSQ_EVT_DISCONNECT, on_disconnect},
    {MOSQ_EVT_PERSIST_SUBSCRIPTION_ADD, on_add_subscription},
    {MOSQ_EVT_PERSIST_SUBSCRIPTION_DELETE, on_delete_subscription},
    {MOSQ_EVT_PERSIST_WILL_ADD, on_add_will},
    {MOSQ_EVT_PERSIST_WILL_DELETE, on_delete_will},
    {MOSQ_EVT_MESSAGE_IN, on_publish},
    {MOSQ_EVT_TICK, on_tick},
};

/* Entry points ================================================================================ */

static bool register_callbacks(struct plugin *plugin) {
    for (size_t index = 0; index < sizeof CALLBACKS / sizeof *CALLBACKS; index++) {
        int event = CALLBACKS[index].event;
        if (mosquitto_callback_register(plugin->id, event, CALLBACKS[index].call, NULL, plugin)) {
            notice(MOSQ_LOG_ERR, "cannot register for event %d: it needs Mosquitto 2.1", event);
            return false;
        }
    }
    return true;
}

static void stop(struct plugin *plugin) {
    for (size_t index = 0; index < sizeof CALLBACKS / sizeof *CALLBACKS; index++) {
        int event = CALLBACKS[index].event;
        mosquitto_callback_unregister(plugin->id, event, CALLBACKS[index].call, NULL);
    }
    if (plugin->storage.store) storage_close(&plugin->storage);
    spanlog_set_logger(SPANLOG_LOG_LEVEL_WARN, NULL, NULL);
    notices_deliver();
    subscribers_free(&plugin->subscribers);
    mosquitto_free(plugin->offline_id);
    free_session(&plugin->asked);
    buffer_free(&plugin->value);
    mosquitto_free(plugin);
}

EXPORT int mosquitto_plugin_version(int count, const int *versions) {
    while (count-- > 0) {
        if (versions[count] == 5) return 5;
    }
    return -1;
}

/**
 * Restores here and not in the event for that, whose errors Mosquitto ignores. It would start
 * without its sessions if the store were unreadable.
 */
EXPORT int mosquitto_plugin_init(mosquitto_plugin_id_t *id, void **context,
                                 struct mosquitto_opt *options, int count) {
    struct plugin *plugin = mosquitto_calloc(1, sizeof *plugin);
    if (!plugin) return MOSQ_ERR_NOMEM;
    plugin->id = id;
    mosquitto_plugin_set_info(id, "spanlog", SPANLOG_VERSION);
    spanlog_set_logger(SPANLOG_LOG_LEVEL_WARN, notice_from_store, NULL);
    struct storage *storage = &plugin->storage;
    plugin->subscribers.table = &storage->table;
    if (!open_with_options(storage, options, count) ||
        !restore(storage, &plugin->subscribers, &plugin->sequence) ||
        !wills_restore(&storage->table) || !storage_start(storage) || !register_callbacks(plugin)) {
        stop(plugin);
        return MOSQ_ERR_UNKNOWN;
    }
    notices_deliver();
    *context = plugin;
    return MOSQ_ERR_SUCCESS;
}

EXPORT int mosquitto_plugin_cleanup(void *context, struct mosquitto_opt *options, int count) {
    (void)options;
    (void)count;
    struct plugin *plugin = context;
    if (!plugin) return MOSQ_ERR_SUCCESS;
    if (plugin->has_ticked) {
        // Mosquitto has published all wills.
        storage_lock(&plugin->storage);
        table_remove_all(&plugin->storage.table, WILLS);
        storage_unlock(&plugin->storage);
    }
    stop(plugin);
    return MOSQ_ERR_SUCCESS;
}
