"""A job queue: several threads take jobs and retry those that fail.

    python jobs.py DIR

Jobs and acknowledgements survive a crash. A job that was being processed is delivered again.
"""

import sys
import threading
import time

import spanlog


def work(jobs: spanlog.Cursor, squares: list[int]) -> None:
    for job in jobs:  # waits for the next job, until `jobs` is closed
        try:
            squares.append(int(job.body) ** 2)
        except ValueError:
            jobs.nack(job, delay=0.1)  # try again later
        else:
            jobs.ack(job)


def main(root: str) -> None:
    squares: list[int] = []
    with spanlog.open(root) as store:
        with store.cursor("workers", "jobs", max_attempts=3) as jobs:
            for _ in range(4):
                threading.Thread(target=work, args=(jobs, squares)).start()
            for job in (b"1", b"2", b"three", b"4"):
                jobs.put(job)
            while jobs.qsize():
                time.sleep(0.01)
        print("squares:", sorted(squares))
        for failed in store.messages("%DLQ%workers"):
            print("failed three times:", failed.body.decode())


if __name__ == "__main__":
    main(sys.argv[1])
