"""A volume is either refused at once, or works. mergerfs maps files only with its page cache."""

import os
import shutil
import subprocess

import pytest
import spanlog

SMALL = {"segment_size": "64KiB"}


@pytest.fixture
def pool(request, tmp_path):
    """Mounts a pool of two disks. The parameter is the value of `cache.files`, and more options."""
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse"):
        pytest.skip("needs root and FUSE")
    first, second, pool = (tmp_path / name for name in ("first", "second", "pool"))
    mounted = []
    try:
        for disk in (first, second):
            disk.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200m", "none", disk], check=True)
            mounted.append(disk)
        pool.mkdir()
        options = f"cache.files={request.param},category.create=mfs,minfreespace=1M"
        subprocess.run(["mergerfs", "-o", options, f"{first}:{second}", pool], check=True)
        mounted.append(pool)
        yield pool
    finally:
        for path in reversed(mounted):
            subprocess.run(["umount", "--lazy", path], check=True)


@pytest.mark.parametrize("pool", ["off"], indirect=True)
def test_a_volume_that_cannot_map_files_is_refused(pool, tmp_path):
    for kind in (spanlog.Store, spanlog.Queue):
        name = kind.__name__
        with pytest.raises(spanlog.SpanlogError, match="can map"):
            kind(pool / name, directories=[tmp_path / f"{name}-log"])
        with pytest.raises(spanlog.SpanlogError, match="can map"):
            kind(tmp_path / name, directories=[pool / f"{name}-log"])
    with spanlog.Store(tmp_path / "open", **SMALL) as store:
        with pytest.raises(spanlog.SpanlogError, match="can map"):
            store.add_directory(pool / "added")
        assert len(store.disks()) == 1


@pytest.mark.parametrize("pool", ["partial"], indirect=True)
def test_a_volume_that_is_accepted_works(pool):
    for start in (1, 2):
        with spanlog.Store(pool / "store", **SMALL) as store:
            for _ in range(100):
                store.append("events", bytes(10_000))
            assert len(list(store.messages("events"))) == 100 * start
        with spanlog.Queue(pool / "queue", **SMALL) as queue:
            for _ in range(100):
                queue.push(bytes(10_000))
            assert queue.stat().records == 100 * start


@pytest.mark.parametrize("pool", ["partial"], indirect=True)
def test_renamed_files_stay_usable_and_a_deleted_one_fails_its_flush(pool):
    with spanlog.Queue(pool / "queue", **SMALL) as queue:
        reader = queue.reader("reader")
        # The files are renamed for their reuse, and stay mapped.
        for _ in range(300):
            queue.push(bytes(10_000))
            queue.flush()
            reader.ack_up_to(reader.pop())
    store = spanlog.Store(pool / "store", **SMALL)
    store.append("events", b"first", durable=True)
    os.remove(store.segments()[0].path)
    with pytest.raises(spanlog.SpanlogError):
        store.append("events", b"second", durable=True)
    with pytest.raises(spanlog.SpanlogError):
        store.close()


@pytest.mark.parametrize("pool", ["partial", "partial,use_ino"], indirect=True)
def test_a_file_that_was_replaced_by_a_copy_fails_its_flush(pool):
    store = spanlog.Store(pool / "store", **SMALL)
    store.append("events", b"first", durable=True)
    path = store.segments()[0].path
    os.rename(path, f"{path}.old")
    shutil.copy(f"{path}.old", path)
    with pytest.raises(spanlog.SpanlogError):
        store.append("events", b"second", durable=True)
    with pytest.raises(spanlog.SpanlogError):
        store.close()


@pytest.mark.parametrize("pool", ["partial,use_ino,inodecalc=path-hash"], indirect=True)
def test_a_volume_that_numbers_names_instead_of_files_is_refused(pool):
    for kind in (spanlog.Store, spanlog.Queue):
        with pytest.raises(spanlog.SpanlogError, match="inode number"):
            kind(pool / kind.__name__, **SMALL)
