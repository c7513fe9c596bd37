"""Leaders and followers."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import HANG_TIMEOUT_S, SMALL, wait_until

NODE: dict[str, Any] = {**SMALL, "peer_timeout": HANG_TIMEOUT_S}
LEADER = {
    **NODE,
    "peer_listen": 0,
    "peer_allow_plain": "127.0.0.1",
    "min_followers": 1,
    "replication_timeout": HANG_TIMEOUT_S,
}


def follow(leader: spanlog.Store, root: Path) -> spanlog.Store:
    return spanlog.Store(root, leader=leader.replication().address, **NODE)


def test_follower_has_acknowledged_messages_and_takes_over(tmp_path: Path) -> None:
    leader = spanlog.Store(tmp_path / "a", **LEADER)
    with leader, follow(leader, tmp_path / "b") as follower:
        end = leader.append("orders", b"tea").end
        assert follower.wait("orders", 0, 0, timeout=HANG_TIMEOUT_S)
        assert follower.read("orders").bodies() == [b"tea"]
        (report,) = leader.replication().followers
        assert isinstance(report, spanlog.FollowerReport) and report.position == end
        with pytest.raises(spanlog.NotLeaderError):
            follower.append("orders", b"refused")
        leader.close()
        follower.promote(force=True)
        assert follower.replication().state == "leading"
        assert follower.append("orders", b"milk").queue_offset == 1


@pytest.mark.parametrize("is_client", [False, True])
def test_other_threads_run_while_an_append_waits(tmp_path: Path, is_client: bool) -> None:
    """The client does not set min_followers: the options of the owner apply."""
    with (
        spanlog.Store(tmp_path / "a", shared=True, **LEADER) as leader,
        spanlog.Store(tmp_path / "a", shared=True) as client,
        ThreadPoolExecutor() as pool,
    ):
        appending = pool.submit((client if is_client else leader).append, "orders", b"tea")
        wait_until(appending.running)
        with follow(leader, tmp_path / "b"):
            assert appending.result().queue_offset == 0


def test_forked_child_and_exit_leave_replication_intact(
    tmp_path: Path, python: Callable[..., Any]
) -> None:
    program = f"""
import os, sys, warnings, spanlog
warnings.simplefilter("ignore", DeprecationWarning)
os.chdir(sys.argv[1])
leader = spanlog.Store("a", **{LEADER})
address = leader.replication().address
follower = spanlog.Store("b", leader=address, **{NODE})
leader.append("orders", b"before")
connection = leader.replication().followers[0].address
pid = os.fork()
if pid == 0:
    leader.close()
    del follower
    sys.exit(0)
assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
leader.append("orders", b"after")
assert leader.replication().followers[0].address == connection, "the connection was closed"
late = spanlog.Store("c", leader=address, **{NODE})
assert all(store.wait("orders", 0, 1, timeout={HANG_TIMEOUT_S}) for store in (follower, late))
"""
    child = python(program, tmp_path)
    _, err = child.communicate(timeout=2 * HANG_TIMEOUT_S)
    assert child.returncode == 0, err
    for name in "abc":
        with spanlog.Store(tmp_path / name, read_only=True) as store:
            assert store.read("orders").bodies() == [b"before", b"after"]
