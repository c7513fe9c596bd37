"""Checks the events of workload.py against the guarantees of a group.

Each event has a `kind`, a `node`, and the `time` at which its call had returned. `messages` are
pairs of a queue offset and a body. All processes have the same clock.

| kind | meaning |
|---|---|
| appended | an append was acknowledged |
| delayed | an append of `body` with a delay was acknowledged |
| refused | an append of `body` failed with an error that says that nothing was written |
| read | a reader got messages |
| delivered | a poll that `began` in `epoch` or later returned jobs |
| flushed | jobs were acknowledged and flushed, in `epoch` or earlier |
| counted | a durable update raised the counter in the state to `count` |
| trimmed | the messages before `offset` may be deleted |
| ended | each final event has to cover what happened before this one |
| final | all `messages` of a node from the offset `first` on, and its `count` |
"""

from collections import Counter, defaultdict
from itertools import pairwise


def select(events, *kinds):
    return [event for event in events if event["kind"] in kinds]


def select_before_end(events, *kinds):
    (end,) = select(events, "ended")
    return [event for event in select(events, *kinds) if event["time"] < end["time"]]


def collect_messages(events):
    return {tuple(message) for event in events for message in event.get("messages", ())}


def find_missing(events, *kinds):
    trimmed = max((event["offset"] for event in select(events, "trimmed")), default=0)
    expected = collect_messages(select_before_end(events, *kinds))
    for final in select(events, "final"):
        for offset, body in sorted(expected - collect_messages([final])):
            if offset >= min(final["first"], trimmed):
                yield final["node"], offset, body


def find_ambiguous(pairs):
    values = defaultdict(set)
    for key, value in pairs:
        values[key].add(value)
    return [(key, found) for key, found in sorted(values.items()) if len(found) > 1]


def find_undelivered(events, delayed):
    bodies = {body for _, body in collect_messages(events)}
    return [event["body"] for event in delayed if event["body"] not in bodies]


def find_refused(events):
    refused = {event["body"] for event in select(events, "refused")}
    return [message for message in collect_messages(events) if message[1] in refused]


def find_returned_jobs(events):
    """A leader that does not know yet of its successor cannot know what the successor flushes, so
    only the deliveries of the same and of later epochs count."""
    flushes = defaultdict(list)
    for flush in select(events, "flushed"):
        for job in collect_messages([flush]):
            flushes[job].append(flush)
    for delivery in select(events, "delivered"):
        for job in collect_messages([delivery]):
            for flush in flushes[job]:
                if flush["time"] < delivery["began"] and flush["epoch"] <= delivery["epoch"]:
                    yield delivery["node"], job


def find_skipped_jobs(events):
    """Compares offsets, because another rule reports a message that was replaced."""
    delivered = {offset for offset, _ in collect_messages(select(events, "delivered"))}
    appended = collect_messages(select_before_end(events, "appended"))
    return sorted(offset for offset, _ in appended if offset not in delivered)


def find_lost_counts(events):
    counts = Counter(event["count"] for event in select(events, "counted"))
    yield from (f"{count} was reached again" for count in counts if counts[count] > 1)
    highest = max((event["count"] for event in select_before_end(events, "counted")), default=0)
    for final in select(events, "final"):
        if final["count"] < highest:
            yield f"{final['node']} has {final['count']} instead of {highest}"


def check(events):
    """Returns the first violations of each rule that the history breaks."""
    assert select(events, "final")
    messages = collect_messages(events)
    found = {
        "an acknowledged message is lost": find_missing(events, "appended"),
        "a message that was read is removed": find_missing(events, "read", "delivered"),
        "a delayed message is lost": find_undelivered(events, select_before_end(events, "delayed")),
        "an offset has two messages": find_ambiguous(messages),
        "a message is stored twice": find_ambiguous((body, offset) for offset, body in messages),
        "a refused message is stored": find_refused(events),
        "a flushed job returns": find_returned_jobs(events),
        "a job is never delivered": find_skipped_jobs(events),
        "an update of the state is lost": find_lost_counts(events),
    }
    return {rule: first for rule, violations in found.items() if (first := list(violations)[:5])}


def measure_outage(events, start):
    """Returns the longest time without an acknowledged append since `start`, in seconds."""
    times = sorted(event["time"] for event in select(events, "appended") if event["time"] > start)
    return max(later - earlier for earlier, later in pairwise([start, *times]))


def summarize(events):
    def count(*kinds):
        return len(collect_messages(select(events, *kinds)))

    reads = sum(len(event["messages"]) for event in select(events, "read"))
    return (
        f"{count('appended')} messages acknowledged, {reads} read, {count('flushed')} jobs "
        f"flushed, {len(select(events, 'counted'))} updates of the state"
    )
