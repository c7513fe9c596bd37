"""Runs the last part of `make demo`."""

import subprocess

from jvm import REPOSITORY


def test_demo_of_replication():
    script = REPOSITORY / "scripts/demo/replication.sh"
    done = subprocess.run([script], check=False, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.endswith("acknowledged is lost\n"), done.stdout
