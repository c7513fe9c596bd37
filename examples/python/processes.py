"""Several processes take jobs from one store. One of them crashes, and no job is lost."""

import multiprocessing
import os
import tempfile

import spanlog


def open_store(root: str) -> spanlog.Store:
    return spanlog.Store(root, shared=True)


def work(root: str) -> None:
    # Each process opens the store itself.
    with open_store(root) as store:
        jobs = store.cursor("numbers", "workers", visibility=600)
        while jobs.qsize() > 0:
            if job := jobs.get(timeout=0.1):
                if job.body == b"13" and job.attempt == 1:
                    os._exit(1)  # Another worker gets this job.
                store.append("squares", str(int(job.body) ** 2).encode())
                jobs.ack(job)


def main(root: str) -> None:
    with open_store(root) as store:
        store.append_many("numbers", [str(number).encode() for number in range(100)])
        workers = [multiprocessing.Process(target=work, args=(root,)) for _ in range(4)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
        crashed = sum(worker.exitcode != 0 for worker in workers)
        done = sum(1 for _ in store.messages("squares"))
        print(f"{done} jobs done, {crashed} worker crashed")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(folder)
