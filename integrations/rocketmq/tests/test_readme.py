"""The examples in the README."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

from server import HANG_TIMEOUT, spanlog

README = (Path(__file__).parent.parent / "README.md").read_text()


def test_example_and_commands_work(server, tmp_path):
    server.start("--shared")
    example = re.search(r"```python\n(.*?)```", README, re.S)[1]
    command = [sys.executable, "-c", example.replace("127.0.0.1:8081", server.address)]
    # The client writes its log to the home directory.
    environment = os.environ | {"HOME": str(tmp_path), "no_grpc_proxy": "127.0.0.1"}
    options = {"env": environment, "timeout": HANG_TIMEOUT}
    assert subprocess.check_output(command, **options) == b"two teapots\n"

    # Closes the group's cursor sooner than the idle timeout would.
    server.restart()
    paths, output = {"data": server.root, "backup": tmp_path / "backup"}, {}
    for line in re.findall(r"^spanlog (.*)", README, re.M):
        words = shlex.split(line, comments=True)
        name = "metrics" if "metrics" in words else words[0]
        output.setdefault(name, spanlog(*(paths.get(word, word) for word in words)))
    assert "two teapots" in output["query"] and "two teapots" in output["read"]
    assert "billing" in output["cursors"] and "billing" in output["metrics"]
    assert subprocess.check_output(command, **options) == b"two teapots\n" * 2
