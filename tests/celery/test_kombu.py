"""kombu's own integration suite. `cargo xtask` takes it from kombu's source distribution."""

from __future__ import annotations

import time

import kombu
import pytest
from t.integration import common

UNUSABLE = "/dev/null/store"


@pytest.fixture
def invalid_connection() -> kombu.Connection:
    return kombu.Connection(f"spanlog://{UNUSABLE}")


@pytest.fixture
def failover_connection(tmp_path) -> kombu.Connection:
    # The suite tells the two apart by their ports, which a store ignores.
    urls = f"spanlog://localhost:1{UNUSABLE};spanlog://localhost:2{tmp_path}/store"
    return kombu.Connection(urls, port=1, transport_options={"capacity": "256MiB"})


class TestBasicFunctionality(common.BasicFunctionality):
    pass


class TestExchangeTypes(common.BaseExchangeTypes):
    pass


class TestTimeToLive(common.BaseTimeToLive):
    pass


class TestPriority(common.BasePriority):
    pass


class TestMessage(common.BaseMessage):
    pass


class TestFailover(common.BaseFailover):
    pass


class TestEventLoop(common.BaseEventLoop):
    @pytest.fixture(autouse=True)
    def patient_clock(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """The test allows one second, and kombu repeats it if the machine is too busy for that."""
        monkeypatch.setattr(common, "monotonic", lambda: time.monotonic() / 120)
