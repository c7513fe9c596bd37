"""Each language reads a store that Rust wrote, and Rust reads a store that each language wrote."""

import os
import shutil
import sys
from pathlib import Path

import pytest
from programs import build, run

HERE = Path(__file__).parent
RUST = Path(os.environ["BUILD"]) / "cross_language"


@pytest.fixture(params=["c", "python", "node"])
def program(request, tmp_path):
    """The command that runs the program of a language."""
    if request.param == "c":
        return [build(tmp_path, [HERE / "cross_language.c"])]
    if request.param == "python":
        return [sys.executable, HERE / "cross_language.py"]
    project = Path(os.environ["SPANLOG_NODE_PROJECT"])
    (tmp_path / "node_modules").symlink_to(project / "node_modules")
    return ["node", shutil.copy(HERE / "cross_language.mjs", tmp_path)]


def test_stores_are_exchanged_with_rust(program, tmp_path):
    run(RUST, "write", tmp_path / "by_rust")
    expected = run(RUST, "read", tmp_path / "by_rust")
    assert len(expected.splitlines()) == 8
    assert run(*program, "read", tmp_path / "by_rust") == expected
    run(*program, "write", tmp_path / "by_other")
    assert run(RUST, "read", tmp_path / "by_other") == expected
