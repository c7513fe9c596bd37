"""Passes 100 records through a queue that has space for 16, with asyncio and without a thread.

python backpressure.py DIR
"""

import asyncio
import sys

import spanlog

COUNT = 100


async def produce(queue: spanlog.Queue) -> None:
    number = 0
    while number < COUNT:
        try:
            queue.push(b"%1000d" % number)
            number += 1
        except spanlog.FullError:
            await spanlog.aio.wait_space(queue)


async def consume(reader: spanlog.QueueReader) -> None:
    async for record in spanlog.aio.records(reader):
        print(int(record.body))
        reader.ack_up_to(record)
        if int(record.body) == COUNT - 1:
            return


async def main(root: str) -> None:
    with spanlog.Queue(root, segment_size="4KiB", capacity="16KiB") as queue:
        await asyncio.gather(produce(queue), consume(queue.reader()))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
