"""Compiles and runs programs with the library that is installed in SPANLOG_PREFIX."""

import os
import shlex
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
HERE = REPOSITORY / "tests/c"
EXAMPLES = REPOSITORY / "examples"
PREFIX = Path(os.environ["SPANLOG_PREFIX"])
SCENARIOS = sorted((REPOSITORY / "tests/scenarios").glob("*.json"))

STRICT = ["-Wall", "-Wextra", "-Wpedantic", "-Wshadow", "-Werror"]
# For programs that use POSIX functions.
POSIX = ["-D_GNU_SOURCE", "-pthread", "-Wno-unknown-warning-option", "-Wno-format-truncation"]
CPP_COMPILERS = {"gcc": "g++", "clang": "clang++"}

# A backtrace would be slow under valgrind, and its buffers would count as leaks.
os.environ.pop("RUST_BACKTRACE", None)


def attempt(*command, **options):
    """Runs a program that may fail."""
    if "input" not in options:
        options["stdin"] = subprocess.DEVNULL
    options |= {"capture_output": True, "encoding": "utf-8", "errors": "replace"}
    return subprocess.run(command, check=False, **options)


def run(*command, **options):
    """Runs a program that must succeed, and returns its output."""
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def pkg_config(*options):
    """Returns the compiler's flags for spanlog."""
    environment = os.environ | {"PKG_CONFIG_PATH": str(PREFIX / "lib/pkgconfig")}
    flags = run("pkg-config", *options, "--cflags", "--libs", "spanlog", env=environment)
    return shlex.split(flags)


def build(directory, sources, *flags, compiler="gcc"):
    """Links C or C++ sources with the shared library, and returns the program."""
    command = [compiler, "-std=c11"]
    if sources[0].suffix == ".cpp":
        command = [CPP_COMPILERS[compiler], "-std=c++17"]
    program = directory / sources[0].stem
    library = [*pkg_config(), f"-Wl,-rpath,{PREFIX}/lib"]
    run(*command, *STRICT, "-g", *sources, *library, *flags, "-o", program)
    return program


def build_example(directory, name, *flags):
    """Builds a file of `examples`, such as c/quickstart.c."""
    return build(directory, [EXAMPLES / name], "-O1", *POSIX, *flags)


def build_scenarios(directory, *flags, compiler="gcc"):
    """Builds the program that runs the files of `tests/scenarios`."""
    names = ["scenarios", "values", "results", "consumers", "verify", "hosting"]
    sources = [HERE / f"{name}.c" for name in names]
    return build(directory, sources, *POSIX, "-lcjson", *flags, compiler=compiler)
