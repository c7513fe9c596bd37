"""A job queue: several threads take jobs and retry those that fail.

    python jobs.py DIR

Jobs and acknowledgements survive a crash. A job that was being processed is delivered again.
"""

import sys

import spanlog

squares: list[int] = []


def square(job: spanlog.Message) -> None:
    squares.append(int(job.text()) ** 2)


with spanlog.Store(sys.argv[1]) as store:
    jobs = store.cursor("jobs", "workers", max_attempts=3)
    for number in ("1", "2", "three", "4"):
        jobs.put(number)
    # Without `until_idle`, it waits for more jobs until SIGINT or SIGTERM.
    spanlog.Worker(jobs, square, concurrency=4, backoff=0).run(until_idle=True)
    print("squares:", sorted(squares))
    for failed in store.messages("%DLQ%workers"):
        print("failed three times:", failed.text())
