"""Runs the test programs in this directory, also under tools that find memory errors."""

import pytest
from programs import HERE, POSIX, SCENARIOS, build, build_scenarios, run

PROGRAMS = ["scenarios.c", "classes.cpp", "every_call.c", "store.c", "cursors.c", "queue.c"]
# After a fork, the child may deadlock on a lock of the sanitizer that another thread held.
WITH_FORKS = [*PROGRAMS, "forks.c"]

VALGRIND = [
    *("valgrind", "--quiet", "--error-exitcode=9", "--leak-check=full"),
    *("--show-leak-kinds=definite,indirect", "--errors-for-leak-kinds=definite,indirect"),
]


def build_test(name, data, *flags, compiler="gcc"):
    """Returns the command that runs a test program. It exits with 0 if all its checks hold."""
    if name == "scenarios.c":
        return [build_scenarios(data.parent, *flags, compiler=compiler), data, *SCENARIOS]
    return [build(data.parent, [HERE / name], *POSIX, *flags, compiler=compiler), data]


@pytest.mark.parametrize("name", [*WITH_FORKS, "shared_fork.c", "signals.c"])
def test_program(name, data):
    run(*build_test(name, data))


@pytest.mark.system
@pytest.mark.parametrize("name", WITH_FORKS)
def test_program_under_valgrind(name, data):
    run(*VALGRIND, *build_test(name, data, "-O1"))


@pytest.mark.system
@pytest.mark.parametrize("name", PROGRAMS)
def test_program_with_sanitizers(name, data, monkeypatch):
    monkeypatch.setenv("ASAN_OPTIONS", "detect_leaks=1")
    sanitizers = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"]
    run(*build_test(name, data, "-O1", *sanitizers))


@pytest.mark.system
@pytest.mark.parametrize("name", WITH_FORKS)
def test_program_with_clang(name, data):
    run(*build_test(name, data, "-O1", compiler="clang"))
