"""An unmodified Celery with the prefork pool."""

from __future__ import annotations

import contextlib
import signal
import subprocess
import sys
import time

import pytest
import tasks
from celery.exceptions import BackendStoreError, ChordError, TaskRevokedError
from conftest import PATIENCE, wait_until
from kombu.exceptions import OperationalError
from tasks import collect, echo

from celery import chord, group


def get(result):
    return result.get(timeout=PATIENCE)


def test_results_retries_countdowns_and_workflows(site, url, app):
    site.start(url)
    assert get(tasks.succeed_at.delay(2)) == 2
    sent = time.time()
    assert get(tasks.now.apply_async(countdown=1)) > sent + 0.9
    with pytest.raises(KeyError):
        get(tasks.fail.delay())
    assert len(get(tasks.text.delay(9 << 20))) == 9 << 20
    with pytest.raises(BackendStoreError, match="cannot store the result"):
        get(tasks.text.delay(33 << 20))

    assert get((echo.s(1) | echo.s()).delay()) == 1
    assert get(group(echo.s(n) for n in range(5)).delay()) == list(range(5))
    assert get(chord((echo.s(n) for n in range(5)), collect.s()).delay()) == list(range(5))
    inner = chord([echo.s(2), echo.s(3)], collect.s())
    assert get(chord([echo.s(1), inner], collect.s()).delay()) == [1, [2, 3]]
    nested = [echo.s(1), echo.s(2) | group(echo.s(), echo.s())]
    assert get(chord(nested, collect.s()).delay()) == [1, [2, 2]]
    both = group(collect.s(), collect.s())
    assert get(chord([echo.s(1), echo.s(2)], both).delay()) == [[1, 2], [1, 2]]
    extended = chord([tasks.extend_chord.s("added")], collect.s())
    assert sorted(get(extended.delay())) == ["added", "extended"]
    failing = chord([echo.s(1), tasks.fail.s()], collect.s()).delay()
    assert isinstance(failing.get(timeout=PATIENCE, propagate=False), ChordError)


def test_higher_priorities_run_first(site, url, app):
    results = [echo.apply_async([n], priority=n % 10) for n in (0, 15, 9, 25, 3)]
    site.start(url, "--concurrency=1", "--without-mingle")
    for result in results:
        get(result)
    assert site.notes("started") == ["9", "15", "25", "3", "0"]


@pytest.mark.parametrize("is_owner", [True, False], ids=["owner", "client"])
def test_killed_worker_loses_nothing(site, url, app, is_owner):
    if not is_owner:
        app.AsyncResult("opens the store").ready()
    worker = site.start(url, "--without-mingle")
    later = echo.apply_async(["later", "gate"], countdown=2)
    retried = tasks.succeed_at.delay(3)
    whole = chord([echo.s(n, "gate" if n >= 5 else None) for n in range(20)], collect.s()).delay()
    wait_until(lambda: len(site.notes("started")) == 7)
    site.kill(worker)
    site.open_gate("gate")
    site.start(url, "--without-mingle")
    assert (get(later), get(retried), get(whole)) == ("later", 3, list(range(20)))
    assert len(site.notes("collected")) == 1


def test_chord_waits_for_all_parts_although_some_run_twice(site, url, app):
    worker = site.start(url, "--without-mingle")
    parts = [echo.s("slow", "gate"), tasks.echo_twice.s("twice")]
    whole = chord(parts, collect.s()).delay()
    worker.wait()
    site.start(url, "--without-mingle")
    wait_until(lambda: site.notes("started").count("twice") == 2)
    wait_until(lambda: site.notes("returned") == ["twice"])
    assert not whole.ready()
    site.open_gate("gate")
    assert get(whole) == ["slow", "twice"]
    assert len(site.notes("collected")) == 1


def test_remote_control_and_events(store, site, url, app):
    first = site.start(url, "--hostname=first@host", "--task-events", "--without-mingle")
    inspect = app.control.inspect(["first@host"], timeout=PATIENCE)
    revoked = echo.apply_async(["revoked"], queue="unserved")
    revoked.revoke()
    assert inspect.revoked() == {"first@host": [revoked.id]}
    scheduled = echo.apply_async(["scheduled"], countdown=1000)
    wait_until(lambda: scheduled.id in str(inspect.scheduled()))

    events = []
    with app.connection() as connection:
        receiver = app.events.Receiver(connection, {"task-succeeded": events.append}, queue_ttl=600)
        with receiver.consumer_context(wakeup=False) as (consuming, *_):
            result = echo.delay("observed")
            while not events:
                consuming.drain_events(timeout=PATIENCE)
    assert events[0]["uuid"] == result.id

    second = site.start(url, "--hostname=second@host")
    assert len(app.control.ping(limit=2, timeout=PATIENCE)) == 2
    app.control.add_consumer("unserved", destination=["first@host"], reply=True, timeout=PATIENCE)
    wait_until(lambda: store.job_counts("unserved", "kombu").ready == 0)
    with pytest.raises(TaskRevokedError):
        get(revoked)

    # The survivor deletes the mailbox of the killed worker, and its own when it stops.
    site.kill(first)
    wait_until(lambda: len(store.cursors()) == 3)
    second.send_signal(signal.SIGTERM)
    assert second.wait() == 0
    assert [cursor.topic for cursor in store.cursors()] == ["celery", "unserved"]
    assert store.job_counts("celery", "kombu").ready == 1
    assert "revoked" not in site.notes("started")


def test_worker_starts_on_a_full_store_and_empties_it(site, tmp_path):
    url = f"spanlog://{tmp_path}/store?capacity=32MiB"
    with tasks.create_app(url):
        results = []
        with pytest.raises(OperationalError):
            while True:
                results.append(tasks.length.delay("x" * 200_000))
        site.start(url, "--task-events")
        assert {get(result) for result in results} == {200_000}

        def is_accepted():
            with contextlib.suppress(OperationalError):
                return get(tasks.length.delay("x" * 200_000))

        wait_until(is_accepted)


def test_expired_task_is_revoked_and_ends_its_chord(site, url, app):
    late = echo.apply_async([1], expires=0.001)
    whole = chord([echo.s(2).set(expires=0.001), echo.s(3)], collect.s()).delay()
    site.start(url)
    with pytest.raises(TaskRevokedError):
        get(late)
    wait_until(whole.failed)
    assert site.notes("started") == ["3"]


@pytest.mark.parametrize("compression", [None, "zlib"])
def test_expired_task_of_protocol_1_is_revoked(site, url, app, compression):
    message = app.amqp.as_task_v1("late", echo.name, [1], expires=0.001)
    with app.producer_or_acquire() as producer:
        options = {"expiration": 0.001, "compression": compression, "correlation_id": "other"}
        app.amqp.send_task_message(producer, echo.name, message, **options)
    site.start(url)
    with pytest.raises(TaskRevokedError):
        get(app.AsyncResult("late"))


def test_queue_with_a_dot_is_the_topic_of_that_name(store, app):
    for name in ["shop.mail", "shop%2Email", ".mail"]:
        echo.apply_async([1], queue=name)
    assert store.topics() == ["%2Email", "celery|results", "shop%252Email", "shop.mail"]


def test_command_needs_only_the_url(url, app):
    echo.delay(1)
    command = [sys.executable, "-P", "-m", "celery", "--broker", url, "purge", "--force"]
    assert "Purged 1 message" in subprocess.check_output(command, text=True)
