"""The result backend, without workers."""

from __future__ import annotations

import contextlib
import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest
import spanlog
import tasks
from celery.app.task import Context
from celery.exceptions import BackendStoreError, ChordError, TimeoutError
from conftest import PATIENCE, wait_until
from kombu.exceptions import OperationalError
from kombu.utils.encoding import ensure_bytes
from spanlog.celery import results
from spanlog.celery.backend import Backend

from celery import chord

DAY = 86400


def finish_part(app, index, group="group", result=None):
    callback = app.signature(tasks.collect.name, task_id="callback")
    request = Context(id=f"part-{index}", group=group, group_index=index, chord=callback)
    app.backend.mark_as_done(request.id, result or index, request)


def callbacks(app):
    """Takes the arguments of the tasks that were sent."""
    with app.connection() as connection:
        queue = app.amqp.queues["celery"](connection)
        queue.declare()
        return [message.payload[0][0] for message in iter(lambda: queue.get(no_ack=True), None)]


def test_results_and_groups_are_kept_until_they_are_forgotten(store, app):
    app.backend.mark_as_done("task", {"answer": 42})
    app.GroupResult("group", [app.AsyncResult("task")]).save()
    assert pickle.loads(pickle.dumps(app.backend)).get_result("task") == {"answer": 42}
    group = app.GroupResult.restore("group")
    assert group.get() == group.join_native() == [{"answer": 42}]
    group.forget()
    group.delete()
    assert app.GroupResult.restore("group") is None
    with pytest.raises(TimeoutError):
        app.AsyncResult("task").get(timeout=0.05)


def test_results_and_unfinished_chords_expire(store, app):
    app.conf.result_expires = 0.2
    app.backend.set_chord_size("group", 2)
    finish_part(app, 0)
    wait_until(lambda: store.scan_state() == {})
    wait_until(lambda: app.backend.get_task_meta("part-0", cache=False)["status"] == "PENDING")


def test_parts_that_run_twice_in_many_threads_count_once(store, app):
    app.backend.set_chord_size("group", 21)
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda index: finish_part(app, index), [*range(20), *range(20)]))
    assert callbacks(app) == []
    finish_part(app, 20)
    assert store.scan_state("chord") == {}
    finish_part(app, 20)
    assert callbacks(app) == [list(range(21))]


@pytest.mark.parametrize("step", ["_join", "_delete_entries"], ids=["before", "after"])
def test_callback_is_sent_once_if_the_last_part_ends_while_it_sends_it(app, monkeypatch, step):
    def end(*_):
        raise SystemExit

    app.backend.set_chord_size("group", 1)
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(app.backend, step, end)
        finish_part(app, 0)
    # Otherwise Celery would not run it again.
    assert app.AsyncResult("part-0").state == "PENDING"
    finish_part(app, 0)
    assert callbacks(app) == [[0]]


def test_chord_can_be_applied_again(app):
    for _ in range(2):
        app.backend.set_chord_size("group", 1)
        finish_part(app, 0)
    assert callbacks(app) == [[0], [0]]


def test_part_of_a_chord_that_is_applied_again_may_finish_before_the_size_is_set(app):
    for _ in range(2):
        app.backend.apply_chord(("group", []), None)
        finish_part(app, 0)
        app.backend.set_chord_size("group", 2)
        finish_part(app, 1)
    assert callbacks(app) == [[0, 1], [0, 1]]


@pytest.mark.parametrize("result", ["x", "x" * 1000], ids=["short", "long"])
def test_part_that_runs_again_after_its_chord_leaves_nothing(store, app, result):
    app.backend.set_chord_size("group", 1)
    finish_part(app, 0, result=result)
    app.backend.add_to_chord("group", None)
    finish_part(app, 0, result=result)
    assert (callbacks(app), store.delayed(), store.scan_state("chord")) == ([[result]], [], {})


