"""The installed package: version, help texts, types, and the style of the source."""

from __future__ import annotations

import ast
import builtins
import importlib.metadata
import inspect
import pydoc
import re
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import spanlog
from conftest import PROJECT, run

HERE = Path(__file__).parent


def test_installed_package_is_tested() -> None:
    assert Path(spanlog.__file__).is_relative_to(sys.prefix)
    assert importlib.metadata.version("spanlog") == spanlog.__version__
    manifest = (PROJECT / "Cargo.toml").read_text(encoding="utf-8")
    assert f'version = "{spanlog.__version__}"' in manifest


def test_all_public_names_are_documented() -> None:
    missing = []
    for name in spanlog.__all__:
        thing = getattr(spanlog, name)
        if inspect.isclass(thing) and not issubclass(thing, tuple):
            members = [f"{name}.{member}" for member in vars(thing) if not member.startswith("_")]
            fields = getattr(thing, "__dataclass_fields__", {}) or getattr(
                thing, "__annotations__", {}
            )
            missing += [
                member
                for member in members
                if member.split(".")[1] not in {*fields, "kind"}
                and not inspect.getdoc(getattr(thing, member.split(".")[1]))
            ]
        if not name.startswith("__") and not inspect.getdoc(thing):
            missing.append(name)
    assert missing == []


UNITS = {"_time": "seconds", "_bytes": "bytes", "timeout": "seconds"}
# The values of these options contain their unit, as in "1MiB".
QUANTITIES = {"checkpoint_bytes"}


def section(thing: object, title: str) -> dict[str, str]:
    """Returns the entries of a docstring section such as "Args", by name."""
    found = re.search(rf"^{title}:\n((?:    .+\n?)+)", inspect.getdoc(thing) or "", re.MULTILINE)
    entries = re.split(r"^    (?=\S)", found[1] if found else "", flags=re.MULTILINE)[1:]
    return {name: text for name, _, text in (entry.partition(":") for entry in entries)}


def undocumented_arguments(name: str, function: Callable[..., object], title: str) -> list[str]:
    """Returns the arguments that a docstring section does not describe with their unit."""
    missing = []
    described = section(function, title)
    for argument in inspect.signature(function).parameters:
        unit = next((UNITS[end] for end in UNITS if argument.endswith(end)), "")
        unit = "" if argument in QUANTITIES else unit
        text = described.get(argument) or described.get(f"**{argument}")
        if argument != "self" and (text is None or unit not in " ".join(text.split())):
            missing.append(f"{name}: {argument} {unit}".rstrip())
    return missing


def missing_in_help(name: str, function: Callable[..., object], titles: list[str]) -> list[str]:
    """Returns missing arguments and sections, and exceptions that do not exist."""
    missing = undocumented_arguments(name, function, "Args")
    missing += [f"{name}: {title}" for title in titles if not section(function, title)]
    for error in re.findall(r"\b[A-Z]\w+Error\b", inspect.getdoc(function) or ""):
        if not hasattr(spanlog, error) and not hasattr(builtins, error):
            missing.append(f"{name}: there is no {error}")
    return missing


def functions_without_result() -> set[str]:
    """Returns the functions and methods that return None according to the type stubs."""
    stubs = ast.parse(Path(spanlog.__file__).with_name("_spanlog.pyi").read_text("utf-8"))
    classes = [node for node in stubs.body if isinstance(node, ast.ClassDef)]
    return {
        f"{prefix}{node.name}"
        for prefix, body in [("", stubs.body), *((f"{c.name}.", c.body) for c in classes)]
        for node in body
        if isinstance(node, ast.FunctionDef) and isinstance(node.returns, ast.Constant)
    }


def test_help_describes_arguments_results_and_exceptions() -> None:
    calls: dict[str, Callable[..., object]] = {
        "NewMessage": spanlog.NewMessage,
        "Queue": spanlog.Queue,
        "Store": spanlog.Store,
        **{name: getattr(spanlog.aio, name) for name in spanlog.aio.__all__},
    }
    for name in spanlog.__all__:
        thing = getattr(spanlog, name)
        if inspect.isbuiltin(thing):
            calls[name] = thing
        elif inspect.isclass(thing) and thing.__module__ == "spanlog":
            for member, value in vars(thing).items():
                if inspect.ismethoddescriptor(value) and not member.startswith("_"):
                    calls[f"{name}.{member}"] = value
    assert len(calls) > 70
    constructors = {"NewMessage", "Queue", "Store", "Worker"}
    without_result = functions_without_result() | constructors | {"wait_readable"}
    missing = []
    for name, call in calls.items():
        titles = ["Raises"] if name in without_result else ["Returns", "Raises"]
        missing += missing_in_help(name, call, [] if name == "Watch.clear_event" else titles)
    assert missing == []


def is_report(thing: object) -> bool:
    return inspect.isclass(thing) and thing.__module__ == "spanlog.reports"


def test_help_describes_every_field_of_the_reports() -> None:
    reports = [thing for thing in vars(spanlog).values() if is_report(thing)]
    assert len(reports) > 20
    for report in reports:
        assert undocumented_arguments(report.__name__, report, "Attributes") == []


def test_incomplete_help_is_found() -> None:
    def wait(topic: str, timeout: float) -> None:
        """Waits.

        Args:
            timeout: Maximum time to wait.

        Raises:
            LateError: The timeout elapsed.
        """

    assert missing_in_help("wait", wait, ["Returns", "Raises"]) == [
        "wait: topic",
        "wait: timeout seconds",
        "wait: Returns",
        "wait: there is no LateError",
    ]


def test_help_shows_signatures_and_summaries() -> None:
    text = pydoc.render_doc(spanlog, renderer=pydoc.plaintext)
    assert "append(self, /, topic, body, *, queue=0" in text
    assert "Appends a message." in text
    assert "Store(root, *, directories=None, placement=None" in text


@pytest.mark.parametrize(
    "check",
    [
        ["mypy.stubtest", "spanlog", "--allowlist", str(HERE / "stubtest-allowlist.txt")],
        ["mypy", "--strict", "-p", "spanlog"],
        ["mypy", "--strict", str(HERE / "typed_use.py")],
    ],
    ids=["stubs match the module", "package", "typed use"],
)
def test_types(check: list[str], tmp_path: Path) -> None:
    run(sys.executable, "-m", *check, folder=tmp_path)


@pytest.mark.parametrize("check", [["check"], ["format", "--check"]], ids=["lints", "format"])
def test_source(check: list[str]) -> None:
    run(sys.executable, "-m", "ruff", *check, "--no-cache", "--quiet", HERE.parent)
