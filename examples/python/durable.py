"""Appends messages that survive a power failure.

python durable.py DIR
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import spanlog


def main(root: str) -> None:
    # Only the important message waits until it is flushed to disk.
    with spanlog.Store(f"{root}/mixed", segment_size=1 << 20) as store:
        store.append("metrics", b"temperature 21")
        receipt = store.append("payments", b"42 from ann to bob", durable=True)
        print("payment durable:", store.watermarks().flushed >= receipt.end)

    # All messages are important: appends in different threads share one flush.
    with spanlog.Store(f"{root}/group", segment_size=1 << 20, durability="group") as store:

        def pay(number: int) -> int:
            return store.append("payments", b"%d cents" % number, queue=number % 4).end

        with ThreadPoolExecutor(8) as pool:
            ends = list(pool.map(pay, range(200)))
        print("all durable:", store.watermarks().flushed >= max(ends))
        try:
            store.append_many("payments", [b"x" * 400_000] * 3, durable=True)
        except spanlog.TooLargeError as error:
            print("rejected batch:", error.kind, "limit", error.limit)

    with spanlog.Store(f"{root}/group") as store:
        kept = sum(1 for queue in range(4) for _ in store.messages("payments", queue))
        print("payments kept:", kept)


if __name__ == "__main__":
    main(sys.argv[1])
