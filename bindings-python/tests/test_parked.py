"""Delayed jobs. The shared scenarios cover the other operations."""

from pathlib import Path

import pytest

import spanlog


def test_job_is_delivered_after_its_delay(tmp_path: Path) -> None:
    with spanlog.open(tmp_path, segment_size="1MiB") as store:
        jobs = store.cursor("workers", "jobs")
        jobs.put(b"tomorrow", delay=86400)
        jobs.put(b"overdue", delay=-1)
        jobs.put(b"soon", delay=0.02)
        for body in (b"overdue", b"soon"):
            job = jobs.get(timeout=60)
            assert job is not None
            assert job.body == body
            jobs.ack(job)
        assert [store.get(parked.position).body for parked in store.delayed()] == [b"tomorrow"]
        with pytest.raises(ValueError, match="NaN"):
            jobs.put(b"", delay=float("nan"))
        with pytest.raises(spanlog.InvalidError):
            jobs.put(b"", deliver_at_ms=2**62)
