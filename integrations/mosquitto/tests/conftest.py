import subprocess

import pytest
from broker import Broker


@pytest.fixture
def mount(tmp_path):
    """A function that returns a new file system of a given size."""
    paths = []

    def mount(name, size):
        path = tmp_path / name
        path.mkdir()
        command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "none", path]
        if subprocess.run(command, check=False).returncode != 0:
            pytest.skip("no permission to mount a file system")
        paths.append(path)
        return path

    yield mount
    for path in paths:
        subprocess.run(["umount", "--lazy", path], check=True)


@pytest.fixture
def broker(tmp_path):
    """A broker that was not started yet."""
    broker = Broker(tmp_path)
    yield broker
    if broker.process:
        broker.process.kill()
        broker.process.wait()
        print(broker.log())