def test_part_that_runs_again_completes_the_deletion_of_its_chord(store, app, monkeypatch):
    def delete_first(keys):
        store.update_state({keys[0]: None})
        raise SystemExit

    app.backend.set_chord_size("group", 1)
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(app.backend, "_delete_entries", delete_first)
        finish_part(app, 0)
    finish_part(app, 0)
    assert (callbacks(app), store.scan_state("chord")) == ([[0]], {})


def test_long_part_is_released_if_its_chord_ends_while_it_is_stored(store, app, monkeypatch):
    hold = results.Results.hold

    def end_and_hold(*arguments):
        finish_part(app, 0)
        return hold(*arguments)

    app.backend.set_chord_size("group", 1)
    monkeypatch.setattr(results.Results, "hold", end_and_hold)
    finish_part(app, 0, result="x" * 1000)
    assert (callbacks(app), store.delayed(), store.scan_state("chord")) == ([[0]], [], {})


def test_chord_fails_if_a_result_has_expired(store, app):
    app.backend.set_chord_size("group", 2)
    finish_part(app, 0)
    store.update_state({key: None for key in store.scan_state("chord") if key.endswith("part-0")})
    finish_part(app, 1)
    assert isinstance(app.AsyncResult("callback").result, ChordError)


@pytest.mark.parametrize("is_group", [False, True])
def test_on_message_gets_every_state_once_and_in_order(store, app, is_group):
    seen = []

    def on_message(meta):
        seen.append((meta["status"], meta["result"]))
        if len(seen) == 1:
            app.backend.store_result("task", 2, "PROGRESS")
            app.backend.store_result("task", 3, "PROGRESS")
            app.backend.mark_as_done("task", 4)

    app.backend.store_result("task", 1, "PROGRESS")
    result = app.AsyncResult("task")
    if is_group:
        result = app.GroupResult("group", [result])
    result.get(timeout=PATIENCE, on_message=on_message)
    assert seen == [("PROGRESS", 1), ("PROGRESS", 2), ("PROGRESS", 3), ("SUCCESS", 4)]
    result.forget()
    with pytest.raises(TimeoutError):
        app.AsyncResult("task").get(timeout=0.01, on_message=on_message)
    assert len(seen) == 4


@contextlib.contextmanager
def small_app(tmp_path, options=""):
    """Returns an application and its store."""
    with tasks.create_app(f"spanlog://{tmp_path}/store?capacity=8MiB{options}") as app:
        app.backend.get("opens the store")
        with spanlog.Store(tmp_path / "store") as store:
            yield app, store


@contextlib.contextmanager
def backlog(store):
    """Fills a store with jobs, and discards them at the end."""
    with store.cursor("jobs", "workers") as jobs:
        for length in (50_000, 1000):
            with contextlib.suppress(spanlog.FullError):
                while True:
                    jobs.put(bytes(length))
        yield
        jobs.purge()
        store.clean()


def fill_with_tasks(text):
    """Returns the ids of the tasks that were accepted."""
    sent = []
    with pytest.raises(OperationalError):
        while True:
            sent.append(tasks.length.apply_async([text], argsrepr="").id)
    return sent


@pytest.mark.parametrize("is_full", [False, True], ids=["log", "table"])
@pytest.mark.parametrize("outcome", ["SUCCESS", "FAILURE", "REVOKED"])
def test_late_retries_do_not_hide_the_outcome(tmp_path, monkeypatch, outcome, is_full):
    """Otherwise `get` would wait forever for a task that has ended."""
    # Too long for the rest of a full store.
    text = "x" * 5000
    with small_app(tmp_path) as (app, store):
        backend = app.backend
        with backlog(store) if is_full else contextlib.nullcontext():
            backend.store_result("task", text if outcome == "SUCCESS" else OSError(text), outcome)
            assert bool(store.scan_state("celery/waiting/")) == is_full
            with monkeypatch.context() as patch:
                # The earlier attempts looked for a success before the last one ended.
                patch.setattr(backend, "_get_task_meta_for", lambda _: {"status": "PENDING"})
                for _ in range(3):
                    backend.mark_as_retry("task", OSError(text))
            assert backend.get_task_meta("task", cache=False)["status"] == outcome
        backend.set("moves the waiting results", b"")
        assert backend.wait_for("task", timeout=0)["status"] == outcome


