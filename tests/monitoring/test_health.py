"""`/healthz` with real disks. cli/tests/command/http.rs has the tests that need none."""

import subprocess

from stores import get, wait_until


def test_a_disk_that_hangs_is_named_until_it_recovers(machine):
    machine.create(2, "16m", "--segment-size=64KiB")
    disk = machine.mount("frozen", "32m", can_freeze=True)
    machine.run("disks", "add", disk / "log")
    machine.serve()
    url = machine.watch() + "healthz"

    def is_reported():
        machine.append(10, 10_000)
        return f"offline: {disk}/log is offline" in get(url)

    subprocess.run(["fsfreeze", "--freeze", disk], check=True)
    try:
        wait_until(is_reported, lambda: get(url))
        assert "loss:" not in get(url), "its segments can still be read"
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)
    wait_until(lambda: get(url).startswith("healthy"), lambda: get(url))
