"""Spreads one log over two disks with different thresholds, and shows what happens as they fill up.

    python many_disks.py DIR

The disks are directories in DIR. `set_usage` simulates how full they are. With background=False the
example runs the cleaning task itself, so that the output does not depend on timing.
"""

import sys

import spanlog
from spanlog import Directory, Thresholds

KIB = 1024


def main(root: str) -> None:
    directories = [
        Directory(f"{root}/small", thresholds=Thresholds(clean=0.5, force=0.6, refuse=0.7)),
        Directory(f"{root}/large"),
    ]
    with spanlog.Store(
        f"{root}/store", directories=directories, segment_size=64 * KIB, background=False
    ) as store:

        def fill(count: int) -> None:
            for number in range(count):
                store.append("logs", bytes(20 * KIB), queue=number % 2)

        def show(title: str) -> None:
            print(title)
            for disk in store.disks():
                name = disk.path.rsplit("/", 1)[1]
                print(f"  {name}: {disk.segments} segments, pressure {disk.pressure}")

        def set_used(name: str, percent: int) -> None:
            store.set_usage(f"{root}/{name}", used_bytes=percent, available_bytes=100 - percent)

        set_used("small", 40)
        set_used("large", 40)
        fill(12)
        show("new segments alternate between the disks:")
        set_used("small", 65)
        fill(12)
        show("small is above its force threshold and receives no new segments:")
        set_used("large", 89)
        plan = store.plan_clean()
        count = f"{plan.delete_count} of {len(plan.decisions)} segments"
        print(f"both disks are above force: cleaning would delete {count}")
        print(f"  the first is {plan.decisions[0].text.split(',')[0]}")
        store.run("clean")
        print("the log starts at", store.watermarks().start)


if __name__ == "__main__":
    main(sys.argv[1])
