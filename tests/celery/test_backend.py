"""The result backend, without workers."""

from __future__ import annotations

import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest
import tasks
from celery.app.task import Context
from celery.exceptions import ChordError, TimeoutError
from conftest import PATIENCE, wait_until


def finish_part(app, index, group="group"):
    callback = app.signature(tasks.collect.name, task_id="callback")
    request = Context(id=f"part-{index}", group=group, group_index=index, chord=callback)
    app.backend.mark_as_done(request.id, index, request)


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
    assert store.scan_state() == {}
    with pytest.raises(TimeoutError):
        app.AsyncResult("task").get(timeout=0.05)


def test_results_and_unfinished_chords_expire(store, app):
    app.conf.result_expires = 0.2
    app.backend.set_chord_size("group", 2)
    finish_part(app, 0)
    wait_until(lambda: store.scan_state() == {})


def test_parts_that_run_twice_in_many_threads_count_once(store, app):
    app.backend.set_chord_size("group", 21)
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda index: finish_part(app, index), [*range(20), *range(20)]))
    assert callbacks(app) == []
    finish_part(app, 20)
    assert store.scan_state("chord") == {}
    finish_part(app, 20)
    assert callbacks(app) == [list(range(21))]


@pytest.mark.parametrize("step", ["_join", "delete"], ids=["before", "after"])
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
    assert store.scan_state() == {}
