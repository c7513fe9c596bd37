"""Fixtures for the tests of `spanlog serve --http` with a browser, promtool and systemd."""

import pytest
from browser import Browser
from stores import Machine


@pytest.fixture
def machine(tmp_path):
    machine = Machine(tmp_path)
    yield machine
    machine.close()


@pytest.fixture(scope="session")
def browser(tmp_path_factory):
    browser = Browser(tmp_path_factory.mktemp("profile"))
    yield browser
    browser.close()
