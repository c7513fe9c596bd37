/* The threads of the library never receive the signals of the host. */
#include <dirent.h>
#include <sched.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>

#include "check.h"

static uint64_t bit(int number) {
    return (uint64_t)1 << (number - 1);
}

/* Reads the signals that a thread blocks. Returns 0 if it has ended. */
static int read_mask(int thread, uint64_t *mask) {
    char line[256];
    unsigned long long blocked = 0;
    int threads = 0;
    snprintf(line, sizeof(line), "/proc/self/task/%d/status", thread);
    FILE *status = fopen(line, "r");
    if (status == NULL) return 0;
    while (fgets(line, sizeof(line), status) != NULL) {
        sscanf(line, "Threads: %d", &threads);
        sscanf(line, "SigBlk: %llx", &blocked);
    }
    fclose(status);
    *mask = blocked;
    /* Linux shows zeros for a thread that is ending. */
    return threads > 0;
}

/* Checks the mask of a thread of the library. Returns 0 if it has ended. */
static int check_thread(int thread) {
    const uint64_t faults = bit(SIGBUS) | bit(SIGFPE) | bit(SIGILL) | bit(SIGSEGV);
    const uint64_t others = bit(SIGALRM) | bit(SIGCHLD) | bit(SIGHUP) | bit(SIGINT) | bit(SIGPIPE) |
                            bit(SIGRTMIN) | bit(SIGTERM) | bit(SIGUSR1) | bit(SIGXFSZ);
    const time_t end = time(NULL) + HANG_TIMEOUT_S;
    uint64_t mask = 0;
    /* The C library briefly blocks all signals while a thread starts or ends. */
    while (read_mask(thread, &mask)) {
        CHECK((mask & others) == others && time(NULL) < end);
        if ((mask & faults) == 0) return 1;
        sched_yield();
    }
    return 0;
}

/* Returns the number of threads that were checked. */
static int check_threads(void) {
    int count = 0;
    DIR *tasks = opendir("/proc/self/task");
    CHECK(tasks != NULL);
    for (struct dirent *task; (task = readdir(tasks)) != NULL;) {
        int thread = atoi(task->d_name);
        if (thread != 0 && thread != getpid()) count += check_thread(thread);
    }
    closedir(tasks);
    return count;
}

int main(int argc, char **argv) {
    if (argc != 2) FAIL("usage: %s FOLDER", argv[0]);
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGUSR2);
    CHECK(pthread_sigmask(SIG_SETMASK, &set, NULL) == 0);

    const char *options[] = {"segment_size=1MiB", "peer_listen=0", "peer_allow_plain=127.0.0.1",
                             NULL};
    char root[4200];
    spanlog_store *store = NULL;
    spanlog_queue *queue = NULL;
    spanlog_error *error = NULL;
    spanlog_message message = SPANLOG_MESSAGE_INIT;
    message.topic = "orders";
    snprintf(root, sizeof(root), "%s/store", argv[1]);
    CHECK_OK(spanlog_store_open(root, options, &store, &error), error);
    CHECK_OK(spanlog_store_append_durable(store, &message, NULL, &error), error);
    snprintf(root, sizeof(root), "%s/queue", argv[1]);
    CHECK_OK(spanlog_queue_open(root, NULL, &queue, &error), error);
    /* At least the two timers and the listener. */
    CHECK(check_threads() >= 3);
    uint64_t mask = 0;
    CHECK(read_mask(getpid(), &mask) && mask == bit(SIGUSR2));

    /* Blocked only now, so the threads have not inherited it. In them, it would end the process. */
    int received = 0;
    sigaddset(&set, SIGTERM);
    CHECK(pthread_sigmask(SIG_SETMASK, &set, NULL) == 0 && kill(getpid(), SIGTERM) == 0);
    CHECK(sigwait(&set, &received) == 0 && received == SIGTERM);

    CHECK_OK(spanlog_queue_close(queue, &error), error);
    CHECK_OK(spanlog_store_close(store, &error), error);
    return done();
}
