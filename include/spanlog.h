/**
 * @file spanlog.h
 * @brief The C interface of spanlog, an embedded message log in the file format of Apache RocketMQ.
 * @copyright Apache License 2.0
 *
 * This program opens a store, appends a message, reads it and closes the store:
 *
 *     #include <spanlog.h>
 *     #include <stdio.h>
 *     int main(void) {
 *         spanlog_store *store; spanlog_batch *batch; spanlog_error *error; uint64_t offset = 0;
 *         spanlog_message message = SPANLOG_MESSAGE_INIT;
 *         message.topic = "orders", message.body = "tea", message.body_len = 3;
 *         if (spanlog_store_open("store", NULL, &store, &error) < 0 ||
 *             spanlog_store_append(store, &message, NULL, &error) < 0 ||
 *             spanlog_store_read_next(store, "orders", 0, &offset, NULL, &batch, &error) < 0)
 *             return fprintf(stderr, "%s\n", spanlog_error_message(error)), 1;
 *         printf("%.3s\n", spanlog_batch_messages(batch, NULL)[0]->body.data);
 *         spanlog_batch_free(batch);
 *         return spanlog_store_close(store, NULL) < 0;
 *     }
 *
 * Compile it with: cc program.c $(pkg-config --cflags --libs spanlog)
 *
 * The declarations are grouped in the order of use:
 * 1. Status codes, errors and versions
 * 2. Stores: open, append, read, close
 * 3. Record queues: open, push, pop, acknowledge
 * 4. Cursors: named consumers
 * 5. Delayed messages and transactions
 * 6. Waiting for messages and for space
 * 7. Lookups by key, id, position and time
 * 8. Operation: reports, directories, background work
 * 9. State, deleting, names of topics, log messages
 * 10. Replication
 * 11. Verification
 *
 * The following applies to all functions.
 *
 * RESULTS. Functions that can fail return a spanlog_status: 0 for success, a positive number for
 * another expected result such as a timeout, a negative number for an error. `error` can be NULL;
 * otherwise a failed call stores an error object there, to be freed with spanlog_error_free().
 * Other results are only stored if the status is not negative. The descriptions list the errors
 * that are specific to a function. Any function can also return SPANLOG_STATUS_INVALID for an
 * invalid argument and SPANLOG_STATUS_CLOSED for a closed handle. An empty array is NULL, and
 * empty bytes are NULL or have a real address, so languages that check pointers can hold them.
 *
 * ARGUMENTS. Strings end with NUL and are UTF-8, except paths, which can contain any other bytes.
 * Pointers must not be NULL unless the description allows it. An array can be NULL if its length
 * is 0. Memory for results must not overlap other arguments. The library does not use arguments
 * after the call has returned.
 *
 * STRUCTURES. Later releases can add fields at the end of a structure, so it starts with its size,
 * `struct_size`. Whoever provides the memory sets it:
 * - Initialize your structures, also those for results, with the macro of the same name, such as
 *   SPANLOG_RECEIPT_INIT. The library treats the fields that yours lacks as 0. It refuses values in
 *   fields that it does not know, and sets them to 0 in results.
 * - Structures in the library's memory have no such macro, and come as arrays of pointers.
 * Only spanlog_bytes, spanlog_property, spanlog_lease and spanlog_name have no size: they will
 * never change.
 *
 * COMPATIBILITY. A program runs with the release that it was compiled for, and with all later ones
 * that have the same SPANLOG_ABI_VERSION: the major and minor version before 1.0, and then the
 * major version. The soname and the version of the symbols contain it. Such releases only add
 * functions, fields and constants, so expect status codes that you do not know. See
 * docs/reference/compatibility.md.
 *
 * OPTIONS. Functions that open a store or a queue take an array of strings that ends with NULL,
 * such as {"segment_size=64MiB", "directory=/mnt/a", NULL}. The array can be NULL. The options are
 * in docs/reference/options.md. These are their names, defaults and values for a store:
 *
 *   placement=rocketmq (rocketmq, free-space, hash)
 *   redundancy=none (none, mirror, parity)
 *   segment_size=0B (4KiB to 2147483647)
 *   key_index=true
 *   durability=async (group, async, async=DURATION,SIZE)
 *   capacity=0B
 *   thresholds=clean:75%,force:85%,refuse:90%
 *   clean_on=any (any, all)
 *   force_on=all (any, all)
 *   refuse_on=all (any, all)
 *   refuse_reads=false
 *   retention=72h
 *   delete_hours=4
 *   forced_clean=true
 *   id_window=10m (1s to 365d)
 *   cold_after=24h
 *   move_rate=100MiB
 *   scrub_interval=30d
 *   record_checksum=true
 *   compression=none (none, lz4, zlib)
 *   max_body=4MiB (1B to 2147483647)
 *   store_host=127.0.0.1:10911
 *   on_damage=refuse (refuse, skip, truncate)
 *   allow_offline=false
 *   adopt=false
 *   read_only=false
 *   create=true
 *   background=true
 *   delay_levels=1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h
 *   shared=false
 *   owner_timeout=20s (100ms to 1d)
 *   deliver=true
 *   test_clock=false
 *   group=none
 *   leader=none
 *   master=none
 *   min_followers=0 (0 to 64)
 *   replication_timeout=10s (0ms to 1d)
 *   peer_listen=none
 *   peer_timeout=5s (10ms to 1d)
 *   peer_cert=none
 *   peer_key=none
 *   peer_ca=none
 *   peer_allow_plain=none
 *   queue_file_size=6MB (20B to 2147483647)
 *   index_slots=auto (1 to 536870811)
 *   index_entries=auto (2 to 107374082)
 *   zero_copy=false
 *   max_maps=1024 (4 to 60000)
 *   prefault=64MiB (0B to 2147483647)
 *   checkpoint_interval=1s (10ms to 1d)
 *   checkpoint_bytes=256KiB (0B to 1GiB)
 *   probe_interval=10s (10ms to 1d)
 *   clean_interval=10s (10ms to 1d)
 *   max_forced_per_round=10 (1 to 4294967295)
 *
 * And for a queue:
 *
 *   placement=rocketmq (rocketmq, free-space, hash)
 *   segment_size=2MiB (4KiB to 1GiB)
 *   capacity=500MiB
 *   max_record=4MiB (1B to 2147483647)
 *   zero_copy=false
 *   max_maps=16 (4 to 60000)
 *   on_full=refuse (refuse, drop-oldest, block=DURATION)
 *   durability=async (none, async, async=DURATION,NUMBER, group, each)
 *   thresholds=clean:75%,force:85%,refuse:90%
 *   read_only=false
 *   create=true
 *   background=true
 *
 * "directory=PATH" adds a directory for segment files. The path can be followed by a role and
 * thresholds, as in "directory=/mnt/a=draining,force:80%". The text after the last "=" is part of
 * the path if it contains a slash: to use a directory named "a=b", write "a=b/".
 *
 * HANDLES. spanlog_store and the other handle types are declared as pointers, but they contain
 * numbers: do not dereference them. Using a closed, freed or invalid handle returns an error.
 * Memory that belongs to a handle, such as messages and strings, must not be accessed after the
 * handle was freed. Never pass it to free().
 *
 * THREADS. Any thread can call any function with any handle at any time. Closing or freeing a
 * handle waits for running calls that use it, except for watches.
 *
 * FORK. With the option shared, a child process can use the stores, cursors and watches that it has
 * inherited: it becomes another client, and gets its own descriptors. Without that option they
 * return SPANLOG_STATUS_CLOSED, as queues, readers and verifications always do. Closing or freeing
 * a handle in the child does not affect the parent. With the option `zero_copy`, the bodies of
 * inherited records are valid only as long as the parent keeps the records.
 *
 * PROCESS. The library handles SIGBUS, and unblocks it in the threads that call it, so that a dead
 * disk is an error. The host still gets its own faults. It starts threads only for open stores and
 * queues. They block all signals except those of faults, such as SIGSEGV, so they never receive the
 * host's. The only environment variables that it reads are TZ, RUST_BACKTRACE and RUST_MIN_STACK.
 * If a bug in the library interrupts a call, the call returns SPANLOG_STATUS_INTERNAL, and a
 * message is written to the standard error stream.
 *
 * Generated by `cargo xtask gen`; do not edit.
 */

#ifndef SPANLOG_H
#define SPANLOG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The version of this header. spanlog_version() returns that of the library. */
#define SPANLOG_VERSION "0.1.0"
/** The version of this header as a number: major * 1000000 + minor * 1000 + patch. */
#define SPANLOG_VERSION_NUMBER 1000
/** The part of the version that compatible releases share: see COMPATIBILITY. */
#define SPANLOG_ABI_VERSION "0.1"

/** Sets an option to the number 0 if 0 selects another default. */
#define SPANLOG_ZERO UINT64_MAX

#if defined(_WIN32)
#define SPANLOG_API __declspec(dllimport)
#elif defined(__GNUC__)
#define SPANLOG_API __attribute__((visibility("default")))
#else
#define SPANLOG_API
#endif

/* Marks functions whose result must be checked. */
#if defined(__GNUC__)
#define SPANLOG_MUST_USE __attribute__((warn_unused_result))
#else
#define SPANLOG_MUST_USE
#endif

/* Begins the declaration of an enumeration that has the size of int32_t in every dialect. */
#if defined(__cplusplus)
#define SPANLOG_ENUM(name) enum name : int32_t
#elif __STDC_VERSION__ >= 202311L
#define SPANLOG_ENUM(name) enum name : int32_t; typedef enum name name; enum name : int32_t
#else
#define SPANLOG_ENUM(name) typedef int32_t name; enum
#endif

/* Initializes a structure with its size and zeros. */
#ifdef __cplusplus
extern "C++" {
template <typename Structure>
constexpr Structure spanlog_sized() {
    Structure structure = {};
    structure.struct_size = sizeof(Structure);
    return structure;
}
}
#define SPANLOG_SIZED(structure) (spanlog_sized<structure>())
#else
#define SPANLOG_SIZED(structure) { .struct_size = sizeof(structure) }
#endif