def test_results_pass_through_set_and_get_of_a_subclass(store, app, monkeypatch):
    """Such a subclass may encrypt them, so the backend cannot read the states in its values."""

    class Reversing(Backend):
        def set(self, key, value):
            super().set(key, ensure_bytes(value)[::-1])

        def mget(self, keys):
            return [value and value[::-1] for value in super().mget(keys)]

    backend = Reversing(app, url=app.backend.url)
    backend.mark_as_started("task")
    backend.mark_as_retry("task", OSError())
    assert backend.get_task_meta("task", cache=False)["status"] == "RETRY"
    backend.mark_as_done("task", 42)
    assert b'"SSECCUS"' in store.query(results.TOPIC, "celery-task-meta-task")[0].body
    with monkeypatch.context() as patch:
        patch.setattr(backend, "_get_task_meta_for", lambda _: {"status": "PENDING"})
        backend.mark_as_retry("task", OSError())
    assert backend.get_result("task") == 42


def test_corrupt_old_state_does_not_stop_a_task_that_is_retried(store, app):
    for attempt in ["first attempt", "second attempt"]:
        app.backend.mark_as_retry("task", OSError(attempt))
    store.flush()
    _, first = store.query(results.TOPIC, "celery-task-meta-task")
    with open(store.segments()[0].path, "r+b") as segment:
        segment.seek(first.position + 4)
        segment.write(b"no magic")
    with pytest.raises(spanlog.CorruptError):
        store.query(results.TOPIC, "celery-task-meta-task")
    app.backend.mark_as_done("task", 1)
    assert app.AsyncResult("task").get(timeout=0) == 1


def test_retry_replaces_unfinished_and_forgotten_states(app):
    app.backend.mark_as_started("started")
    app.backend.mark_as_done("forgotten", 1)
    app.backend.forget("forgotten")
    for task_id in ["new", "started", "forgotten"]:
        for attempt in ["first", "second"]:
            app.backend.mark_as_retry(task_id, OSError(attempt))
            result = app.AsyncResult(task_id)
            assert (result.state, str(result.result)) == ("RETRY", attempt)


def test_results_and_long_parts_take_no_room_in_the_table(tmp_path):
    with small_app(tmp_path) as (app, store):
        app.backend.set_chord_size("group", 11)
        for index in [0, 0, *range(10)]:
            app.backend.store_result(f"part-{index}", "x" * 10_000, "PROGRESS")
            finish_part(app, index, result=str(index) * 50_000)
        assert sum(map(len, store.scan_state().values())) < 1000
        finish_part(app, 10)
        assert callbacks(app) == [[*(str(index) * 50_000 for index in range(10)), 10]]
        assert store.delayed() == []


@pytest.mark.parametrize("length", [1, 10_000, 300_000])
def test_other_traffic_does_not_displace_the_parts_of_a_chord(tmp_path, length):
    with small_app(tmp_path) as (app, store):
        app.backend.set_chord_size("group", 2)
        finish_part(app, 0, result="x" * length)
        for _ in range(400):
            store.append("other", bytes(50_000))
        assert app.AsyncResult("part-0").state == "PENDING"
        finish_part(app, 1)
        assert callbacks(app) == [["x" * length, 1]]


