"""The checker notices a violation of each rule. test_chaos.py also plants a real fault."""

import pytest
from history import check, measure_outage

TEA, CUPS, POT = (0, "tea"), (1, "cups"), (2, "pot")


def event(kind, time, *messages, **fields):
    return {"kind": kind, "node": "a", "time": time, "messages": messages, **fields}


def final(*messages, first=0, count=1):
    return event("final", 20, *messages, first=first, count=count)


# The append of POT got no answer.
HISTORY = [
    event("appended", 1, TEA),
    event("appended", 2, CUPS),
    event("refused", 3, body="spoon"),
    event("read", 4, POT),
    event("delivered", 5, TEA, CUPS, began=4, epoch=2),
    event("flushed", 6, TEA, epoch=2),
    event("counted", 7, count=1),
    event("ended", 10),
    final(TEA, CUPS, POT),
]
LOST, REMOVED = "an acknowledged message is lost", "a message that was read is removed"
SKIPPED, STATE = "a job is never delivered", "an update of the state is lost"


@pytest.mark.parametrize(
    ("added", "broken"),
    [
        ([], []),
        ([final(TEA, POT)], [LOST, REMOVED]),
        ([final(TEA, CUPS)], [REMOVED]),
        ([final(CUPS, POT, first=1)], [LOST, REMOVED]),
        ([final(CUPS, POT, first=1), event("trimmed", 8, offset=1)], []),
        ([final(POT, first=2), event("trimmed", 8, offset=1)], [LOST, REMOVED]),
        ([event("appended", 8, (3, "jug"))], [LOST, SKIPPED]),
        ([event("appended", 8, POT)], [SKIPPED]),
        ([event("appended", 11, (3, "jug"))], []),
        ([event("delayed", 3, body="pot")], []),
        ([event("delayed", 3, body="jug")], ["a delayed message is lost"]),
        ([event("read", 11, (2, "jug"))], ["an offset has two messages"]),
        ([final(TEA, CUPS, POT, (3, "tea"))], ["a message is stored twice"]),
        ([event("read", 11, (3, "spoon"))], ["a refused message is stored"]),
        ([event("delivered", 8, TEA, began=7, epoch=2)], ["a flushed job returns"]),
        ([event("delivered", 8, TEA, began=7, epoch=3)], ["a flushed job returns"]),
        ([event("delivered", 8, TEA, began=7, epoch=1)], []),
        ([event("delivered", 8, TEA, began=5, epoch=2)], []),
        ([event("delivered", 8, CUPS, began=7, epoch=2)], []),
        ([event("counted", 8, count=1)], [STATE]),
        ([final(TEA, CUPS, POT, count=0)], [STATE]),
    ],
)
def test_doctored_history_breaks_exactly_these_rules(added, broken):
    assert list(check(HISTORY + added)) == broken


def test_outage_is_the_longest_gap_since_the_fault():
    events = [event("appended", time) for time in (1, 10, 11, 15, 16)]
    assert (measure_outage(events, 9), measure_outage(events, 3)) == (4, 7)