#ifdef __cplusplus
extern "C" {
#endif

/** Receives a log message, which is valid during the call: see spanlog_set_logger(). */
typedef void (*spanlog_logger)(void *context, int32_t level, const char *message);

/* 1. Status codes, errors and versions ======================================================== */

/**
 * Result of a call: 0 for success, a positive number for another expected result, a negative
 * number for an error. Later releases can add codes but never change the meaning of an existing
 * one, so handle an unknown negative number like any other error.
 */
SPANLOG_ENUM(spanlog_status) {
    /** Success. */
    SPANLOG_STATUS_OK = 0,
    /** There is no message, or no further element. */
    SPANLOG_STATUS_END = 1,
    /** The timeout elapsed. */
    SPANLOG_STATUS_TIMEOUT = 2,
    /** An argument or option is invalid. Nothing was changed. */
    SPANLOG_STATUS_INVALID = -1,
    /**
     * The message exceeds a size limit; nothing was written. Split the message or raise the limit.
     */
    SPANLOG_STATUS_TOO_LARGE = -2,
    /**
     * No space is left on the disks or in the queue, or a resource limit was reached. Free or add
     * space, then retry.
     */
    SPANLOG_STATUS_FULL = -3,
    /**
     * The data was deleted by retention, or dropped because a queue was full. Continue reading at
     * spanlog_error_limit().
     */
    SPANLOG_STATUS_GONE = -4,
    /**
     * The data is in a directory that is offline, for example on a disk that is not mounted.
     * spanlog_error_range() returns the range of the log.
     */
    SPANLOG_STATUS_OFFLINE = -5,
    /** The directory belongs to another store. */
    SPANLOG_STATUS_FOREIGN = -6,
    /** The store is already open, in another process or by another handle in this one. */
    SPANLOG_STATUS_LOCKED = -7,
    /** The files were written by a newer version of spanlog. */
    SPANLOG_STATUS_VERSION = -8,
    /**
     * Stored data is corrupt. spanlog_error_path() and spanlog_error_offset() return the location.
     */
    SPANLOG_STATUS_CORRUPT = -9,
    /**
     * An operating system call failed and changed nothing. spanlog_error_errno() returns its error
     * number.
     */
    SPANLOG_STATUS_IO = -10,
    /**
     * An earlier flush failed, so durability can no longer be guaranteed. Close and reopen the
     * store.
     */
    SPANLOG_STATUS_POISONED = -11,
    /** The handle is closed. */
    SPANLOG_STATUS_CLOSED = -12,
    /** The store is not the leader of its group; nothing was written. Append at the leader. */
    SPANLOG_STATUS_NOT_LEADER = -13,
    /**
     * Too few followers acknowledged an append in time. Its records are in the local log, and may
     * or may not survive a change of the leader.
     */
    SPANLOG_STATUS_UNREPLICATED = -14,
    /**
     * The owner of a shared store did not answer in time, for example because it is
     * suspended. The call may or may not take effect. The handle remains usable.
     */
    SPANLOG_STATUS_UNRESPONSIVE = -15,
    /**
     * The delivery of a message has ended, and another consumer may have the message now. Nothing
     * was changed. Stop processing it.
     */
    SPANLOG_STATUS_LEASE_LOST = -16,
    /**
     * A bug in spanlog interrupted the call. If the call was changing a store, further changes
     * fail with SPANLOG_STATUS_POISONED.
     */
    SPANLOG_STATUS_INTERNAL = -99,
};

/** Returns the name of a status, such as "full", or "unknown". The string is static. */
SPANLOG_API const char *spanlog_status_name(int32_t status);

/** The details of a failed call. Free it with spanlog_error_free(). */
typedef struct spanlog_error spanlog_error;

/**
 * Returns the status that the failed call returned: SPANLOG_STATUS_OK for NULL,
 * SPANLOG_STATUS_CLOSED for a freed object.
 */
SPANLOG_API spanlog_status spanlog_error_code(const spanlog_error *error);

/**
 * Returns a description of the error that includes path and offset. It is never NULL, and valid
 * until the object is freed. Bytes of a path that are not UTF-8 are replaced.
 */
SPANLOG_API const char *spanlog_error_message(const spanlog_error *error);

/**
 * Returns the path of the affected file or directory, or NULL. It is valid until the object is
 * freed.
 */
SPANLOG_API const char *spanlog_error_path(const spanlog_error *error);

/**
 * Returns the topic whose quota has caused SPANLOG_STATUS_FULL, or NULL if there is another cause.
 * It is valid until the object is freed.
 */
SPANLOG_API const char *spanlog_error_topic(const spanlog_error *error);

/** Returns the operating system's error number (`errno`), or 0 if no system call failed. */
SPANLOG_API int32_t spanlog_error_errno(const spanlog_error *error);

/**
 * Writes the byte offset in the file or in the invalid argument, or the position in the log, to
 * `offset`, which can be NULL. Returns false if the error has none.
 */
SPANLOG_API bool spanlog_error_offset(const spanlog_error *error, uint64_t *offset);

/**
 * Writes the limit that was exceeded to `limit`, which can be NULL. With SPANLOG_STATUS_GONE it is
 * the position or offset at which reading can continue. Returns false if the error has none.
 */
SPANLOG_API bool spanlog_error_limit(const spanlog_error *error, uint64_t *limit);

/**
 * Writes the range of the log that is offline, corrupt or deleted: its start to `from`, and one
 * past its end to `to`. Both can be NULL. Returns false if the error has none.
 */
SPANLOG_API bool spanlog_error_range(const spanlog_error *error, uint64_t *from, uint64_t *to);

/**
 * Returns true if the same call can succeed later without a change by the caller: the store is
 * full or locked, a directory is offline, or the process lacks a resource such as a file
 * descriptor.
 *
 * Returns false for SPANLOG_STATUS_NOT_LEADER, which lasts until the store leads, and for
 * SPANLOG_STATUS_UNREPLICATED and SPANLOG_STATUS_UNRESPONSIVE, after which another append can
 * store the message twice.
 */
SPANLOG_API bool spanlog_error_is_retriable(const spanlog_error *error);

/** Returns true if the handle can no longer be used and has to be closed. */
SPANLOG_API bool spanlog_error_is_fatal(const spanlog_error *error);

/** Frees an error object. Does nothing if it is NULL or already freed. */
SPANLOG_API void spanlog_error_free(spanlog_error *error);

/**
 * Returns the version of the library at run time, such as "0.1.0". The string is static. Compare
 * SPANLOG_VERSION, the version of this header.
 */
SPANLOG_API const char *spanlog_version(void);

/**
 * Bytes or text in memory that belongs to another object, which determines how long they are
 * valid. Text does not end with NUL. `data` can be NULL if `len` is 0.
 */
typedef struct spanlog_bytes {
    /** First byte. */
    const char *data;
    /** Number of bytes. */
    size_t len;
} spanlog_bytes;

/** A boolean option. The description of the option states its default. */
SPANLOG_ENUM(spanlog_switch) {
    /** The option's default. */
    SPANLOG_SWITCH_DEFAULT = 0,
    /** True. */
    SPANLOG_SWITCH_ON = 1,
    /** False. */
    SPANLOG_SWITCH_OFF = 2,
};

/** How a directory is used. */
SPANLOG_ENUM(spanlog_role) {
    /** Receives new segments. */
    SPANLOG_ROLE_READ_WRITE = 1,
    /**
     * Receives no new segments, and the store moves its segments to the other directories. Once
     * empty, the directory can be removed from the store.
     */
    SPANLOG_ROLE_DRAINING = 2,
    /**
     * Its content is never changed; for file systems that are mounted read-only. Its segments
     * are never deleted, and neither are any later ones, so use SPANLOG_ROLE_DRAINING if the
     * directory is writable. Only a follower passes over them, once its leader has deleted them.
     */
    SPANLOG_ROLE_READ_ONLY = 3,
    /**
     * For large, slow disks: receives the segments of read-write directories after `cold_after`,
     * or earlier if their disk is above `clean`. Receives new segments only if those cannot.
     */
    SPANLOG_ROLE_COLD = 4,
    /**
     * Receives no new segments, and keeps those that it has until retention deletes them, like a
     * path in RocketMQ's `readOnlyCommitLogStorePaths`.
     */
    SPANLOG_ROLE_RETIRING = 5,
};

/** The state of a job that a cursor has not finished. */
SPANLOG_ENUM(spanlog_job_state) {
    /** Waits for a worker. It is new, or it came back. */
    SPANLOG_JOB_STATE_READY = 1,
    /** A worker has it, and its lease has not expired. */
    SPANLOG_JOB_STATE_RUNNING = 2,
    /** Waits for a retry, or for the delay with which it was appended. */
    SPANLOG_JOB_STATE_DELAYED = 3,
    /** A dead letter that was neither sent back nor purged. */
    SPANLOG_JOB_STATE_DEAD = 4,
};

/* 2. Stores: open, append, read, close ======================================================== */

/** An open store. Appends from several threads are serialized; reads do not wait for them. */
typedef struct spanlog_store spanlog_store;

/**
 * Opens the store at `root`, or creates it. `options` are strings such as
 * "segment_size=64MiB": see OPTIONS. Close the store with spanlog_store_close().
 *
 * If the options name no directories, the store uses the ones it already has; a new store gets
 * `commitlog` in its root. A store that was not closed cleanly is recovered first, which can take
 * a while: see spanlog_store_report().
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: an option is out of range, a directory cannot be used, or there is no
 *   store and the options do not allow creating one.
 * - SPANLOG_STATUS_LOCKED: another process or another handle has the store open for writing.
 * - SPANLOG_STATUS_OFFLINE: a needed directory or segment is missing, and `allow_offline` is
 *   not set.
 * - SPANLOG_STATUS_FOREIGN: a directory belongs to another store.
 * - SPANLOG_STATUS_VERSION: the store was written by a later release of spanlog.
 * - SPANLOG_STATUS_CORRUPT: the log is corrupt before its end, and `on_damage` is
 *   "refuse".
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: an operation of the file system failed.
 *
 * A failed open changes no record and keeps no lock.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_open(
    const char *root, const char *const *options, spanlog_store **store, spanlog_error **error);

/**
 * Makes everything durable, closes the store and frees the handle. Does nothing if `store` is
 * NULL.
 *
 * Waiting calls in other threads return SPANLOG_STATUS_CLOSED. Batches stay valid.
 *
 * Errors: SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED or
 * SPANLOG_STATUS_CORRUPT if the store could not be closed cleanly. It is closed and the handle is
 * freed nevertheless, and the next open recovers the store.
 */
SPANLOG_API spanlog_status spanlog_store_close(spanlog_store *store, spanlog_error **error);

/**
 * Deletes the store at `root`: its segments, consume queues, indexes and metadata, in all
 * directories that `options` name or the store has registered. `options` can be NULL.
 *
 * Other files are kept, and so are the directories that contain them. RocketMQ's `config`
 * directory is kept too. If the deletion is interrupted, call this again to finish it.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: there is no store at `root`.
 * - SPANLOG_STATUS_LOCKED: the store is open.
 * - SPANLOG_STATUS_OFFLINE: a directory is offline, so its segments cannot be deleted.
 * - SPANLOG_STATUS_FOREIGN: `root` is a copy of a store, and a directory belongs to the original.
 * - SPANLOG_STATUS_IO: a file cannot be deleted.
 */
SPANLOG_API spanlog_status spanlog_store_destroy(
    const char *root, const char *const *options, spanlog_error **error);

/** Name and value of a property. */
typedef struct spanlog_property {
    /** The name. */
    const char *name;
    /** The value. */
    const char *value;
} spanlog_property;

/** A message to append. Initialize it with SPANLOG_MESSAGE_INIT; only `topic` is required. */
typedef struct spanlog_message {
    /** sizeof(spanlog_message). */
    size_t struct_size;
    /** The topic: 1 to 255 ASCII letters, digits, '%', '|', '_', '-' and '.'. */
    const char *topic;
    /** The body. It may be empty. */
    const void *body;
    /** Length of the body, in bytes. */
    size_t body_len;
    /** The tags, by which consumers filter messages, or NULL. */
    const char *tags;
    /** The keys, by which the message can be looked up. */
    const char *const *keys;
    /** Number of keys. */
    size_t key_count;
    /** Additional properties. If a name occurs more than once, readers get the last value. */
    const spanlog_property *properties;
    /** Number of additional properties. */
    size_t property_count;
    /** IP address and port of the producer. NULL for "127.0.0.1:0". */
    const char *born_host;
    /** When the message was created, in milliseconds since 1970. 0 for the store time. */
    int64_t born_ms;
    /** The position of the prepared message if this message commits a transaction, otherwise 0. */
    uint64_t prepared_position;
    /** The queue number within the topic, at most 2^31 - 1. */
    uint32_t queue;
    /** A number whose meaning the application defines. */
    int32_t flag;
    /**
     * System flags: RocketMQ's MessageSysFlag. With flag 1 (compressed), `body` must already be
     * compressed.
     */
    int32_t sys_flag;
    /** How many times the message was sent back for redelivery. */
    int32_t reconsume_times;
    /** Must be 0. */
    int32_t reserved;
    /** Must be 0. */
    int32_t reserved2;
    /**
     * Time from the append until the message appears in its topic, in milliseconds: at most 3,650
     * days. Until then it is parked in a system topic, to which the receipt refers.
     */
    uint64_t delay_ms;
    /**
     * When the message appears in its topic, in milliseconds since 1970. 0 and other times in the
     * past stand for now. If `delay_ms` is set too, the later time applies.
     */
    int64_t deliver_at_ms;
    /**
     * An id that makes the append idempotent, or NULL: if the topic has had a message with this id
     * within the option `id_window`, nothing is stored, and the receipt is that of this message.
     */
    const char *id;
    /**
     * The time to live, in milliseconds from the append or from the end of the delay, or 0 for no
     * limit. After it, cursors do not deliver the message.
     */
    uint64_t ttl_ms;
} spanlog_message;
#define SPANLOG_MESSAGE_INIT SPANLOG_SIZED(spanlog_message)

/**
 * Where a message was stored. For a batch, position and offset are those of the first message.
 */
typedef struct spanlog_receipt {
    /** sizeof(spanlog_receipt). */
    size_t struct_size;
    /** Position of the record in the log. */
    uint64_t position;
    /** Offset in the queue. The messages of a batch have consecutive offsets. */
    uint64_t queue_offset;
    /** Position after the last record. */
    uint64_t end;
    /** Store time, in milliseconds since 1970. */
    int64_t store_ms;
    /**
     * 1 if nothing was stored, because the id of the message was known; otherwise 0. The other
     * fields then describe the first message with that id.
     */
    int32_t is_duplicate;
    /** Always 0. */
    int32_t reserved;
} spanlog_receipt;
#define SPANLOG_RECEIPT_INIT SPANLOG_SIZED(spanlog_receipt)

/**
 * Appends a message. `receipt` can be NULL.
 *
 * When this returns, the message survives a crash of the process. With group durability it
 * also survives a power failure.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the message is invalid, or the store was opened read-only.
 * - SPANLOG_STATUS_TOO_LARGE: the message exceeds a size limit.
 * - SPANLOG_STATUS_FULL: no directory has space for the message.
 * - SPANLOG_STATUS_OFFLINE: the end of the log may be in an offline directory.
 * - SPANLOG_STATUS_IO: the message cannot be written.
 * - SPANLOG_STATUS_POISONED: a flush has failed. Reopen the store.
 * - SPANLOG_STATUS_NOT_LEADER: the store is a follower.
 * - SPANLOG_STATUS_UNREPLICATED: fewer than `min_followers` acknowledged the message in time.
 *
 * After an error the message is not in the log, with two exceptions: if it is unreplicated, and if
 * the flush fails with group durability, the message may or may not survive.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_append(
    spanlog_store *store, const spanlog_message *message, spanlog_receipt *receipt,
    spanlog_error **error);

/**
 * Like spanlog_store_append(), but always waits until the message is durable.
 *
 * Errors: as spanlog_store_append() with group durability.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_append_durable(
    spanlog_store *store, const spanlog_message *message, spanlog_receipt *receipt,
    spanlog_error **error);

/**
 * Appends `count` messages of one topic and queue, one after the other. Either all of them are
 * appended or none. `receipt` is that of the first one and can be NULL.
 *
 * If the process crashes, either all messages survive or none. After a power failure, the first
 * part of a batch may survive if this call had not returned. Messages whose ids are known are
 * left out, and the receipt is that of the others, if there are any.
 *
 * Errors: as spanlog_store_append(). Also SPANLOG_STATUS_INVALID if there are no messages, or if
 * their topics or queues differ.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_append_many(
    spanlog_store *store, const spanlog_message *messages, size_t count, spanlog_receipt *receipt,
    spanlog_error **error);

/**
 * Like spanlog_store_append_many(), but always waits until the messages are durable.
 *
 * Errors: as spanlog_store_append_many() with group durability.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_append_many_durable(
    spanlog_store *store, const spanlog_message *messages, size_t count, spanlog_receipt *receipt,
    spanlog_error **error);

/** Limits and filters for one read. The first message is returned whatever its size. */
typedef struct spanlog_read_options {
    /** sizeof(spanlog_read_options). */
    size_t struct_size;
    /** Maximum number of messages. Default: 256. */
    uint64_t max_messages;
    /** Maximum total length of the records, in bytes. Default: 1 MiB. */
    uint64_t max_bytes;
    /**
     * Whether to verify the checksums of each message: a spanlog_switch. Default: on; if off, only
     * the structure of the records is checked.
     */
    int32_t verify;
    /** Must be 0. */
    int32_t reserved;
    /**
     * Only messages that have one of these tags are returned, such as "A || B". NULL, "" and "*"
     * stand for all messages. Not for spanlog_cursor_poll(): see spanlog_cursor_options.
     */
    const char *tags;
    /**
     * A condition on properties in RocketMQ's subset of SQL-92, such as
     * "price > 10 AND region = 'eu'". Only messages that meet it are returned. NULL for all
     * messages. Not for spanlog_cursor_poll(): see spanlog_cursor_options.
     */
    const char *where;
} spanlog_read_options;
#define SPANLOG_READ_OPTIONS_INIT SPANLOG_SIZED(spanlog_read_options)

typedef struct spanlog_batch spanlog_batch;

/**
 * Reads messages of a queue, starting at offset `from`, and returns them as a batch. `options` can
 * be NULL. To read all messages of a queue, use spanlog_store_read_next().
 *
 * Returns as many messages as the options allow, but at least one if there is any. If there is
 * none, returns SPANLOG_STATUS_END and an empty batch, which has to be freed too;
 * spanlog_batch_get_info() returns the reason and where to continue. All messages appended before
 * the call can be read.
 *
 * With a filter, one read checks a limited number of messages. With SPANLOG_READ_STATUS_NO_MATCH
 * there may be matches further on: continue at `next`.
 *
 * A batch ends before a corrupt message, and once its decompressed bodies exceed 64 MiB.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: `max_messages` is SPANLOG_ZERO.
 * - SPANLOG_STATUS_OFFLINE, SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_IO: the first message cannot be
 *   read. The error names the file and the position. To skip the message, read from the next
 *   offset.
 * - SPANLOG_STATUS_FULL: batches hold all `max_maps` mappings.
 */
SPANLOG_API spanlog_status spanlog_store_read(
    spanlog_store *store, const char *topic, uint32_t queue, uint64_t from,
    const spanlog_read_options *options, spanlog_batch **batch, spanlog_error **error);

/**
 * Iterates over a queue: returns the next batch at or after `*offset`, and advances `*offset` past
 * it. Start with 0, and call it until it returns SPANLOG_STATUS_END. `options` can be NULL.
 *
 * It passes over messages that were deleted or lost, or do not match the filter, so a batch is
 * never empty. At the end, the batch is NULL; a later call continues with new messages.
 *
 * Errors: as spanlog_store_read(). `*offset` is then where the read failed.
 */
SPANLOG_API spanlog_status spanlog_store_read_next(
    spanlog_store *store, const char *topic, uint32_t queue, uint64_t *offset,
    const spanlog_read_options *options, spanlog_batch **batch, spanlog_error **error);

/** The range of offsets of a queue. */
typedef struct spanlog_bounds {
    /** sizeof(spanlog_bounds). */
    size_t struct_size;
    /** Offset of the first message that still exists; equal to `max` if there is none. */
    uint64_t min;
    /** One past the offset of the last message that can be read. */
    uint64_t max;
} spanlog_bounds;
#define SPANLOG_BOUNDS_INIT SPANLOG_SIZED(spanlog_bounds)

/**
 * Returns the first and the next offset of a queue. Returns SPANLOG_STATUS_END if the queue never
 * had a message.
 */
SPANLOG_API spanlog_status spanlog_store_bounds(
    spanlog_store *store, const char *topic, uint32_t queue, spanlog_bounds *bounds,
    spanlog_error **error);

/**
 * The messages found by one read. They stay in memory until the batch is freed with
 * spanlog_batch_free(), even after the store is closed or retention deletes them. With the option
 * `zero_copy`, their disk space is not freed before that.
 */
struct spanlog_batch;

typedef struct spanlog_message_view spanlog_message_view;

/**
 * Returns the messages of a batch as an array of pointers, and writes its length to `count`, which
 * can be NULL. They are valid until the batch is freed. Returns NULL and 0 for NULL or a freed
 * batch.
 *
 * The messages are in queue order, or newest first after a lookup by key or id.
 */
SPANLOG_API const spanlog_message_view *const *spanlog_batch_messages(
    const spanlog_batch *batch, size_t *count);

/** Frees a batch and its messages. Does nothing if it is NULL or already freed. */
SPANLOG_API void spanlog_batch_free(spanlog_batch *batch);

/**
 * Result of a read, with RocketMQ's name for it. `next` in spanlog_batch_info is the offset to
 * continue at.
 */
SPANLOG_ENUM(spanlog_read_status) {
    /** Messages were found (FOUND). */
    SPANLOG_READ_STATUS_FOUND = 1,
    /** The queue never had a message (NO_MATCHED_LOGIC_QUEUE). Continue at 0. */
    SPANLOG_READ_STATUS_NO_QUEUE = 2,
    /** No message in the queue has become readable yet (NO_MESSAGE_IN_QUEUE). Continue at 0. */
    SPANLOG_READ_STATUS_EMPTY = 3,
    /** Retention deleted the message (OFFSET_TOO_SMALL). Continue at the first offset kept. */
    SPANLOG_READ_STATUS_TOO_SMALL = 4,
    /** The offset is the end of the queue (OFFSET_OVERFLOW_ONE). Try again later. */
    SPANLOG_READ_STATUS_AT_END = 5,
    /**
     * The offset is past the end of the queue (OFFSET_OVERFLOW_BADLY). Continue at the end, never
     * at the start.
     */
    SPANLOG_READ_STATUS_TOO_LARGE = 6,
    /** The messages were deleted or lost (MESSAGE_WAS_REMOVING). Continue after them. */
    SPANLOG_READ_STATUS_REMOVED = 7,
    /**
     * No message matches the filter or query (NO_MATCHED_MESSAGE). Continue after those checked.
     */
    SPANLOG_READ_STATUS_NO_MATCH = 8,
};

/** The result of a read, without the messages. */
typedef struct spanlog_batch_info {
    /** sizeof(spanlog_batch_info). */
    size_t struct_size;
    /** Number of messages. */
    uint64_t count;
    /** The offset at which to continue reading, or 0 after a lookup by key or id. */
    uint64_t next;
    /** First offset kept in the queue, as of this read, or 0 after a lookup by key or id. */
    uint64_t min;
    /** End of the queue, as of this read, or 0 after a lookup by key or id. */
    uint64_t max;
    /** A spanlog_read_status. */
    int32_t status;
    /** 0. */
    int32_t reserved;
} spanlog_batch_info;
#define SPANLOG_BATCH_INFO_INIT SPANLOG_SIZED(spanlog_batch_info)

/** Returns the result of the read that created a batch. */
SPANLOG_API spanlog_status spanlog_batch_get_info(
    const spanlog_batch *batch, spanlog_batch_info *info, spanlog_error **error);

/**
 * A message that was read. It belongs to a batch or a delivery, as do its bytes.
 *
 * Its tags, keys and id have to be searched for among the properties, so functions return them:
 * spanlog_message_tags(), spanlog_message_keys() and spanlog_message_unique_id().
 */
struct spanlog_message_view {
    /** The size of this structure in the library. */
    size_t struct_size;
    /** The topic. */
    spanlog_bytes topic;
    /**
     * The body, decompressed if it is stored compressed. If that fails, `data` is NULL and
     * `body_status` is the reason.
     */
    spanlog_bytes body;
    /** The body as stored: the producer or the store may have compressed it. */
    spanlog_bytes stored_body;
    /** The encoded record. */
    spanlog_bytes record;
    /** The message's offset in its queue. */
    uint64_t queue_offset;
    /** The position of the record in the log. */
    uint64_t position;
    /** The position of the prepared message if this message commits a transaction, otherwise 0. */
    uint64_t prepared_position;
    /** When the producer created the message, in milliseconds since 1970. */
    int64_t born_ms;
    /** When the store appended the message, in milliseconds since 1970. */
    int64_t store_ms;
    /** The queue number within the topic. */
    uint32_t queue;
    /** The flag, which is defined by the application. */
    int32_t flag;
    /** System flags: RocketMQ's MessageSysFlag. */
    int32_t sys_flag;
    /** How many times the message was sent back for redelivery. */
    int32_t reconsume_times;
    /**
     * SPANLOG_STATUS_OK if `body` is the body. SPANLOG_STATUS_CORRUPT if the body cannot be
     * decompressed or its decompressed length exceeds 64 MiB. SPANLOG_STATUS_TOO_LARGE if earlier
     * messages in the same result already contain 64 MiB of decompressed bodies: then read the
     * message with spanlog_store_get().
     */
    int32_t body_status;
    /** 0. */
    int32_t reserved;
};

/**
 * Returns the tags of a message that was read, by which consumers filter messages. They are valid
 * as long as the message. `data` is NULL if there are none, or if `message` is NULL.
 */
SPANLOG_API spanlog_bytes spanlog_message_tags(const spanlog_message_view *message);

/**
 * Returns the keys of a message that was read, separated by spaces. They are valid as long as the
 * message. `data` is NULL if there are none, or if `message` is NULL.
 */
SPANLOG_API spanlog_bytes spanlog_message_keys(const spanlog_message_view *message);

/**
 * Returns the unique id of a message that was read, which the producer assigned or, if it did not,
 * the store. It is valid as long as the message. `data` is NULL if there is none, or if `message`
 * is NULL.
 */
SPANLOG_API spanlog_bytes spanlog_message_unique_id(const spanlog_message_view *message);

/**
 * Returns the value of a property of a message that was read. It is valid as long as the message.
 * If the name occurs more than once, the last value is returned. Returns SPANLOG_STATUS_END if
 * there is no such property.
 */
SPANLOG_API spanlog_status spanlog_message_property(
    const spanlog_message_view *message, const char *name, spanlog_bytes *value,
    spanlog_error **error);

/**
 * Returns name and value of the property at `index`, starting at 0, in stored order. Tags, keys
 * and unique id are included. Returns SPANLOG_STATUS_END after the last property.
 */
SPANLOG_API spanlog_status spanlog_message_property_at(
    const spanlog_message_view *message, size_t index, spanlog_bytes *name, spanlog_bytes *value,
    spanlog_error **error);

/**
 * Makes all messages appended before the call durable.
 *
 * Errors:
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the flush failed. The store then accepts no more
 *   appends and must be reopened, unless the process only lacked a resource such as file
 *   descriptors: then call again.
 * - SPANLOG_STATUS_OFFLINE: the messages at the positions of the error died with their disk before
 *   they were durable. This is reported once; the store continues on another disk.
 * - SPANLOG_STATUS_POISONED: an earlier flush failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_flush(
    spanlog_store *store, spanlog_error **error);

/**
 * Waits until all messages appended before the call are in their consume queues. Functions that
 * read messages do this themselves. In a new root, this includes the older messages.
 *
 * Errors:
 * - SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_OFFLINE, SPANLOG_STATUS_IO: a record cannot be read for
 *   indexing.
 * - With group durability, any error of spanlog_store_flush().
 */
SPANLOG_API spanlog_status spanlog_store_wait_indexed(spanlog_store *store, spanlog_error **error);

/* 3. Record queues: open, push, pop, acknowledge ============================================== */

/**
 * A persistent queue of records with a fixed budget of memory and disk space.
 *
 * Records are pushed at the end and popped in order by named readers, each with its own position.
 * A record is kept until every reader has acknowledged it. If there is no reader yet, all records
 * are kept. Pushes from several threads run one at a time.
 */
typedef struct spanlog_queue spanlog_queue;

/**
 * Opens the queue at `root`, or creates it. `options` are strings such as
 * "capacity=256MiB": see OPTIONS. Close the queue with spanlog_queue_close(). After a crash the
 * queue is recovered first.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: an option is out of range, `root` contains a store, or there is no
 *   queue and `create` is off.
 * - SPANLOG_STATUS_LOCKED: the queue is already open in this or another process.
 * - SPANLOG_STATUS_OFFLINE: a directory or a segment file is missing.
 * - SPANLOG_STATUS_FOREIGN: a directory belongs to another queue or store.
 * - SPANLOG_STATUS_VERSION: a later release of spanlog wrote the queue.
 * - SPANLOG_STATUS_CORRUPT: a file of the queue is corrupt.
 * - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: a disk operation failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_queue_open(
    const char *root, const char *const *options, spanlog_queue **queue, spanlog_error **error);

/**
 * Flushes and closes the queue and frees the handle. Does nothing if `queue` is NULL.
 *
 * Calls that wait in other threads return SPANLOG_STATUS_CLOSED. Records that were popped stay
 * valid.
 *
 * Errors: the first error that prevented a clean close, such as SPANLOG_STATUS_IO or
 * SPANLOG_STATUS_POISONED. The queue is closed nevertheless and recovers when it is next opened.
 */
SPANLOG_API spanlog_status spanlog_queue_close(spanlog_queue *queue, spanlog_error **error);

/**
 * Pushes one record and writes the position of its end to `end`, which can be NULL.
 *
 * When this returns, the record survives a crash of the process. With "durability=group" and
 * "durability=each" it is durable.
 *
 * A failed push stores nothing, with one exception: if the flush with one of these durabilities
 * fails, the record may be in the queue.
 *
 * Errors:
 * - SPANLOG_STATUS_TOO_LARGE: the record is longer than `max_record` or than the capacity
 *   allows.
 * - SPANLOG_STATUS_FULL: the queue is full (see `on_full`), or a disk is.
 * - SPANLOG_STATUS_POISONED: an earlier flush failed. Close and reopen the queue.
 * - SPANLOG_STATUS_IO: a disk operation failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_queue_push(
    spanlog_queue *queue, const void *body, size_t body_len, uint64_t *end, spanlog_error **error);

/**
 * Pushes `count` records atomically and writes the position of the end of the last one to `end`,
 * which can be NULL. After a crash the queue contains all of them or none.
 *
 * Errors: as spanlog_queue_push().
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_queue_push_many(
    spanlog_queue *queue, const spanlog_bytes *bodies, size_t count, uint64_t *end,
    spanlog_error **error);

/**
 * Makes all records pushed and all acknowledgements made before the call durable.
 *
 * Errors:
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the flush failed. Pushes and flushes then fail with
 *   SPANLOG_STATUS_POISONED until the queue is reopened, unless the process only lacked a resource
 *   such as a file descriptor.
 * - SPANLOG_STATUS_POISONED: an earlier flush failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_queue_flush(
    spanlog_queue *queue, spanlog_error **error);

/**
 * Removes a reader, so that the queue no longer keeps records for it. Its handles fail with
 * SPANLOG_STATUS_CLOSED from then on.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: there is no such reader.
 * - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: the removal cannot be saved. The reader exists again
 *   once the queue is reopened.
 */
SPANLOG_API spanlog_status spanlog_queue_remove_reader(
    spanlog_queue *queue, const char *name, spanlog_error **error);

/**
 * Does the work of the background threads that is due: preallocates a segment, and flushes records
 * and acknowledgements. For queues opened with `background` off. Writes to `next_ms` when to call
 * this again, like spanlog_store_run().
 *
 * Errors: SPANLOG_STATUS_INVALID if the queue has background threads. Otherwise any error of a
 * flush.
 */
SPANLOG_API spanlog_status spanlog_queue_run(
    spanlog_queue *queue, int64_t *next_ms, spanlog_error **error);

/**
 * A named reader of a record queue. It pops records in the order in which they were pushed. Free
 * the handle with spanlog_reader_free().
 *
 * Records that were popped but not acknowledged are delivered again after spanlog_reader_rewind()
 * and after the queue is reopened. All handles of the same name share one position. A handle can
 * outlive the queue; its calls then fail with SPANLOG_STATUS_CLOSED.
 */
typedef struct spanlog_reader spanlog_reader;

/**
 * Records that were popped together. Free them with spanlog_records_free(): until then their
 * bodies stay valid, even after the records were acknowledged and after the queue was closed. With
 * the option `zero_copy`, their segment files count against the capacity of the queue.
 */
typedef struct spanlog_records spanlog_records;

/** A record of a record queue. */
typedef struct spanlog_record {
    /** The size of this structure in the library. */
    size_t struct_size;
    /** The body. */
    spanlog_bytes body;
    /** Position of the start of the record, in bytes. */
    uint64_t position;
    /**
     * Position of the end of the record, in bytes. Pass it to spanlog_reader_ack_up_to() to
     * acknowledge all records up to this one.
     */
    uint64_t end;
    /** Number of the record in the queue, from 0. */
    uint64_t number;
} spanlog_record;

/**
 * Returns a handle of the reader `name`, or of "default" if `name` is NULL. Creates the reader if
 * it does not exist; it then starts at the oldest record in the queue.
 *
 * A name has 1 to 24 characters of `A-Z a-z 0-9 . _ -`. A queue has at most 8 readers.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the name is invalid.
 * - SPANLOG_STATUS_TOO_LARGE: the queue already has 8 readers.
 * - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: the new reader cannot be saved.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_queue_reader(
    spanlog_queue *queue, const char *name, spanlog_reader **reader, spanlog_error **error);

/**
 * Pops up to `max_records` records (0 for 256) whose bodies have up to `max_bytes` bytes (0 for 1
 * MiB), but at least one. If there is none, waits for one until `timeout_ms` elapses, and then
 * returns SPANLOG_STATUS_TIMEOUT and NULL for the records. 0 checks without waiting, a negative
 * number waits forever.
 *
 * Errors:
 * - SPANLOG_STATUS_GONE: the queue was full and dropped records that this call would have popped.
 *   spanlog_error_range() returns the dropped range; the next call continues after it. Each range
 *   is reported once. After the queue is reopened it is reported again, unless the reader has
 *   acknowledged a later record.
 * - SPANLOG_STATUS_CORRUPT: there is no valid record at the reader's position. See
 *   spanlog_reader_skip_damaged().
 * - SPANLOG_STATUS_OFFLINE: the file or the disk of the next record is missing.
 * - SPANLOG_STATUS_FULL: records in use hold all mappings (`max_maps`). Free some.
 * - SPANLOG_STATUS_CLOSED: the queue was closed, the reader was removed or its handle was freed,
 *   even during the call.
 * - SPANLOG_STATUS_IO: a disk operation failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_reader_pop_many(
    spanlog_reader *reader, size_t max_records, uint64_t max_bytes, int64_t timeout_ms,
    spanlog_records **records, spanlog_error **error);

/**
 * Returns the popped records, in order, as an array of pointers, and writes its length to `count`,
 * which can be NULL. They are valid until the records are freed. Returns NULL and 0 for NULL or
 * freed records.
 */
SPANLOG_API const spanlog_record *const *spanlog_records_all(
    const spanlog_records *records, size_t *count);

/** Frees records. Does nothing if they are NULL or already freed. */
SPANLOG_API void spanlog_records_free(spanlog_records *records);

/**
 * Returns the next record without popping it. Returns SPANLOG_STATUS_END and NULL for the records
 * if there is none.
 *
 * Errors: as spanlog_reader_pop_many().
 */
SPANLOG_API spanlog_status spanlog_reader_peek(
    spanlog_reader *reader, spanlog_records **records, spanlog_error **error);

/**
 * Acknowledges all records up to `end`: the `end` of a popped record. They are not delivered
 * again, and their space can be reused.
 *
 * An acknowledgement survives a crash of the process immediately, and a power loss once the queue
 * was flushed. Acknowledging the same records again does nothing.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: no popped record ends at `end`.
 * - SPANLOG_STATUS_FULL, SPANLOG_STATUS_IO: the acknowledgement cannot be saved. It is effective
 *   until the queue is reopened.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_reader_ack_up_to(
    spanlog_reader *reader, uint64_t end, spanlog_error **error);

/**
 * Moves back to the first unacknowledged record. If records from there on were dropped, the next
 * pop returns SPANLOG_STATUS_GONE.
 */
SPANLOG_API spanlog_status spanlog_reader_rewind(spanlog_reader *reader, spanlog_error **error);

/** The progress of a reader. */
typedef struct spanlog_reader_info {
    /** sizeof(spanlog_reader_info). */
    size_t struct_size;
    /** Position before which all records are acknowledged. */
    uint64_t acknowledged;
    /** Position of the next record to be popped. */
    uint64_t reading;
    /** Number of records that the reader has not acknowledged. */
    uint64_t records;
    /** Number of records that the reader has not popped. */
    uint64_t unread_records;
    /** Number of bytes that the reader has not popped, including record headers. */
    uint64_t unread_bytes;
} spanlog_reader_info;
#define SPANLOG_READER_INFO_INIT SPANLOG_SIZED(spanlog_reader_info)

/** Returns the progress of a reader. */
SPANLOG_API spanlog_status spanlog_reader_stat(
    const spanlog_reader *reader, spanlog_reader_info *info, spanlog_error **error);

/**
 * Skips corrupt bytes up to the next valid record and returns the skipped range of positions.
 * It skips offline records only if the last pop or peek has failed because of them. An
 * acknowledgement then gives them up for good.
 * `from` and `to` can be NULL.
 *
 * Returns SPANLOG_STATUS_END and skips nothing if the next record is valid, if there is none, or
 * if the next pop has to report dropped records first.
 *
 * Errors: SPANLOG_STATUS_FULL if records in use hold all mappings; SPANLOG_STATUS_IO if a disk
 * operation failed.
 */
SPANLOG_API spanlog_status spanlog_reader_skip_damaged(
    spanlog_reader *reader, uint64_t *from, uint64_t *to, spanlog_error **error);

/**
 * Returns a file descriptor for `poll` or `epoll`. It is readable while there are records to pop,
 * and after the queue was closed or the reader was removed.
 *
 * After a pop that returned nothing, call spanlog_reader_clear_event() to wait for the next
 * record. The descriptor belongs to the reader: do not read, write or close it.
 *
 * Errors: SPANLOG_STATUS_IO if the operating system cannot create the descriptor.
 */
SPANLOG_API spanlog_status spanlog_reader_event_fd(
    spanlog_reader *reader, int32_t *fd, spanlog_error **error);

/**
 * Resets the descriptor of spanlog_reader_event_fd(). It is readable again once there is a record
 * to pop.
 */
SPANLOG_API spanlog_status spanlog_reader_clear_event(
    spanlog_reader *reader, spanlog_error **error);

/**
 * Frees the handle of a reader. Does nothing if it is NULL or already freed. The queue keeps the
 * reader's unacknowledged records until spanlog_queue_remove_reader().
 */
SPANLOG_API void spanlog_reader_free(spanlog_reader *reader);

/* 4. Cursors: named consumers ================================================================= */

/**
 * An open cursor: a named consumer of a topic, whose progress the store saves. Close it with
 * spanlog_cursor_close().
 *
 * Each message is delivered to one of the threads that poll the cursor, and to one of its handles
 * if it is opened several times. A message that is not acknowledged is delivered again, at once if
 * its handle is closed or the process is killed.
 *
 * An acknowledgement survives a kill of the process when the call returns, and a power failure
 * after spanlog_cursor_flush(). Closing the cursor or the store flushes too.
 */
typedef struct spanlog_cursor spanlog_cursor;

/**
 * Options for spanlog_store_cursor(). 0 or NULL selects the default.
 *
 * The holds, `visibility_ms`, `max_pending`, `max_attempts`, `by_priority` and `ordered` are saved
 * with the cursor. Their defaults apply to a new cursor; an existing one keeps the saved value.
 * UINT32_MAX removes the limit `max_attempts`.
 */
typedef struct spanlog_cursor_options {
    /** sizeof(spanlog_cursor_options). */
    size_t struct_size;
    /**
     * Queues to consume, by number. Default: all queues of the topic, including those created
     * later.
     */
    const uint32_t *queues;
    /** Number of elements in `queues`. */
    size_t queue_count;
    /**
     * Time after which a message that was not acknowledged is delivered again, in milliseconds. At
     * least 1. With INT64_MAX, a lease lasts as long as its handle. Default: 30,000.
     */
    uint64_t visibility_ms;
    /**
     * Maximum number of messages per queue that may be in process: delivered, and neither
     * acknowledged nor rejected. Default: 1024.
     */
    uint64_t max_pending;
    /**
     * A cursor holds the messages that it has not acknowledged: neither their age nor a full disk
     * deletes them, and a full store refuses appends instead. This ends the hold for segments
     * whose last record is older, in milliseconds. Default: the saved value, or no limit.
     */
    uint64_t hold_age_ms;
    /**
     * Ends the hold for a segment once it is followed by this many bytes of the log.
     * With SPANLOG_ZERO, the cursor holds nothing. Default: the saved value, or no limit.
     */
    uint64_t hold_bytes;
    /**
     * Whether a new cursor starts at the end of its queues instead of at their start: a
     * spanlog_switch. Queues created later are read from their start in either case. Default: off.
     */
    int32_t from_end;
    /**
     * Maximum number of times that a message is delivered. After that it is moved to the topic
     * "%DLQ%NAME", where NAME is the name of the cursor, as RocketMQ does. Default: no limit.
     */
    uint32_t max_attempts;
    /**
     * Whether queues with higher numbers are served first: a spanlog_switch. Default: off, all
     * queues are served in fair shares.
     */
    int32_t by_priority;
    /** Must be 0. */
    int32_t reserved;
    /**
     * Only messages that have one of these tags are delivered, such as "A || B". Others are
     * skipped, so all handles of a cursor should have the same filter. Default: all messages.
     */
    const char *tags;
    /**
     * Only messages whose properties meet this condition are delivered: see spanlog_read_options.
     * Default: all messages.
     */
    const char *where;
    /**
     * Whether each queue is processed in order (FIFO): a spanlog_switch. A queue delivers no new
     * messages while any is unacknowledged. When all of those are due, they are redelivered in
     * order, one at a time. Default: off.
     */
    int32_t ordered;
    /**
     * Whether a delivered or extended message stays invisible until its time ends, even if this
     * handle is closed or the process crashes: a spanlog_switch. Such messages do not count
     * towards `max_pending`. Default: off.
     */
    int32_t keep_leases;
} spanlog_cursor_options;
#define SPANLOG_CURSOR_OPTIONS_INIT SPANLOG_SIZED(spanlog_cursor_options)

/**
 * Opens the cursor `name` of a topic. Creates it if it does not exist. `options` can be NULL.
 *
 * It can be opened several times. Each message is delivered to one of its handles.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the name, the topic or an option is invalid, or the store was opened
 *   read-only.
 * - SPANLOG_STATUS_CORRUPT: the journal is corrupt. Repair the store with `spanlog repair`.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the cursor cannot be saved.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_cursor(
    spanlog_store *store, const char *topic, const char *name,
    const spanlog_cursor_options *options, spanlog_cursor **cursor, spanlog_error **error);

/**
 * Flushes and closes the cursor, and frees the handle. Messages that this handle received and did
 * not acknowledge are delivered again at once. Does nothing if `cursor` is NULL. If the store is
 * already closed, it has flushed the cursor.
 *
 * Calls that wait in other threads return SPANLOG_STATUS_CLOSED within 100 ms.
 *
 * Errors: SPANLOG_STATUS_IO or SPANLOG_STATUS_FULL if the flush fails. The cursor is closed
 * nevertheless.
 */
SPANLOG_API spanlog_status spanlog_cursor_close(spanlog_cursor *cursor, spanlog_error **error);

typedef struct spanlog_delivery spanlog_delivery;

/**
 * Delivers messages: first those that are due again, then new ones, in fair shares from all
 * queues. `options` can be NULL.
 *
 * Returns as soon as there is a message, or a range that the cursor has missed: see
 * spanlog_delivery_missed(). Returns SPANLOG_STATUS_TIMEOUT and NULL for the delivery if
 * `timeout_ms` elapsed. 0 checks without waiting, a negative number waits forever.
 *
 * A delivery ends once its decompressed bodies reach 64 MiB. The next poll returns the rest.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: `max_messages` is SPANLOG_ZERO, or `tags` or `where` is set, which
 *   belong in spanlog_cursor_options.
 * - SPANLOG_STATUS_CLOSED: the cursor or the store is closed, even during the wait.
 *
 * If a queue cannot be read and there is nothing else to return, also the errors of
 * spanlog_store_read().
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_cursor_poll(
    spanlog_cursor *cursor, const spanlog_read_options *options, int64_t timeout_ms,
    spanlog_delivery **delivery, spanlog_error **error);

typedef struct spanlog_lease spanlog_lease;

/**
 * Acknowledges a delivered message. The order does not matter, and repeating it has no effect. It
 * succeeds after the visibility time too, unless the message was delivered again.
 *
 * When this returns, the acknowledgement survives a kill of the process.
 *
 * Errors:
 * - SPANLOG_STATUS_LEASE_LOST: the delivery has ended in another way. Nothing was changed.
 * - SPANLOG_STATUS_INVALID: the lease is from another cursor, topic or store.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the acknowledgement cannot be saved. Repeat the call.
 */
SPANLOG_API spanlog_status spanlog_cursor_ack(
    spanlog_cursor *cursor, const spanlog_lease *lease, spanlog_error **error);

/**
 * Acknowledges the messages of a queue before `end` that this handle is processing. Those of other
 * handles, and those that wait for a retry, stay pending.
 *
 * Errors: SPANLOG_STATUS_INVALID if a message before `end` was not delivered; SPANLOG_STATUS_IO or
 * SPANLOG_STATUS_FULL as in spanlog_cursor_ack().
 */
SPANLOG_API spanlog_status spanlog_cursor_ack_up_to(
    spanlog_cursor *cursor, uint32_t queue, uint64_t end, spanlog_error **error);

/**
 * Rejects a message that could not be processed (negative acknowledgement). It is delivered again
 * after `delay_ms` milliseconds, also if the store is reopened in the meantime. 0 makes it due at
 * once. After the last attempt, it becomes a dead letter with `reason`, which can be NULL.
 *
 * Errors: as spanlog_cursor_ack(), and SPANLOG_STATUS_INVALID if `delay_ms` is negative.
 */
SPANLOG_API spanlog_status spanlog_cursor_nack(
    spanlog_cursor *cursor, const spanlog_lease *lease, int64_t delay_ms, const char *reason,
    spanlog_error **error);

/**
 * Gives back a message that was not started, for example at a shutdown. It is due at once, and
 * this delivery does not count as an attempt.
 *
 * Errors: as spanlog_cursor_ack().
 */
SPANLOG_API spanlog_status spanlog_cursor_release(
    spanlog_cursor *cursor, const spanlog_lease *lease, spanlog_error **error);

/**
 * Extends the time for processing a message: it is delivered again `time_ms` milliseconds from
 * now, unless it is acknowledged. If this handle is closed before, it is delivered again at once,
 * except with `keep_leases`. INT64_MAX never elapses.
 *
 * Errors: as spanlog_cursor_ack(), and SPANLOG_STATUS_INVALID if `time_ms` is negative.
 */
SPANLOG_API spanlog_status spanlog_cursor_extend(
    spanlog_cursor *cursor, const spanlog_lease *lease, int64_t time_ms, spanlog_error **error);

/**
 * Moves a delivered message to the topic "%DLQ%NAME" now, and acknowledges it. NAME is the name of
 * the cursor. The copy has the properties DLQ_ATTEMPTS, and DLQ_REASON unless `reason` is NULL.
 * Repeating the call has no effect. Waits until the copy is durable.
 *
 * Errors: as spanlog_cursor_ack(), spanlog_store_read() and spanlog_store_append().
 */
SPANLOG_API spanlog_status spanlog_cursor_dead_letter(
    spanlog_cursor *cursor, const spanlog_lease *lease, const char *reason, spanlog_error **error);

/**
 * Makes everything that the cursors of this store have saved survive a power failure, with one
 * flush.
 *
 * Errors: SPANLOG_STATUS_IO or SPANLOG_STATUS_FULL if the changes cannot be saved: the call may be
 * repeated.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_cursor_flush(
    spanlog_cursor *cursor, spanlog_error **error);

/** Where a cursor continues, for spanlog_seek. */
SPANLOG_ENUM(spanlog_seek_kind) {
    /** At the first message kept in each queue. */
    SPANLOG_SEEK_KIND_START = 1,
    /** After the last message of each queue. */
    SPANLOG_SEEK_KIND_END = 2,
    /** At `offset` of `queue`. The other queues do not change. */
    SPANLOG_SEEK_KIND_OFFSET = 3,
    /** At the first message of each queue that was stored at or after `time_ms`. */
    SPANLOG_SEEK_KIND_TIME = 4,
};

/** Where a cursor continues. */
typedef struct spanlog_seek {
    /** sizeof(spanlog_seek). */
    size_t struct_size;
    /**
     * With SPANLOG_SEEK_KIND_OFFSET: the offset, from the first one kept to the end of the queue.
     */
    uint64_t offset;
    /** With SPANLOG_SEEK_KIND_TIME: store time, in milliseconds since 1970. */
    int64_t time_ms;
    /** With SPANLOG_SEEK_KIND_OFFSET: the queue's number. */
    uint32_t queue;
    /** A spanlog_seek_kind. There is no default. */
    int32_t kind;
} spanlog_seek;
#define SPANLOG_SEEK_INIT SPANLOG_SIZED(spanlog_seek)

/**
 * Moves the cursor. It forgets the messages that were delivered and not acknowledged. The new
 * position is durable after the next flush.
 *
 * Errors:
 * - SPANLOG_STATUS_GONE: retention deleted the offset. spanlog_error_limit() returns the first one
 *   kept.
 * - SPANLOG_STATUS_INVALID: the offset is past the end of the queue, which spanlog_error_limit()
 *   returns, or the cursor has no such queue.
 *
 * With SPANLOG_SEEK_KIND_TIME also the errors of spanlog_store_offset_at(). After an error the
 * cursor has not moved.
 */
SPANLOG_API spanlog_status spanlog_cursor_seek(
    spanlog_cursor *cursor, const spanlog_seek *to, spanlog_error **error);

/** Lag of a cursor: the messages that it has not acknowledged. */
typedef struct spanlog_lag {
    /** sizeof(spanlog_lag). */
    size_t struct_size;
    /** Number of messages. */
    uint64_t messages;
    /** Total length of their records, in bytes. */
    uint64_t bytes;
    /** Time since the oldest message was stored, in milliseconds, if `has_age` is 1. */
    uint64_t age_ms;
    /** 1 if there is a message. */
    int32_t has_age;
    /** 0. */
    int32_t reserved;
} spanlog_lag;
#define SPANLOG_LAG_INIT SPANLOG_SIZED(spanlog_lag)

/**
 * Returns the cursor's lag. It includes all messages appended before the call.
 *
 * Errors: SPANLOG_STATUS_IO if a consume queue cannot be read; SPANLOG_STATUS_FULL if batches hold
 * all `max_maps` mappings.
 */
SPANLOG_API spanlog_status spanlog_cursor_lag(
    const spanlog_cursor *cursor, spanlog_lag *lag, spanlog_error **error);

typedef struct spanlog_watch spanlog_watch;

/**
 * Creates a watch for new messages of the topic, and for those that other calls or the end of a
 * handle make due: see spanlog_store_watch(). It does not report that time has passed: see
 * spanlog_cursor_next_due_ms().
 */
SPANLOG_API spanlog_status spanlog_cursor_watch(
    const spanlog_cursor *cursor, spanlog_watch **watch, spanlog_error **error);

/**
 * Returns when the next unacknowledged message is due again, in milliseconds since 1970, or
 * SPANLOG_STATUS_END if there is none. For callers that wait with a descriptor and their own
 * timer.
 */
SPANLOG_API spanlog_status spanlog_cursor_next_due_ms(
    const spanlog_cursor *cursor, int64_t *due_ms, spanlog_error **error);

/**
 * Messages delivered by one poll. They stay in memory until the delivery is freed with
 * spanlog_delivery_free(), even after the store is closed. Messages that are not acknowledged
 * within the visibility time are delivered again.
 */
struct spanlog_delivery;

/**
 * Identifies one delivery of one message. The delivery ends when the message is acknowledged,
 * rejected, released or delivered again. A lease is plain data: it can be copied, stored, and
 * passed to any handle of the cursor, in any process.
 */
struct spanlog_lease {
    /** Identifies the store, the topic and the cursor. */
    uint64_t cursor;
    /** Identifies the poll that delivered the message. */
    uint64_t delivery;
    /** Offset of the message in its queue. */
    uint64_t offset;
    /** Number of the message's queue. */
    uint32_t queue;
    /** 0. */
    int32_t reserved;
};

/** A delivered message. */
typedef struct spanlog_delivered {
    /** The size of this structure in the library. */
    size_t struct_size;
    /** The message. */
    const spanlog_message_view *message;
    /** Pass it to spanlog_cursor_ack() or spanlog_cursor_nack(). */
    spanlog_lease lease;
    /** How many times the message has been delivered, starting at 1. Restarts do not reset it. */
    uint32_t attempt;
    /** 0. */
    int32_t reserved;
} spanlog_delivered;

/**
 * Messages that were deleted or lost before they were acknowledged. The cursor continues after
 * them.
 */
typedef struct spanlog_missed_range {
    /** The size of this structure in the library. */
    size_t struct_size;
    /** The first deleted offset. Some of them may have been acknowledged out of order. */
    uint64_t from;
    /** One past the last deleted offset: the first one that the queue has kept. */
    uint64_t to;
    /** Number of the queue. */
    uint32_t queue;
    /** 0. */
    int32_t reserved;
} spanlog_missed_range;

/**
 * A queue or message that could not be read. The next poll tries the queue again, and the message
 * once it is due. To continue after a corrupt message, use spanlog_cursor_ack_up_to() or
 * spanlog_cursor_seek().
 */
typedef struct spanlog_failure {
    /** The size of this structure in the library. */
    size_t struct_size;
    /** A description of the error. */
    const char *text;
    /** Path of the affected file, or NULL. */
    const char *path;
    /** Byte offset in the file, or position in the log, or 0 if unknown. */
    uint64_t offset;
    /** Number of the queue. */
    uint32_t queue;
    /** The error's spanlog_status. */
    int32_t status;
} spanlog_failure;

/**
 * Returns the messages, grouped by queue and in queue order, as an array of pointers, and writes
 * its length to `count`, which can be NULL. They are valid until the delivery is freed. Returns
 * NULL and 0 for NULL or a freed delivery.
 */
SPANLOG_API const spanlog_delivered *const *spanlog_delivery_messages(
    const spanlog_delivery *delivery, size_t *count);

/**
 * Returns the ranges that were deleted or lost before they were acknowledged, like
 * spanlog_delivery_messages(). Each is reported once.
 */
SPANLOG_API const spanlog_missed_range *const *spanlog_delivery_missed(
    const spanlog_delivery *delivery, size_t *count);

/** Returns the queues and messages that could not be read, like spanlog_delivery_messages(). */
SPANLOG_API const spanlog_failure *const *spanlog_delivery_failures(
    const spanlog_delivery *delivery, size_t *count);

/** Frees a delivery and its messages. Does nothing if it is NULL or already freed. */
SPANLOG_API void spanlog_delivery_free(spanlog_delivery *delivery);

/**
 * Deletes a cursor that is not open, durably.
 *
 * Arguments:
 * - `topic`: topic of the cursor.
 * - `name`: name of the cursor.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the cursor does not exist, or the store was opened read-only.
 * - SPANLOG_STATUS_LOCKED: the cursor is open.
 * - SPANLOG_STATUS_CORRUPT: the journal is corrupt.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the change cannot be saved.
 */
SPANLOG_API spanlog_status spanlog_store_delete_cursor(
    spanlog_store *store, const char *topic, const char *name, spanlog_error **error);

/* 5. Delayed messages and transactions ======================================================== */

/**
 * Stores a message that only appears in its topic after spanlog_store_commit(). `id` identifies
 * the transaction, and replaces the id of the message, so the call can be repeated.
 *
 * The transaction stays open until it is decided, across restarts and regardless of retention.
 * Preparing and deciding are as durable as an append.
 *
 * Errors: as spanlog_store_append(). Also SPANLOG_STATUS_INVALID if the message has a delay.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_prepare(
    spanlog_store *store, const char *id, const spanlog_message *message, spanlog_error **error);

/**
 * Appends a prepared message to its topic.
 *
 * Errors: SPANLOG_STATUS_INVALID if the transaction is unknown or was already decided. Otherwise
 * as spanlog_store_append() and spanlog_store_read().
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_commit(
    spanlog_store *store, const char *id, spanlog_error **error);

/**
 * Discards a prepared message.
 *
 * Errors: as spanlog_store_commit().
 */
SPANLOG_API spanlog_status spanlog_store_rollback(
    spanlog_store *store, const char *id, spanlog_error **error);

typedef struct spanlog_report spanlog_report;

/**
 * Returns the delayed messages that were not delivered yet, earliest first.
 *
 * Arguments:
 * - `topic`: their topic. Without it, all topics are listed. Can be NULL.
 * - `max_messages`: maximum number of messages.
 * - `report`: receives the result. Its JSON text is an array of ParkedMessage.
 *
 * Errors:
 * - Any error of spanlog_store_read().
 */
SPANLOG_API spanlog_status spanlog_store_delayed(
    spanlog_store *store, const char *topic, size_t max_messages, spanlog_report **report,
    spanlog_error **error);

/**
 * Cancels delayed messages by key or unique id.
 *
 * This is as durable as an append. Messages that were delivered, and those with a delay level of a
 * RocketMQ broker, are not affected.
 *
 * Arguments:
 * - `topic`: their topic.
 * - `key`: one of their keys, or a unique id.
 * - `count`: receives the number of canceled messages. Can be NULL.
 *
 * Errors:
 * - Any error of spanlog_store_append() or spanlog_store_read(). Some of the messages may have
 *   been canceled.
 */
SPANLOG_API spanlog_status spanlog_store_cancel(
    spanlog_store *store, const char *topic, const char *key, size_t *count, spanlog_error **error);

/**
 * Returns the open transactions, oldest first. Call this periodically to decide those that were
 * abandoned.
 *
 * Arguments:
 * - `min_age_ms`: minimum time since their messages were created.
 * - `max_messages`: maximum number of transactions.
 * - `report`: receives the result. Its JSON text is an array of ParkedMessage.
 *
 * Errors:
 * - Any error of spanlog_store_read().
 */
SPANLOG_API spanlog_status spanlog_store_transactions(
    spanlog_store *store, uint64_t min_age_ms, size_t max_messages, spanlog_report **report,
    spanlog_error **error);

/**
 * Advances the store's clock, so that a test does not have to wait. When this returns, the delayed
 * messages, retries, leases and times to live that end within `time_ms` are due.
 *
 * The clock keeps running, and is ahead until the store is closed. Retention ignores the skipped
 * time, so this never deletes a segment.
 *
 * Arguments:
 * - `time_ms`: the time to skip. All calls together may skip 100 years.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the store was opened read-only or without the option `test_clock`, or
 *   `time_ms` is too long. In a shared store, the owner needs the option.
 * - Any error of spanlog_store_append(), if delayed messages cannot be delivered. The clock has
 *   advanced nevertheless.
 */
SPANLOG_API spanlog_status spanlog_store_advance_clock(
    spanlog_store *store, uint64_t time_ms, spanlog_error **error);

/* 6. Waiting for messages and for space ======================================================= */

/**
 * Waits until a queue has a readable message at or after offset `from`. Returns
 * SPANLOG_STATUS_TIMEOUT if `timeout_ms` elapsed. 0 checks without waiting, a negative number
 * waits forever.
 *
 * The queue need not exist yet. If retention has deleted the message at `from`, this returns
 * SPANLOG_STATUS_OK, and reading returns SPANLOG_READ_STATUS_TOO_SMALL. In a store without
 * background threads, running SPANLOG_TASK_INDEX wakes the waiting threads.
 *
 * Errors: SPANLOG_STATUS_CLOSED if the store is closed, even during the wait. In a store opened
 * read-only also the errors of spanlog_store_refresh().
 */
SPANLOG_API spanlog_status spanlog_store_wait(
    spanlog_store *store, const char *topic, uint32_t queue, uint64_t from, int64_t timeout_ms,
    spanlog_error **error);

/**
 * Waits until the readable part of the log extends past position `after`. Otherwise like
 * spanlog_store_wait().
 */
SPANLOG_API spanlog_status spanlog_store_wait_appended(
    spanlog_store *store, uint64_t after, int64_t timeout_ms, spanlog_error **error);

/**
 * Waits for new messages. Free it with spanlog_watch_free(). It may outlive the store.
 *
 * A watch is ready while there is anything newer than its last spanlog_watch_clear_event(); a new
 * watch is ready if there is any message at all. To follow a queue, repeat: clear the watch, read
 * until there are no more messages, wait. Messages that arrive between clearing and waiting are
 * not missed. A watch uses no thread of its own.
 */
struct spanlog_watch;

/**
 * Creates a watch for one queue of a topic. With `queue` -1, it covers all queues of the topic,
 * including those created later; with NULL for `topic`, the whole log.
 */
SPANLOG_API spanlog_status spanlog_store_watch(
    spanlog_store *store, const char *topic, int64_t queue, spanlog_watch **watch,
    spanlog_error **error);

/**
 * Waits until the watch is ready. Returns SPANLOG_STATUS_TIMEOUT if `timeout_ms` elapsed. 0 checks
 * without waiting, a negative number waits forever.
 *
 * Errors: SPANLOG_STATUS_CLOSED if the store is closed, even during the wait. In a store opened
 * read-only also the errors of spanlog_store_refresh().
 */
SPANLOG_API spanlog_status spanlog_watch_wait(
    const spanlog_watch *watch, int64_t timeout_ms, spanlog_error **error);

/**
 * Returns a descriptor for `poll` or `epoll`. It is readable while the watch is ready, and after
 * the store was closed.
 *
 * The watch owns the descriptor. Only poll it: do not read, write or close it.
 *
 * Errors: SPANLOG_STATUS_IO if the operating system cannot create the descriptor.
 */
SPANLOG_API spanlog_status spanlog_watch_event_fd(
    const spanlog_watch *watch, int32_t *fd, spanlog_error **error);

/** Marks everything up to now as seen. The watch is ready again when there is more. */
SPANLOG_API spanlog_status spanlog_watch_clear_event(
    const spanlog_watch *watch, spanlog_error **error);

/**
 * Frees a watch and closes its descriptor. Does nothing if it is NULL or already freed.
 *
 * Calls that wait in other threads continue, and the descriptor stays open until they return.
 */
SPANLOG_API void spanlog_watch_free(spanlog_watch *watch);

/**
 * Picks up new messages and deleted segments in a store that was opened read-only while another
 * process writes to it. Returns SPANLOG_STATUS_OK if there were any, else SPANLOG_STATUS_END.
 *
 * Functions that wait, such as spanlog_store_wait(), do this by themselves. In a store opened for
 * writing, this does nothing.
 *
 * Errors: SPANLOG_STATUS_IO, SPANLOG_STATUS_OFFLINE or SPANLOG_STATUS_CORRUPT if the store's files
 * cannot be read.
 */
SPANLOG_API spanlog_status spanlog_store_refresh(spanlog_store *store, spanlog_error **error);

/**
 * Waits until there is space again after an append failed with SPANLOG_STATUS_FULL. Returns
 * SPANLOG_STATUS_TIMEOUT if `timeout_ms` elapsed; a negative number waits forever.
 *
 * The space is not reserved, so the next append may fail again. It is found by SPANLOG_TASK_PROBE,
 * which a background thread runs at least every second.
 *
 * Errors: SPANLOG_STATUS_INVALID if the store was opened read-only; SPANLOG_STATUS_CLOSED if it is
 * closed, even during the wait.
 */
SPANLOG_API spanlog_status spanlog_store_wait_space(
    spanlog_store *store, int64_t timeout_ms, spanlog_error **error);

/**
 * Returns a descriptor that is readable whenever spanlog_store_wait_space() would not wait. Only
 * poll it, and only until you close the store.
 *
 * Errors: SPANLOG_STATUS_INVALID if the store was opened read-only; SPANLOG_STATUS_IO if the
 * operating system cannot create the descriptor.
 */
SPANLOG_API spanlog_status spanlog_store_space_fd(
    spanlog_store *store, int32_t *fd, spanlog_error **error);

/**
 * Like spanlog_store_wait_space(), for the pushes of a record queue. Without background threads,
 * spanlog_queue_run() finds the space.
 */
SPANLOG_API spanlog_status spanlog_queue_wait_space(
    spanlog_queue *queue, int64_t timeout_ms, spanlog_error **error);

/** Like spanlog_store_space_fd(), for the pushes of a record queue. */
SPANLOG_API spanlog_status spanlog_queue_space_fd(
    spanlog_queue *queue, int32_t *fd, spanlog_error **error);

/* 7. Lookups by key, id, position and time ==================================================== */

/** What a key is. */
SPANLOG_ENUM(spanlog_key_kind) {
    /** SPANLOG_KEY_KIND_KEY. */
    SPANLOG_KEY_KIND_DEFAULT = 0,
    /** One of the message's keys. */
    SPANLOG_KEY_KIND_KEY = 1,
    /** The unique id that the producer or the store assigned to the message. */
    SPANLOG_KEY_KIND_UNIQUE_ID = 2,
    /** The message's tags, compared as a whole. */
    SPANLOG_KEY_KIND_TAG = 3,
};

/** Options for spanlog_store_query(). 0 selects the default. */
typedef struct spanlog_query_options {
    /** sizeof(spanlog_query_options). */
    size_t struct_size;
    /** Earliest store time, in milliseconds since 1970. Default: no limit. */
    int64_t from_ms;
    /** Latest store time, inclusive, in milliseconds since 1970. Default: no limit. */
    int64_t to_ms;
    /** Maximum number of messages, at least 1. Default: 32. */
    uint64_t max_messages;
    /** What the key is: a spanlog_key_kind. Default: SPANLOG_KEY_KIND_KEY. */
    int32_t kind;
    /** Must be 0. */
    int32_t reserved;
} spanlog_query_options;
#define SPANLOG_QUERY_OPTIONS_INIT SPANLOG_SIZED(spanlog_query_options)

/**
 * Finds the messages of `topic` with the given key, newest first. `options` can be NULL. Returns
 * SPANLOG_STATUS_END and an empty batch, which has to be freed too, if there are none.
 *
 * The search starts at the newest message with the key, and skips index files outside the time
 * range. Where the key index is incomplete, corrupt or disabled, the log is searched instead.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: `max_messages` is SPANLOG_ZERO.
 * - SPANLOG_STATUS_CORRUPT: a record is corrupt, and `on_damage` is not "skip".
 * - SPANLOG_STATUS_OFFLINE: a part of the log is offline, and `allow_offline` is not set.
 * - SPANLOG_STATUS_FULL: batches hold all `max_maps` mappings.
 * - SPANLOG_STATUS_IO: a file cannot be read.
 */
SPANLOG_API spanlog_status spanlog_store_query(
    spanlog_store *store, const char *topic, const char *key, const spanlog_query_options *options,
    spanlog_batch **batch, spanlog_error **error);

/**
 * Finds the messages of `topic` with the given unique id, newest first. There is only one, unless
 * a producer used the id twice. Returns SPANLOG_STATUS_END and an empty batch, which has to be
 * freed too, if there is none.
 *
 * If no message has this unique id, `id` is taken for a RocketMQ message id, which consists of the
 * store's address and the position of the record.
 *
 * Errors: as spanlog_store_query().
 */
SPANLOG_API spanlog_status spanlog_store_find_by_id(
    spanlog_store *store, const char *topic, const char *id, spanlog_batch **batch,
    spanlog_error **error);

/**
 * Returns the record at `position` as a batch of one message.
 *
 * Errors:
 * - SPANLOG_STATUS_GONE: the record was deleted by retention or lost with its directory.
 * - SPANLOG_STATUS_OFFLINE: the record is in a directory that is offline.
 * - SPANLOG_STATUS_INVALID: no record starts at `position`.
 * - SPANLOG_STATUS_CORRUPT: the record is corrupt.
 * - SPANLOG_STATUS_FULL: batches hold all `max_maps` mappings.
 * - SPANLOG_STATUS_IO: the disk cannot read the record.
 */
SPANLOG_API spanlog_status spanlog_store_get(
    spanlog_store *store, uint64_t position, spanlog_batch **batch, spanlog_error **error);

/** Which message to find for a time. */
SPANLOG_ENUM(spanlog_boundary) {
    /** The first message at or after the time, or the end of the queue if all are earlier. */
    SPANLOG_BOUNDARY_LOWER = 1,
    /** The last message at or before the time, or the first message if all are later. */
    SPANLOG_BOUNDARY_UPPER = 2,
};

/**
 * Finds a message by its store time, in milliseconds since 1970, and returns its queue offset.
 *
 * If no message or several messages have exactly this time, `boundary`, a spanlog_boundary,
 * selects one. The result is correct even if the clock was set back while messages were stored. If
 * the queue has no messages, it is the next offset.
 *
 * Errors: SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_OFFLINE or SPANLOG_STATUS_IO if a message cannot
 * be read during the search; SPANLOG_STATUS_FULL if batches hold all `max_maps` mappings.
 */
SPANLOG_API spanlog_status spanlog_store_offset_at(
    spanlog_store *store, const char *topic, uint32_t queue, int64_t time_ms, int32_t boundary,
    uint64_t *offset, spanlog_error **error);

/* 8. Operation: reports, directories, background work ========================================= */

/** The positions that describe the progress of a store. */
typedef struct spanlog_watermarks {
    /** sizeof(spanlog_watermarks). */
    size_t struct_size;
    /** First position that retention has kept. */
    uint64_t start;
    /** Everything before this position is durable. */
    uint64_t flushed;
    /** Everything before this position is in the consume queues. */
    uint64_t indexed;
    /** End of the log. */
    uint64_t appended;
} spanlog_watermarks;
#define SPANLOG_WATERMARKS_INIT SPANLOG_SIZED(spanlog_watermarks)

/** Returns the current watermarks. */
SPANLOG_API spanlog_status spanlog_store_watermarks(
    spanlog_store *store, spanlog_watermarks *watermarks, spanlog_error **error);

/**
 * A report on a store or a queue, as JSON text. docs/reference/reports.md describes the fields.
 * Free it with spanlog_report_free().
 */
struct spanlog_report;

/**
 * Returns a report on a store. `name` selects it, and is that of the method in other languages:
 * - "inspect": the state of the store with its directories, segments and consume queues. This
 *   measures the disks.
 * - "disks", "segments", "queues": one of these parts.
 * - "metrics": counters, flush times, lag and disk usage. It has the errors of "cursors".
 * - "metrics_text": the same as OpenMetrics text for Prometheus, instead of JSON.
 * - "options": the values of the options in force, by name.
 * - "recovery": what opening the store found and repaired.
 * - "plan_clean": what a round of cleaning would do with each segment now, and why.
 * - "deleted_segments": the last 1000 segments that cleaning deleted.
 * - "losses": the messages that were lost with their disks, or are offline.
 * - "replication": the role of the store in its group, and the progress of its followers.
 * - "cursors": the state of all cursors, with their progress and lag in each queue.
 *
 * Errors: with "cursors", SPANLOG_STATUS_IO if the cursors or the consume queues cannot be read,
 * and SPANLOG_STATUS_FULL if batches hold all `max_maps` mappings.
 */
SPANLOG_API spanlog_status spanlog_store_report(
    spanlog_store *store, const char *name, spanlog_report **report, spanlog_error **error);

/**
 * Returns a report on a record queue. `name` selects it:
 * - "stat": statistics of the queue and its readers.
 * - "metrics_text": the same as OpenMetrics text for Prometheus, instead of JSON.
 * - "options": the values of the options in force, by name.
 * - "recovery": what opening the queue found and recovered.
 * - "verify": reads and checks all records kept. This changes nothing, but can take long.
 *   Corrupt records are not an error.
 *
 * Errors: with "verify", SPANLOG_STATUS_FULL if records in use hold all mappings, and
 * SPANLOG_STATUS_IO if a disk operation failed.
 */
SPANLOG_API spanlog_status spanlog_queue_report(
    spanlog_queue *queue, const char *name, spanlog_report **report, spanlog_error **error);

/**
 * Changes saved options of a store, durably and for all processes. `options` are strings such as
 * "retention=30d": see OPTIONS. The others stay as they are. The options change together or not at
 * all. Then the given directories get their roles and thresholds, or are added. This works on a
 * full disk. The report is an array of OptionChange.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: a value is invalid, an option is not one that is saved, or the store
 *   was opened read-only.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the change cannot be saved.
 */
SPANLOG_API spanlog_status spanlog_store_configure(
    spanlog_store *store, const char *const *options, spanlog_report **report,
    spanlog_error **error);

/** Like spanlog_store_configure(), for a record queue. It cannot get a new directory. */
SPANLOG_API spanlog_status spanlog_queue_configure(
    spanlog_queue *queue, const char *const *options, spanlog_report **report,
    spanlog_error **error);

/**
 * Returns the state of a cursor, with its progress and lag in each queue.
 *
 * Errors: as spanlog_store_report() with "cursors".
 */
SPANLOG_API spanlog_status spanlog_cursor_report(
    const spanlog_cursor *cursor, spanlog_report **report, spanlog_error **error);

typedef struct spanlog_verification spanlog_verification;

/** Returns the result of a verification so far. */
SPANLOG_API spanlog_status spanlog_verification_report(
    const spanlog_verification *verification, spanlog_report **report, spanlog_error **error);

/**
 * Returns the JSON text, or NULL for NULL or a freed report. It is valid until the report is
 * freed.
 */
SPANLOG_API const char *spanlog_report_json(const spanlog_report *report);

/** Frees a report. Does nothing if it is NULL or already freed. */
SPANLOG_API void spanlog_report_free(spanlog_report *report);

/**
 * Adds a directory to the open store, and creates it if necessary. It is available for the next
 * new segment. The path can be followed by settings, as in the option `directory`: see OPTIONS.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: it is one of the store's directories, is nested with one, or contains
 *   segments, or the store was opened read-only.
 * - SPANLOG_STATUS_FOREIGN: it belongs to another store.
 * - SPANLOG_STATUS_LOCKED: another process uses it.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: it cannot be written.
 * - SPANLOG_STATUS_OFFLINE: it was removed while its disk was frozen, and that has not ended.
 */
SPANLOG_API spanlog_status spanlog_store_add_directory(
    spanlog_store *store, const char *directory, spanlog_error **error);

/**
 * Overrides the disk usage of a directory, for quotas that its file system does not report.
 * Meanwhile the directory counts as a separate disk. Setting both numbers to 0 ends the override,
 * and so does closing the store.
 *
 * Errors: SPANLOG_STATUS_INVALID if the store has no such directory or was opened read-only.
 */
SPANLOG_API spanlog_status spanlog_store_set_usage(
    spanlog_store *store, const char *path, uint64_t used_bytes, uint64_t available_bytes,
    spanlog_error **error);

/** A step of background work, for spanlog_store_run(). */
SPANLOG_ENUM(spanlog_task) {
    /** Flushes appended records if the flush interval has elapsed or enough bytes are waiting. */
    SPANLOG_TASK_FLUSH = 1,
    /** Adds appended records to their consume queues and to the key index. */
    SPANLOG_TASK_INDEX = 2,
    /** Saves the watermarks and the queues' offsets, so that the next open has less to recover. */
    SPANLOG_TASK_CHECKPOINT = 3,
    /** Measures disk usage and compares it with the thresholds. */
    SPANLOG_TASK_PROBE = 4,
    /** Deletes segments that retention no longer keeps, one per run. */
    SPANLOG_TASK_CLEAN = 5,
    /** Preallocates the next segment and prefaults the pages ahead of the writer. */
    SPANLOG_TASK_PREPARE = 6,
    /** Appends delayed messages that are due to their topics. */
    SPANLOG_TASK_DELIVER = 7,
    /** Moves segments to other directories, a part of one per run. */
    SPANLOG_TASK_MOVE = 8,
    /** Reads a piece of the log to find damage, if one is due, and repairs the indexes. */
    SPANLOG_TASK_SCRUB = 9,
};

/**
 * Runs one step of background work. For stores opened with `background` off.
 *
 * Writes to `next_ms`, which can be NULL, when to run the step again: 0 for immediately, a time in
 * milliseconds since 1970, or INT64_MAX if there is nothing to do until the store is used again.
 *
 * Errors: SPANLOG_STATUS_INVALID if the store has background threads or was opened read-only.
 * Otherwise the error of the step, which can be run again.
 */
SPANLOG_API spanlog_status spanlog_store_run(
    spanlog_store *store, int32_t task, int64_t *next_ms, spanlog_error **error);

/**
 * Returns the number of a cursor's jobs that are ready, running, delayed and dead. The cursor need
 * not be open.
 *
 * The first call reads what the cursor has not finished, and later ones only what has changed.
 * Delayed messages and dead letters are omitted while they cannot be read. Like the other calls
 * about jobs, this moves those whose last attempt was rejected to the dead letters. With the
 * option `shared`, a read-only store asks the owner.
 *
 * Arguments:
 * - `topic`: topic of the cursor.
 * - `name`: name of the cursor.
 * - `report`: receives the result. Its JSON text is an object of type JobCounts.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the cursor does not exist.
 * - SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the journal or a consume queue
 *   cannot be read.
 */
SPANLOG_API spanlog_status spanlog_store_job_counts(
    spanlog_store *store, const char *topic, const char *name, spanlog_report **report,
    spanlog_error **error);

/**
 * Returns the first jobs of a cursor that are in a state, without delivering them.
 *
 * Ready jobs are listed by queue, those that came back first. Running and delayed ones are ordered
 * by the time at which they are due, and dead ones by the time at which they failed. With the
 * option `shared`, a read-only store asks the owner.
 *
 * Arguments:
 * - `topic`: topic of the cursor.
 * - `name`: name of the cursor.
 * - `state`: state of the jobs. A spanlog_job_state.
 * - `max_messages`: maximum number of jobs.
 * - `report`: receives the result. Its JSON text is an array of JobReport.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the cursor does not exist.
 * - Any error of spanlog_store_read() or spanlog_store_job_counts().
 */
SPANLOG_API spanlog_status spanlog_store_jobs(
    spanlog_store *store, const char *topic, const char *name, int32_t state, size_t max_messages,
    spanlog_report **report, spanlog_error **error);

/**
 * Discards the jobs of a cursor that are in a state, durably. The cursor may be open, and its
 * workers keep the jobs that they run.
 *
 * Other cursors are not affected, and the messages can still be read. A message that was appended
 * with a delay is canceled, unless another cursor waits for it too: then it stays.
 *
 * Arguments:
 * - `topic`: topic of the cursor.
 * - `name`: name of the cursor.
 * - `state`: state of the jobs. Those that are running cannot be purged. A spanlog_job_state.
 * - `count`: receives the number of discarded jobs. Can be NULL.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the cursor does not exist, the state is running, or the store was
 *   opened read-only.
 * - Any error of spanlog_store_cancel() or spanlog_store_job_counts(). Some of the jobs may have
 *   been discarded.
 */
SPANLOG_API spanlog_status spanlog_store_purge(
    spanlog_store *store, const char *topic, const char *name, int32_t state, uint64_t *count,
    spanlog_error **error);

/**
 * Sends the dead letters of a cursor back to it, oldest first and durably.
 *
 * Each is appended to the queue that it came from, and has all its attempts again. The other
 * cursors of the topic skip it. Jobs that fail again during the call wait for the next one. After
 * a crash during the call, up to 256 jobs may be both ready and dead. Corrupt letters are
 * discarded with a warning.
 *
 * Arguments:
 * - `topic`: topic of the cursor.
 * - `name`: name of the cursor.
 * - `max_messages`: maximum number of jobs. Without it, all are sent back. Can be -1 for none.
 * - `count`: receives the number of jobs that were sent back. Can be NULL.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the cursor does not exist, or the store was opened read-only.
 * - Any error of spanlog_store_append() or spanlog_store_read(). Call again to send the others.
 */
SPANLOG_API spanlog_status spanlog_store_redrive(
    spanlog_store *store, const char *topic, const char *name, int64_t max_messages,
    uint64_t *count, spanlog_error **error);

/**
 * Returns the names of the topics, sorted.
 *
 * A topic exists from its first message until it is deleted, even if all its messages have
 * expired. The system topics, in which delayed and prepared messages wait, are omitted.
 *
 * Arguments:
 * - `topics`: receives the result. Its JSON text is an array of strings.
 */
SPANLOG_API spanlog_status spanlog_store_topics(
    spanlog_store *store, spanlog_report **topics, spanlog_error **error);

/**
 * Deletes the segments that retention no longer keeps, and returns them, oldest first.
 *
 * A store also cleans by itself. This call does it now, regardless of `delete_hours`, and returns
 * when it is done. It keeps the last segment and those that a cursor holds.
 *
 * Arguments:
 * - `retention_ms`: the age at which segments expire in this call; with 0, all have expired. It is
 *   not saved. Without it, the option of the store applies. With -1, the option of the store
 *   applies.
 * - `report`: receives the result. Its JSON text is an array of DeletedSegment.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the store was opened read-only.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED: the queue offsets or the new
 *   start cannot be saved. Some of the segments may have been deleted.
 * - SPANLOG_STATUS_NOT_LEADER: the store is a follower.
 */
SPANLOG_API spanlog_status spanlog_store_clean(
    spanlog_store *store, int64_t retention_ms, spanlog_report **report, spanlog_error **error);

/**
 * Changes the role of a directory. If a flush had failed in it, it is put back into use.
 *
 * Arguments:
 * - `path`: path of one of the store's directories.
 * - `role`: how the directory is used. A cold one receives old segments, a draining one is emptied
 *   in the background, and a read-only one keeps its content. A spanlog_role.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the store has no such directory or was opened read-only, or the
 *   directory contains the end of the log and would become read-only.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the change cannot be saved.
 */
SPANLOG_API spanlog_status spanlog_store_set_role(
    spanlog_store *store, const char *path, int32_t role, spanlog_error **error);

/**
 * Removes an empty directory or an offline one from the store.
 *
 * Removing an offline directory abandons the missing segments that have no mirror or parity: their
 * messages are lost, unless they are restored. The report of losses shows them first. Segments
 * that can still be read are saved first. The store keeps running: reads report and skip the lost
 * messages, appends are accepted, and no position or queue offset is reused.
 *
 * Arguments:
 * - `path`: path of one of the store's directories.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the store was opened read-only, has no such directory or no other one,
 *   or the directory still contains segments: drain it first. If it may have the only file of an
 *   offline segment, the missing directories have to return or be removed first.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_OFFLINE: the change or a readable
 *   segment cannot be saved.
 */
SPANLOG_API spanlog_status spanlog_store_remove_directory(
    spanlog_store *store, const char *path, spanlog_error **error);

/**
 * Heals the store from a backup, durably, while it is in use: the messages that are known to be
 * corrupt or unreadable, those of offline directories, and lost ones.
 *
 * They return to their queue offsets and positions, and cursors that had to skip them deliver them
 * after all. The result lists what the backup lacks; another backup may have it. An offline
 * segment of which it has only a part needs spanlog_store_remove_and_restore(). A full store
 * deletes its oldest segments for newer ones, if `forced_clean` allows that.
 *
 * Arguments:
 * - `backup`: the root of a copy of the store or of a follower, or a directory that contains
 *   copies of the segment files. It is only read, and may be in use.
 * - `report`: receives the result. Its JSON text is an object of type Restoration.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: there is no backup, or the store was opened read-only.
 * - SPANLOG_STATUS_FOREIGN: the backup belongs to another store.
 * - SPANLOG_STATUS_OFFLINE: the end of the log may be in an offline directory.
 * - SPANLOG_STATUS_LOCKED: another restore is running.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: a file cannot be read or written. The segments
 *   restored so far remain; call again to continue.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_restore(
    spanlog_store *store, const char *backup, spanlog_report **report, spanlog_error **error);

/**
 * Removes an offline directory, and restores its messages from a backup in the same call.
 *
 * Ordered cursors wait until the restore has succeeded, or the store is reopened. So they skip
 * only the messages that the backup lacks. Those are lost, as with
 * spanlog_store_remove_directory().
 *
 * Arguments:
 * - `path`: path of one of the store's directories.
 * - `backup`: as for spanlog_store_restore().
 * - `report`: receives the result. Its JSON text is an object of type Restoration.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: there is no backup, the store was opened read-only, or the directory
 *   cannot be removed.
 * - SPANLOG_STATUS_FOREIGN: the backup belongs to another store.
 * - SPANLOG_STATUS_LOCKED: another restore is running.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_OFFLINE: a file cannot be read or
 *   written. If the directory is gone by then, spanlog_store_restore() continues.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_remove_and_restore(
    spanlog_store *store, const char *path, const char *backup, spanlog_report **report,
    spanlog_error **error);

/**
 * Makes a backup of the store, or adds what is new to an earlier one.
 *
 * A backup is a store with the same bytes at the same positions, and with the cursors and the
 * state of the same moment. It has only durable messages, and keeps those that expire here. Each
 * record is verified as it is copied. The store can be in use meanwhile, and can be open
 * read-only. After an interruption, call again to continue.
 *
 * Arguments:
 * - `path`: a new or empty directory, or a backup of this store that no program has changed.
 * - `report`: receives the result. Its JSON text is an object of type BackupReport.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: `path` has another store, or a backup that this store does not
 *   continue.
 * - SPANLOG_STATUS_LOCKED: the backup is open for writing.
 * - SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_OFFLINE: some records cannot be read. The backup has
 *   all others, unless the end of the log is offline and the call could not begin.
 * - SPANLOG_STATUS_GONE: retention is faster than the copy, or has overtaken a read-only store
 *   that cannot read the offset table. Call again.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: a file cannot be read or written.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_backup(
    spanlog_store *store, const char *path, spanlog_report **report, spanlog_error **error);

/**
 * Moves all segments out of a directory, and returns when it is empty and can be removed.
 *
 * The directory gets the role `draining`, which is saved: the store continues if the call is
 * interrupted, and after a restart. Appends and reads go on meanwhile, in all processes. The
 * option `move_rate` limits the speed, and spanlog_store_moves() reports the progress.
 *
 * Arguments:
 * - `path`: path of one of the store's directories.
 *
 * Errors:
 * - SPANLOG_STATUS_FULL: the other directories have too little room below `force`. If that is the
 *   case at the start, nothing is changed.
 * - SPANLOG_STATUS_OFFLINE, SPANLOG_STATUS_IO, SPANLOG_STATUS_CORRUPT: a segment cannot be read,
 *   no directory can take it, or the directory may have the only file of an offline one. All other
 *   segments were moved.
 * - SPANLOG_STATUS_INVALID: the store has no such directory or was opened read-only, or the role
 *   of the directory was changed meanwhile.
 * - SPANLOG_STATUS_UNREPLICATED: a segment has records that followers have not acknowledged.
 * - SPANLOG_STATUS_POISONED: a flush failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_drain(
    spanlog_store *store, const char *path, spanlog_error **error);

/**
 * Returns the moves that would even out the usage of the disks, ordered by position. Moves
 * nothing.
 *
 * Segments stay among the read-write directories, or among the cold ones.
 *
 * Arguments:
 * - `report`: receives the result. Its JSON text is an array of Move.
 */
SPANLOG_API spanlog_status spanlog_store_plan_rebalance(
    spanlog_store *store, spanlog_report **report, spanlog_error **error);

/**
 * Evens out the usage of the disks with the moves of spanlog_store_plan_rebalance(), and returns
 * when they are done. Call it after adding a directory. With redundancy, a rebuild comes first,
 * and the moves are planned after it.
 *
 * Appends and reads go on meanwhile. If the store is closed before the end, call it again.
 *
 * Errors:
 * - SPANLOG_STATUS_OFFLINE, SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_CORRUPT: a
 *   segment cannot be read, or a directory cannot take it. The other moves were done.
 * - SPANLOG_STATUS_INVALID: the store was opened read-only.
 * - SPANLOG_STATUS_POISONED: a flush failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_rebalance(
    spanlog_store *store, spanlog_error **error);

/**
 * Returns the progress of the moves of segments. A store opened read-only reports none, unless it
 * has the option `shared` and an owner to ask.
 *
 * Arguments:
 * - `report`: receives the result. Its JSON text is an object of type MoveReport.
 */
SPANLOG_API spanlog_status spanlog_store_moves(
    spanlog_store *store, spanlog_report **report, spanlog_error **error);

/**
 * Reads the whole log from its disks now, all in parallel and at full speed, and waits for that.
 * Damaged records are then listed with their disks, and corrupt index entries are repaired.
 * Appends and reads continue meanwhile.
 *
 * Damage is no error: the report shows it, and what could not be checked. The store makes such a
 * pass by itself, slowly, once in each `scrub_interval`.
 *
 * Arguments:
 * - `report`: receives the result. Its JSON text is an object of type ScrubReport.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the store was opened read-only.
 * - SPANLOG_STATUS_POISONED: a flush failed.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_scrub(
    spanlog_store *store, spanlog_report **report, spanlog_error **error);

/**
 * Returns the progress of scrubbing, and the age of the last pass. A store opened read-only
 * reports what was last saved, unless it has the option `shared` and an owner to ask.
 *
 * Arguments:
 * - `report`: receives the result. Its JSON text is an object of type ScrubReport.
 */
SPANLOG_API spanlog_status spanlog_store_scrub_progress(
    spanlog_store *store, spanlog_report **report, spanlog_error **error);

/**
 * Replaces both limits of a topic, durably. The topic need not exist, and keeps them if it is
 * deleted. Without limits, this removes them.
 *
 * Messages that are older than the retention expire in the next round of cleaning, and are no
 * longer returned. The first unfinished job of a queue keeps itself and all later messages.
 * **Their space returns only with whole segments**: when the oldest one has no other messages, or
 * the retention of the store deletes it.
 *
 * An append that would exceed the quota fails with `Full`, and its error has the topic. Each
 * message counts with the length of its record, also while it is delayed or prepared, until it is
 * deleted, or is both finished and older than the retention of the topic or the store. So do the
 * dead letters that its cursors hold. An append that is larger than the whole quota fails with
 * `TooLarge`.
 *
 * Arguments:
 * - `topic`: the topic.
 * - `retention_ms`: the age at which its messages expire; with 0, as soon as they are finished.
 *   The retention of the store applies too. With -1, the option of the store applies.
 * - `quota`: maximum length of its messages, in bytes. 0 means no limit.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the topic is invalid or a system topic, a topic of dead letters would
 *   get a quota, or the store was opened read-only.
 * - SPANLOG_STATUS_NOT_LEADER: the store is a follower.
 * - SPANLOG_STATUS_OFFLINE: the end of the log may be in an offline directory.
 * - SPANLOG_STATUS_CORRUPT: the journal is corrupt.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_UNREPLICATED: the change cannot be
 *   saved. It may be in force; call again.
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_set_topic_limits(
    spanlog_store *store, const char *topic, int64_t retention_ms, uint64_t quota,
    spanlog_error **error);

/**
 * Returns the space and the limits of the topics that have messages or limits, largest first.
 *
 * In a store with thousands of queues, the largest topics are searched only among those with the
 * most messages. With the option `shared`, a read-only store asks the owner.
 *
 * Arguments:
 * - `topic`: the only topic to report. Without it, all topics are considered. Can be NULL.
 * - `max_topics`: maximum number of topics.
 * - `report`: receives the result. Its JSON text is an array of TopicReport.
 *
 * Errors:
 * - SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the journal or a consume queue
 *   cannot be read.
 */
SPANLOG_API spanlog_status spanlog_store_topic_usage(
    spanlog_store *store, const char *topic, size_t max_topics, spanlog_report **report,
    spanlog_error **error);

/* 9. State, deleting, names of topics, log messages =========================================== */

/** A key of the state with its value. */
typedef struct spanlog_state_entry {
    /** sizeof(spanlog_state_entry). */
    size_t struct_size;
    /** The key: 1 to 1024 bytes. */
    const char *key;
    /** The value: at most 8 MiB. */
    spanlog_bytes value;
    /** Not 0 if the key has no value: it is to be removed, or is expected not to exist. */
    int32_t is_absent;
    /** Must be 0. */
    int32_t reserved;
} spanlog_state_entry;
#define SPANLOG_STATE_ENTRY_INIT SPANLOG_SIZED(spanlog_state_entry)

/**
 * Makes all `changes` of the state atomically if all `expected` entries match, and writes to
 * `applied` whether they did. `applied` can be NULL if nothing is expected.
 *
 * The state is a table for metadata, such as subscriptions, which retention never deletes. Changes
 * have the durability of appends and are ordered with them. Unless `durable` is 0, they survive a
 * power failure when this returns. Unless `ttl_ms` is 0, the new values expire after that time.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: a key does not have 1 to 1024 bytes, or the store was opened
 *   read-only.
 * - SPANLOG_STATUS_TOO_LARGE: a value exceeds 8 MiB, the update 32 MiB, or the state 256 MiB.
 * - Any error of spanlog_store_append() or spanlog_store_state().
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_update_state(
    spanlog_store *store, const spanlog_state_entry *changes, size_t change_count,
    const spanlog_state_entry *expected, size_t expected_count, uint64_t ttl_ms, int32_t durable,
    bool *applied, spanlog_error **error);

/**
 * Sets a value of the state, or removes it if `value` is NULL.
 *
 * Errors:
 * - Any error of spanlog_store_update_state().
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_set_state(
    spanlog_store *store, const char *key, const spanlog_bytes *value, spanlog_error **error);

/**
 * Copies a value of the state to `buffer`, which has `capacity` bytes, and writes its length to
 * `len`. Returns SPANLOG_STATUS_END if the key does not exist or has expired.
 *
 * Errors:
 * - SPANLOG_STATUS_TOO_LARGE: the buffer is too short. `len` is written nevertheless.
 * - SPANLOG_STATUS_CORRUPT, SPANLOG_STATUS_IO: the file of the state cannot be read.
 */
SPANLOG_API spanlog_status spanlog_store_state(
    spanlog_store *store, const char *key, void *buffer, size_t capacity, size_t *len,
    spanlog_error **error);

/**
 * Lists entries of the state whose keys start with `prefix`, ordered by the bytes of their keys.
 *
 * Writes up to `max_entries` to `entries`, and their number to `count`. They point into `buffer`,
 * which has `capacity` bytes: entries that do not fit are left for the next call. Pass NULL as
 * `after` at first, and then the last key, until the call returns SPANLOG_STATUS_END. That key can
 * still be in `buffer`. Only the first element of `entries` has to be initialized.
 *
 * Errors:
 * - SPANLOG_STATUS_TOO_LARGE: the buffer is too short for the first entry.
 * - Any error of spanlog_store_state().
 */
SPANLOG_API spanlog_status spanlog_store_scan_state(
    spanlog_store *store, const char *prefix, const char *after, spanlog_state_entry *entries,
    size_t max_entries, void *buffer, size_t capacity, size_t *count, spanlog_error **error);

/** A topic, or the name that it stands for. */
typedef struct spanlog_name {
    /** The text, which ends with NUL. */
    char text[256];
} spanlog_name;

/**
 * Converts any name to a topic: "a/b.c" becomes "a%2Fb%2Ec". Different names give different
 * topics.
 *
 * Errors: SPANLOG_STATUS_INVALID if the name is empty, or the topic would exceed 255 bytes.
 */
SPANLOG_API spanlog_status spanlog_escape_topic(
    const char *name, spanlog_name *topic, spanlog_error **error);

/**
 * Returns the name that spanlog_escape_topic() converts to `topic`.
 *
 * Errors: SPANLOG_STATUS_INVALID if there is no such name.
 */
SPANLOG_API spanlog_status spanlog_unescape_topic(
    const char *topic, spanlog_name *name, spanlog_error **error);

/** The severity of a log message. */
SPANLOG_ENUM(spanlog_log_level) {
    /** Something failed and needs attention. */
    SPANLOG_LOG_LEVEL_ERROR = 1,
    /** Something failed or was repaired, and the library continues. */
    SPANLOG_LOG_LEVEL_WARN = 2,
    /** A normal event, such as the deletion of a segment. */
    SPANLOG_LOG_LEVEL_INFO = 3,
    /** Details for debugging. */
    SPANLOG_LOG_LEVEL_DEBUG = 4,
};

/**
 * Sets the function that receives the log messages of all stores and queues of the process, from
 * SPANLOG_LOG_LEVEL_ERROR up to `level`. NULL turns logging off, which is the default.
 *
 * The function is called in any thread, concurrently, and with locks of the library held. It must
 * return quickly, and must not call the library or throw. A child process inherits it.
 *
 * A replaced function may still be running when this returns. Keep its `context` valid until the
 * stores and queues that were open then are closed. Each call allocates 24 bytes permanently.
 */
SPANLOG_API void spanlog_set_logger(int32_t level, spanlog_logger logger, void *context);

/**
 * Deletes the segments that end at or before a position, durably and whatever their age.
 *
 * Like retention, this keeps the last segment, segments in read-only directories and those that a
 * cursor holds, and all segments after them. The request is not remembered: call again once they
 * are released. Messages between the new start and `before` can still be read.
 *
 * Each call moves up to half a segment of parked messages to the end of the log. The remaining
 * ones keep their segments.
 *
 * Arguments:
 * - `before`: a position in the log, such as that of a receipt.
 * - `start`: receives the new start of the log. Can be NULL.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: `before` is past the end of the log, or the store was opened
 *   read-only.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED: the queue offsets or the new
 *   start cannot be saved. Some of the segments may have been deleted.
 * - SPANLOG_STATUS_NOT_LEADER: the store is a follower.
 */
SPANLOG_API spanlog_status spanlog_store_trim(
    spanlog_store *store, uint64_t before, uint64_t *start, spanlog_error **error);

/**
 * Deletes the messages and the cursors of a topic, durably. Does nothing if there are none.
 *
 * Reads and lookups treat the messages like expired ones, and reports no longer list the queues. A
 * later append recreates its queue, which continues with the next offset. Stores opened read-only
 * see the change after their next spanlog_store_refresh().
 *
 * This frees no space and erases nothing. The records stay in the log until their segments are
 * deleted, and spanlog_store_get() and RocketMQ can still read them. Then the queues lose their
 * files. Once there are more than 1,024 such queues, or one for each 64 KiB of a capacity, this
 * call forgets them, and their names begin at offset 0 again.
 *
 * Arguments:
 * - `topic`: the topic.
 * - `force`: whether to delete a topic that is in use. Its delayed messages are canceled. Open
 *   cursors continue without jobs, and are deleted when they are closed, unless the topic has new
 *   messages by then. 0 means false.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: the topic is invalid or a system topic of RocketMQ, or the store was
 *   opened read-only.
 * - SPANLOG_STATUS_LOCKED: a cursor of the topic is open, and `force` is not set.
 * - SPANLOG_STATUS_OFFLINE: the end of the log may be in an offline directory.
 * - SPANLOG_STATUS_CORRUPT: the journal is corrupt.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED: the change cannot be saved.
 *   Either all messages are deleted or none; call again to finish.
 */
SPANLOG_API spanlog_status spanlog_store_delete_topic(
    spanlog_store *store, const char *topic, int32_t force, spanlog_error **error);

/* 10. Replication ============================================================================= */

/**
 * Makes this store the leader. Does nothing if it is the leader already.
 *
 * In a `group`, this is a planned switchover: the leader completes its appends and hands over, and
 * the call returns when this store leads. Outside a group, nothing can stop the old leader, so
 * `force` is required.
 *
 * A store opened with `read_only` and `shared` asks the owner, and never becomes it.
 *
 * Arguments:
 * - `force`: whether to lead without the consent of other nodes. Acknowledged messages that this
 *   store lacks are then lost, and nodes that have them report `diverged`. 0 means false.
 *
 * Errors:
 * - SPANLOG_STATUS_OFFLINE: the group has not made the store its leader within
 *   `replication_timeout`, for example because it is not in sync; or the end of its log is
 *   offline.
 * - SPANLOG_STATUS_INVALID: `force` is required, or the store is read-only and has no owner.
 * - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL, SPANLOG_STATUS_POISONED: a write failed, as in
 *   spanlog_store_append().
 */
SPANLOG_API SPANLOG_MUST_USE spanlog_status spanlog_store_promote(
    spanlog_store *store, int32_t force, spanlog_error **error);

/* 11. Verification ============================================================================ */

/**
 * Reads and compares all files of a store: record checksums and positions, the sequence of
 * segments across directories, index entries and records against each other, watermarks, offset
 * table, RocketMQ's checkpoint and cursors. It changes nothing and takes no lock. Free it with
 * spanlog_verification_free().
 *
 * In a store that is open, here or in another process, it checks the part that existed when the
 * verification began. Changes in progress are not reported as damage.
 */
struct spanlog_verification;

/**
 * Creates a verification of the store at `root`. `options` can be NULL; they name the directories
 * if the store does not remember them. With `allow_offline`, missing directories are not damage.
 *
 * Errors:
 * - SPANLOG_STATUS_INVALID: there is no store at `root`.
 * - SPANLOG_STATUS_FOREIGN: a directory belongs to another store.
 * - SPANLOG_STATUS_VERSION: a later release wrote the store.
 * - SPANLOG_STATUS_CORRUPT: the registry is corrupt, and the options do not name the directories.
 * - SPANLOG_STATUS_IO: the store cannot be read.
 */
SPANLOG_API spanlog_status spanlog_verification_open(
    const char *root, const char *const *options, spanlog_verification **verification,
    spanlog_error **error);

/**
 * Creates a verification of an open store, up to what is readable now.
 *
 * Errors: as spanlog_verification_open().
 */
SPANLOG_API spanlog_status spanlog_store_verify(
    spanlog_store *store, spanlog_verification **verification, spanlog_error **error);

/** The progress of a verification. */
typedef struct spanlog_progress {
    /** sizeof(spanlog_progress). */
    size_t struct_size;
    /** The amount of work done: bytes of the log, queues and other files. */
    uint64_t done;
    /** The total amount, as far as it is known. */
    uint64_t total;
} spanlog_progress;
#define SPANLOG_PROGRESS_INIT SPANLOG_SIZED(spanlog_progress)

/**
 * Does the next part of the work and writes the progress to `progress`, which can be NULL. Returns
 * SPANLOG_STATUS_END once everything is done. Damage is not an error: see
 * spanlog_verification_report().
 *
 * Errors: SPANLOG_STATUS_LOCKED if damage was found, but the store was opened in the meantime: the
 * findings are unreliable then. Other errors mean that a directory cannot be read or that the
 * process lacks resources. Start a new verification after any error.
 */
SPANLOG_API spanlog_status spanlog_verification_step(
    const spanlog_verification *verification, spanlog_progress *progress, spanlog_error **error);

/** Frees a verification. Does nothing if it is NULL or already freed. */
SPANLOG_API void spanlog_verification_free(spanlog_verification *verification);

#ifdef __cplusplus
}
#endif

#endif