def test_unfinished_chords_shorten_the_backlog_but_do_not_stop_tasks(tmp_path):
    text = "x" * 200_000
    with tasks.create_app(f"spanlog://{tmp_path}/store?capacity=16MiB") as app:
        assert callbacks(app) == []
        for number in range(25):
            app.backend.set_chord_size(f"group-{number}", 2)
            finish_part(app, 0, group=f"group-{number}", result=text)
        # Without the chords, the store takes more than twice as many.
        assert 5 < len(fill_with_tasks("x" * 100_000)) < 20
        app.control.purge()
        for number in range(25):
            finish_part(app, 1, group=f"group-{number}")
            assert callbacks(app) == [[text, 1]]


def test_new_chords_are_refused_before_the_table_is_full(store, app, monkeypatch):
    monkeypatch.setattr("spanlog.celery.backend._MAX_JOURNAL_BYTES", 4 << 20)
    app.backend.set_chord_size("group", 1)
    store.set_state("other chords", bytes(2 << 20))
    with pytest.raises(BackendStoreError):
        chord([tasks.echo.s(1)], tasks.collect.s()).delay()
    finish_part(app, 0)
    assert callbacks(app) == [[0]]


def test_abandoned_chords_take_only_a_part_of_a_small_store(tmp_path):
    with small_app(tmp_path) as (_, store):
        store.set_state("other chords", bytes(1 << 20))
        with pytest.raises(BackendStoreError):
            chord([tasks.echo.s(1)], tasks.collect.s()).delay()
        tasks.echo.delay(1)


def test_long_parts_of_an_abandoned_chord_expire(store, app):
    app.conf.result_expires = 0.2
    finish_part(app, 0, result="x" * 1000)
    wait_until(lambda: store.bounds("celery|chords") and not store.delayed())


def test_long_parts_are_released_if_the_last_part_ends_meanwhile(store, app, monkeypatch):
    release = results.Results.release

    def release_and_end(*arguments):
        release(*arguments)
        raise SystemExit

    text = "x" * 1000
    app.backend.set_chord_size("group", 2)
    finish_part(app, 0, result=text)
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(results.Results, "release", release_and_end)
        finish_part(app, 1, result=text)
    finish_part(app, 1, result=text)
    assert app.AsyncResult("callback").state == "PENDING"
    assert (callbacks(app), store.delayed(), store.scan_state("chord")) == ([[text, text]], [], {})


def test_part_that_has_waited_in_the_table_is_held_too(tmp_path):
    with small_app(tmp_path) as (app, store):
        app.backend.set_chord_size("group", 2)
        with backlog(store):
            finish_part(app, 0, result="x" * 50_000)
        app.backend.set("next", b"next")
        assert store.scan_state("celery/") == {}
        for _ in range(200):
            store.append("other", bytes(50_000))
        finish_part(app, 1)
        assert callbacks(app) == [["x" * 50_000, 1]]


def test_chord_survives_an_error_while_its_parts_are_read(tmp_path, monkeypatch):
    def fail(*_):
        raise spanlog.OfflineError("the directory is offline")

    with small_app(tmp_path) as (app, _):
        app.backend.set_chord_size("group", 2)
        finish_part(app, 0, result="x" * 300_000)
        with monkeypatch.context() as patch, pytest.raises(spanlog.OfflineError):
            patch.setattr(results.Results, "_find_held", fail)
            finish_part(app, 1)
        finish_part(app, 1)
        assert callbacks(app) == [["x" * 300_000, 1]]


@pytest.mark.parametrize("key", ["", "two words", "two", "\x01\x02", "caf\xe9/%41"])
def test_any_key_has_its_newest_value(app, key):
    key = f"task {key}"
    app.backend.set(f"{key} other", b"other")
    assert app.backend.get(key) is None
    for value in (b"first", b"", b"last"):
        app.backend.set(key, value)
        assert app.backend.get(key) == value


@pytest.mark.parametrize("options", ["&max_body=1000", "&segment_size=4KiB"])
def test_result_can_be_longer_than_a_message(tmp_path, options):
    with small_app(tmp_path, options) as (app, _):
        for length in (999, 1000, 1001, 2000, 2048, 2049, 20_000):
            value = bytes(number % 251 for number in range(length))
            app.backend.set("key", value)
            assert app.backend.get("key") == value


