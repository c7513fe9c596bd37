"""The library makes no system call that ends a hardened service."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
TESTS = HERE.parents[1] / "bindings-python/tests"


def run_confined(*arguments, cwd):
    command = [sys.executable, HERE / "confined.py", sys.executable, *arguments]
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)


def test_the_filter_ends_a_process_at_a_forbidden_call(tmp_path):
    ran = run_confined("-c", "import ctypes; ctypes.CDLL(None).mincore(0, 0, 0)", cwd=tmp_path)
    assert ran.returncode == -signal.SIGSYS, ran.stderr


@pytest.mark.parametrize("name", ["scenarios", "lookup", "replication"])
def test_the_tests_of_the_package_pass_under_the_filter(name, tmp_path):
    arguments = ["-p", "no:cacheprovider", f"--basetemp={tmp_path}/stores"]
    ran = run_confined("-m", "pytest", *arguments, TESTS / f"test_{name}.py", cwd=tmp_path)
    assert ran.returncode == 0, ran.stdout + ran.stderr
