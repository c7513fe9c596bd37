"""Runs `make demo-replication`."""

import os
import subprocess
import sys
from pathlib import Path

import jvm


def test_demo_of_replication():
    environment = os.environ | {"PYTHONPATH": str(jvm.HERE)}
    command = [sys.executable, Path(__file__).with_name("demo.py")]
    done = subprocess.run(command, check=False, capture_output=True, text=True, env=environment)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.endswith("acknowledged is lost\n"), done.stdout
