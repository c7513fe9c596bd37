"""Input for a type checker, never run. It must accept each line, and reject those with `ignore`."""

from datetime import UTC, datetime, timedelta

import spanlog


def use() -> None:
    directories: list[str | spanlog.Directory] = [
        "/mnt/a",
        spanlog.Directory("/mnt/b", role="draining"),
    ]
    with spanlog.Store("store", directories=directories, durability="group") as store:
        receipt: spanlog.Receipt = store.append("orders", bytearray(b"x"), keys=("a", "b"))
        store.append_many("orders", (spanlog.NewMessage(b"x", tags="t"), memoryview(b"y")))
        for message in store.read("orders", 0, receipt.queue_offset):
            text: str | None = message.tags
            view: memoryview = memoryview(message)
            print(text, view.nbytes)
        with store.cursor("jobs", "workers", max_attempts=3, tags="a") as jobs:
            position: int = jobs.put(b"x", tags="a").position
            job: spanlog.Message | None = jobs.get(timeout=1)
            if job is not None and position < jobs.qsize():
                jobs.nack(job, delay=60)
            jobs.put({"to": "ann"}, deliver_at=datetime.now(UTC), ttl=timedelta(hours=1))
            jobs.put(b"x", delay=datetime.now(UTC))  # type: ignore[arg-type]
            spanlog.Worker(jobs, lambda job: job.json()["to"], concurrency=2).run(until_idle=True)
            spanlog.aio.Worker(jobs, print)  # type: ignore[arg-type]
        bounds = store.bounds("orders")
        if bounds is not None:
            print(bounds.max - bounds.min)
        spanlog.Store("store", placement="random")  # type: ignore[arg-type]
        store.append("orders", 5)  # type: ignore[arg-type]
        store.run("sweep")  # type: ignore[arg-type]
