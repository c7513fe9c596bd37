"""Appends messages to a store, reads them, and finds them by tag and key.

python quickstart.py DIR
"""

import sys

import spanlog


def main(root: str) -> None:
    with spanlog.Store(root) as store:
        for number, item in enumerate(["teapot", "cup", "saucer"]):
            store.append("orders", item.encode(), tags="kitchen", keys=[f"order-{number}"])
        store.append_many("orders", [b"table", b"chair"], tags="furniture")

        for message in store.messages("orders"):
            print(message.queue_offset, message.tags, message.body.decode())

        (found,) = store.query("orders", "order-1")
        furniture = [message.body for message in store.messages("orders", tags="furniture")]
        print("order-1 is", found.body.decode(), "and furniture is", furniture)


if __name__ == "__main__":
    main(sys.argv[1])
