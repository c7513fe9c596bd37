"""Options are saved with a store or queue, and can be changed while it is open."""

from datetime import timedelta
from pathlib import Path

import pytest

import spanlog


def test_only_given_options_change(tmp_path: Path) -> None:
    spanlog.Store(
        tmp_path, segment_size="64KiB", retention=timedelta(days=30), forced_clean=False
    ).close()
    with spanlog.Store(tmp_path, retention=None, thresholds="clean:60%") as store:
        assert (store.options()["retention"], store.options()["forced_clean"]) == (2_592_000, False)
        changes = store.configure(retention=72 * 3600, thresholds="force:80%")
        assert changes[-1] == spanlog.OptionChange("retention", "30d", "3d", needs_reopen=False)
        thresholds = store.disks()[0].thresholds
        assert (thresholds.clean, thresholds.force) == (0.6, 0.8)
        with pytest.raises(spanlog.InvalidError, match="not saved"):
            store.configure(read_only=True)


def test_queue_keeps_and_changes_its_options(tmp_path: Path) -> None:
    spanlog.Queue(tmp_path, segment_size="4KiB", capacity="16KiB").close()
    with spanlog.Queue(tmp_path) as queue:
        assert queue.options()["capacity"] == "16KiB"
        assert [change.name for change in queue.configure(capacity="32KiB")] == ["capacity"]
        assert queue.stat().capacity_segments == 8


def test_cursor_keeps_its_options(tmp_path: Path) -> None:
    with spanlog.Store(tmp_path, segment_size="64KiB") as store:
        store.cursor("jobs", "workers", max_attempts=3, ordered=True).close()
        store.cursor("jobs", "workers").close()
        assert (store.cursors()[0].max_attempts, store.cursors()[0].ordered) == (3, True)
        store.cursor("jobs", "workers", ordered=False).close()
        assert not store.cursors()[0].ordered


def test_configure_accepts_the_options_in_force(tmp_path: Path) -> None:
    with (
        spanlog.Store(tmp_path / "store", segment_size="64KiB", shared=True) as owner,
        spanlog.Store(tmp_path / "store", shared=True, owner_timeout=77) as client,
        spanlog.Queue(tmp_path / "queue", segment_size="64KiB") as queue,
    ):
        handles: list[spanlog.Store | spanlog.Queue] = [owner, client, queue]
        for number, handle in enumerate(handles, 1):
            assert handle.configure(**handle.options()) == []
            changes = handle.configure(**handle.options() | {"capacity": f"{number}GiB"})
            assert [change.name for change in changes] == ["capacity"]
            with pytest.raises(spanlog.InvalidError, match="fixed at creation"):
                handle.configure(segment_size="128KiB")


def test_options_in_force_do_not_cancel_a_pending_change(tmp_path: Path) -> None:
    with spanlog.Store(tmp_path, segment_size="64KiB") as store:
        assert store.configure(key_index=False)[0].needs_reopen
        assert store.configure(**store.options()) == []
        assert store.configure(key_index=True)[0].new == "true"


def test_cursor_options_accept_text(store: spanlog.Store) -> None:
    report = store.cursor("jobs", "a", visibility="2m", hold_age="72h", hold_bytes="1MiB").report()
    assert (report.visibility, report.hold_age, report.hold_bytes) == (120, 72 * 3600, 1 << 20)
    report = store.cursor("jobs", "a", hold_age="unlimited", hold_bytes="unlimited").report()
    assert (report.hold_age, report.hold_bytes) == (None, None)
    with pytest.raises(spanlog.InvalidError, match="hold_age"):
        store.cursor("jobs", "a", hold_age="72")


def test_a_queue_that_is_to_be_shared_points_to_a_store(tmp_path: Path) -> None:
    with pytest.raises(spanlog.InvalidError, match="can only share a store"):
        spanlog.Queue(tmp_path, shared=True)  # type: ignore[call-arg]
