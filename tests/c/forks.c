/* A process forks while its threads use handles. Some of the locks that the child inherits are
 * held, so it must not wait for them. It also must not change the parent's store. */
#include "check.h"

#include <pthread.h>
#include <stdatomic.h>
#include <sys/wait.h>
#include <unistd.h>

static spanlog_store *store;
static spanlog_watch *shared_watch;
static spanlog_batch *shared_batch;
static spanlog_verification *shared_verification;
static atomic_int stop;

static spanlog_status append(spanlog_store *to) {
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders";
    message.body = "tea";
    message.body_len = 3;
    return spanlog_store_append(to, &message, NULL, NULL);
}

/* Uses the handle all the time, so that its lock is always held during a fork. */
static void *wait_forever(void *nothing) {
    CHECK(spanlog_store_wait(store, "never", 0, 0, -1, NULL) == SPANLOG_STATUS_CLOSED);
    return nothing;
}

static void *append_and_read(void *nothing) {
    while (!stop) {
        spanlog_batch *batch = NULL;
        size_t count = 0;
        CHECK(append(store) == SPANLOG_STATUS_OK);
        CHECK(spanlog_store_read(store, "orders", 0, 0, NULL, &batch, NULL) >= 0);
        CHECK(spanlog_batch_messages(shared_batch, &count) != NULL && count == 1);
        spanlog_batch_free(batch);
    }
    return nothing;
}

static void *create_and_free(void *nothing) {
    while (!stop) {
        spanlog_watch *watch = NULL;
        spanlog_error *error = NULL;
        CHECK(spanlog_store_watch(store, NULL, 0, &watch, NULL) == SPANLOG_STATUS_OK);
        CHECK(spanlog_watch_clear_event(shared_watch, NULL) == SPANLOG_STATUS_OK);
        spanlog_watch_free(watch);
        CHECK(spanlog_watch_clear_event(watch, &error) == SPANLOG_STATUS_CLOSED);
        spanlog_error_free(error);
        CHECK_OK(spanlog_verification_step(shared_verification, NULL, &error), error);
    }
    return nothing;
}

static int is_closed(spanlog_status status) { return status == SPANLOG_STATUS_CLOSED; }

/* Frees the inherited handles, then uses a new store. Returns 0 if everything worked. */
static int child(const char *root) {
    int is_correct = is_closed(spanlog_store_flush(store, NULL)) &&
                  is_closed(spanlog_watch_clear_event(shared_watch, NULL)) &&
                  is_closed(spanlog_verification_step(shared_verification, NULL, NULL)) &&
                  spanlog_store_close(store, NULL) == SPANLOG_STATUS_OK &&
                  is_closed(spanlog_store_close(store, NULL));
    spanlog_watch_free(shared_watch);
    spanlog_verification_free(shared_verification);
    spanlog_batch_free(shared_batch);
    if (!is_correct) return 3;
    spanlog_store *second = NULL;
    spanlog_batch *batch = NULL;
    if (spanlog_store_open(root, NULL, &second, NULL) < 0) return 4;
    if (append(second) < 0) return 5;
    spanlog_status status = spanlog_store_read(second, "orders", 0, 0, NULL, &batch, NULL);
    if (status != SPANLOG_STATUS_OK) return 6;
    spanlog_batch_free(batch);
    return spanlog_store_close(second, NULL) == SPANLOG_STATUS_OK ? 0 : 7;
}

static void fork_once(const char *root) {
    pid_t forked = fork();
    CHECK(forked >= 0);
    if (forked == 0) {
        alarm(HANG_TIMEOUT_S); /* Kills a child that hangs. */
        int failure = child(root);
        /* The inherited objects were not freed: run another program, or valgrind reports leaks. */
        if (failure == 0) execl("/bin/true", "true", (char *)NULL);
        _exit(failure == 0 ? 2 : failure);
    }
    int status = -1;
    CHECK(waitpid(forked, &status, 0) == forked);
    if (status != 0) FAIL("the child ended with %x", status);
}

int main(int argc, char **argv) {
    void *(*const functions[])(void *) = {wait_forever, append_and_read, append_and_read,
                                      create_and_free, create_and_free};
    enum { WORKERS = sizeof(functions) / sizeof(*functions) };
    pthread_t workers[WORKERS];
    char root[4200];
    if (argc != 2) FAIL("usage: %s FOLDER", argv[0]);
    snprintf(root, sizeof(root), "%s/parent", argv[1]);
    CHECK(spanlog_store_open(root, NULL, &store, NULL) == SPANLOG_STATUS_OK);
    CHECK(append(store) == SPANLOG_STATUS_OK);
    CHECK(spanlog_store_read(store, "orders", 0, 0, NULL, &shared_batch, NULL) == 0);
    CHECK(spanlog_store_watch(store, NULL, 0, &shared_watch, NULL) == SPANLOG_STATUS_OK);
    CHECK(spanlog_store_verify(store, &shared_verification, NULL) == SPANLOG_STATUS_OK);
    for (int at = 0; at < WORKERS; at++) {
        CHECK(pthread_create(&workers[at], NULL, functions[at], NULL) == 0);
    }
    snprintf(root, sizeof(root), "%s/child", argv[1]);
    for (int round = rounds(8); round > 0; round--) fork_once(root);
    stop = 1;
    for (int at = 1; at < WORKERS; at++) CHECK(pthread_join(workers[at], NULL) == 0);
    spanlog_batch_free(shared_batch);
    spanlog_watch_free(shared_watch);
    spanlog_verification_free(shared_verification);
    CHECK(spanlog_store_close(store, NULL) == SPANLOG_STATUS_OK);
    CHECK(pthread_join(workers[0], NULL) == 0);
    return done();
}