def test_result_that_has_lost_a_part_is_unknown(tmp_path):
    with small_app(tmp_path) as (app, store):
        app.backend.set("key", bytes(1_000_000))
        assert store.trim(store.watermarks().appended) > 0
        assert app.backend.get("key") is None


def test_oldest_results_make_room_for_tasks_with_one_warning(tmp_path, caplog):
    with small_app(tmp_path) as (app, store):
        for number in range(400):
            assert "lacks space" not in caplog.text or number > 100
            app.backend.mark_as_done(f"task-{number}", "x" * 50_000)
        tasks.echo.delay(1)
        # Nothing is deleted in the background afterwards.
        store.configure(forced_clean=False)
        store.clean()
        kept = [number for number in range(400) if app.AsyncResult(f"task-{number}").ready()]
        assert kept == list(range(store.bounds(results.TOPIC).min, 400))
    assert len(kept) > 50
    assert caplog.text.count("lacks space") == 1


def test_without_forced_cleaning_new_results_fail_and_none_is_deleted(tmp_path):
    with small_app(tmp_path, "&forced_clean=false") as (app, _):
        stored = []
        with pytest.raises(BackendStoreError):
            for number in range(400):
                app.backend.mark_as_done(f"task-{number}", "x" * 50_000)
                stored.append(f"task-{number}")
        assert all(app.AsyncResult(task).ready() for task in stored)


@pytest.mark.parametrize(("expires", "warnings"), [(DAY, 0), (7 * DAY, 1), (None, 1)])
def test_shorter_retention_is_kept_with_one_warning(tmp_path, caplog, expires, warnings):
    with small_app(tmp_path) as (app, store):
        store.configure(retention=2 * DAY)
        app.backend.expires = expires
        for task in ("first", "second"):
            app.backend.mark_as_done(task, 1)
        assert store.options()["retention"] == 2 * DAY
    assert caplog.text.count("deletes results before they expire") == warnings


def test_results_of_a_full_store_wait_in_the_table_until_there_is_space(tmp_path):
    keys = ["changed", "forgotten", "new"]
    with small_app(tmp_path) as (app, store):
        backend = app.backend
        backend.set("changed", b"old")
        backend.set("forgotten", b"old")
        with store.cursor(results.TOPIC, "keeps the old values"), backlog(store):
            backend.set("changed", b"x" * 2000)
            backend.set("changed", b"newer")
            backend.delete("forgotten")
            backend.set("new", b"new")
            assert backend.mget(keys) == [b"newer", None, b"new"]
            # They leave room for the entries of the broker.
            with pytest.raises(BackendStoreError):
                for number in range(100):
                    backend.set(f"long-{number}", bytes(10_000))
            assert 200_000 < sum(map(len, store.scan_state().values())) <= 256 << 10
            store.configure(capacity="16MiB")
        backend.set("next", b"next")
        assert store.scan_state() == {}
        assert backend.mget([*keys, "long-0"]) == [b"newer", None, b"new", bytes(10_000)]


@pytest.mark.parametrize(
    ("capacity", "task_bytes", "result_bytes"),
    [("8MiB", 20_000, 20_000), ("16MiB", 40_000, 40_000), ("8MiB", 20_000, 200_000)],
)
def test_backlog_is_drained_with_all_its_results(tmp_path, capacity, task_bytes, result_bytes):
    text = "x" * result_bytes
    with tasks.create_app(f"spanlog://{tmp_path}/store?capacity={capacity}") as app:
        sent = fill_with_tasks("x" * task_bytes)
        with app.connection() as connection:
            queue = app.amqp.queues["celery"](connection)
            for task in sent:
                message = queue.get()
                assert message.headers["id"] == task
                app.backend.mark_as_done(task, text)
                message.ack()
                assert app.AsyncResult(task).result == text


