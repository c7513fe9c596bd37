import pytest
from server import Server


@pytest.fixture
def server(tmp_path):
    """A server that the test has to start. Its log is shown if the test fails."""
    server = Server(tmp_path)
    yield server
    server.close()
    print(server.stderr)
    assert "panicked" not in server.stderr
