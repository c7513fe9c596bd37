import pytest


@pytest.fixture
def data(tmp_path):
    """An empty directory for the stores of a program."""
    (tmp_path / "data").mkdir()
    return tmp_path / "data"