def test_tasks_without_results_may_fill_the_store(tmp_path):
    with small_app(tmp_path) as (_, store):
        with pytest.raises(OperationalError):
            while True:
                tasks.length.apply_async(["x" * 50_000], argsrepr="", ignore_result=True)
        assert store.topic_usage("celery")[0].bytes > 0.75 * store.inspect().files.log_bytes


@pytest.mark.parametrize("thresholds", ["force:85%", "clean:2MiB,force:1MiB,refuse:512KiB"])
def test_history_and_a_small_backlog_do_not_stop_tasks(tmp_path, thresholds):
    with small_app(tmp_path) as (_, store):
        store.cursor("other", "holds nothing", hold_bytes=0).close()
        store.configure(thresholds=thresholds)
        for _ in range(200):
            store.append("other", bytes(50_000))
        # A third of the log, which gets little more than half of such a small capacity.
        for _ in range(30):
            tasks.length.delay("x" * 50_000)


def test_most_tasks_do_not_ask_the_store_for_its_space(app, monkeypatch):
    checks = []
    monkeypatch.setattr(results, "_is_backlogged", lambda *arguments: checks.append(arguments))
    for number in range(20):
        tasks.echo.delay(number)
    assert len(checks) == 1


def test_expired_waiting_result_moves_without_its_body(tmp_path):
    with small_app(tmp_path) as (_, store):
        values = results.Results(store)
        with backlog(store):
            values.set("task", bytes(5000), ttl=0)
        values.set("next", b"next", DAY)
        assert [message.body for message in store.query(results.TOPIC, "task")] == [b""]


def test_parts_of_a_waiting_result_are_moved_once(tmp_path, monkeypatch):
    def end(*_):
        raise SystemExit

    with small_app(tmp_path, "&max_body=50000") as (app, store):
        with backlog(store):
            app.backend.set("long", bytes(200_000))
        with monkeypatch.context() as patch, pytest.raises(SystemExit):
            patch.setattr(results.Results, "_replace_waiting", end)
            app.backend.set("next", b"next")
        app.backend.set("next", b"next")
        assert store.bounds(results.TOPIC).max == 4 + 1
        assert app.backend.get("long") == bytes(200_000)


def test_result_that_is_too_long_to_wait_is_offered_to_the_log(tmp_path, monkeypatch):
    with spanlog.Store(tmp_path / "store", capacity="512MiB") as store:
        values = results.Results(store)
        assert values._add_waiting("short", results._Value(b"", 0.0))
        # Space returns just after the backend has asked.
        monkeypatch.setattr(spanlog.Store, "wait_space", lambda *_, **__: False)
        values.set("long", bytes(9 << 20), DAY)
        assert values.get(["long"]) == [bytes(9 << 20)]


def test_result_that_exceeds_the_quota_of_its_topic_does_not_wait(tmp_path):
    with small_app(tmp_path) as (app, store):
        store.set_topic_limits(results.TOPIC, quota=10_000)
        with pytest.raises(BackendStoreError):
            for number in range(10):
                app.backend.set(f"task-{number}", bytes(5000))
        assert store.scan_state("celery/") == {}


def test_slow_process_does_not_move_a_waiting_result_over_a_newer_one(tmp_path, monkeypatch):
    with small_app(tmp_path) as (app, store):
        with backlog(store):
            app.backend.set("task", b"started" * 1000)
        assert store.scan_state("celery/waiting/")
        slow = results.Results(store)
        append = slow._append

        def append_late(*arguments):
            monkeypatch.undo()
            app.backend.set("task", b"finished")
            return append(*arguments)

        monkeypatch.setattr(slow, "_append", append_late)
        slow.set("other", b"other", DAY)
        assert app.backend.get("task") == b"finished"
        assert store.scan_state() == {}
