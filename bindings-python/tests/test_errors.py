"""Exceptions: classes, fields and texts. A failed call must not change the store."""

from __future__ import annotations

import errno
import inspect
import os
import pickle
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import spanlog
from conftest import SMALL


def test_every_error_kind_has_a_class() -> None:
    kinds = {cls.kind for cls in spanlog.errors.CLASSES.values()}
    assert kinds == {
        "invalid",
        "too_large",
        "full",
        "gone",
        "offline",
        "foreign",
        "locked",
        "version",
        "corrupt",
        "io",
        "poisoned",
        "closed",
        "not_leader",
        "unreplicated",
        "unresponsive",
        "lease_lost",
    }
    for cls in spanlog.errors.CLASSES.values():
        assert issubclass(cls, spanlog.SpanlogError) and getattr(spanlog, cls.__name__) is cls


def test_errors_have_path_offset_and_limit(store: spanlog.Store, root: Path) -> None:
    with pytest.raises(spanlog.TooLargeError) as large:
        store.append("orders", b"x" * (5 << 20))
    assert large.value.kind == "too_large" and large.value.limit is not None
    with pytest.raises(spanlog.InvalidError) as topic:
        store.append("not a topic", b"")
    assert topic.value.offset == 3 and isinstance(topic.value, ValueError)
    assert str(topic.value).startswith("invalid: ") and not topic.value.message.startswith(
        "invalid"
    )
    with pytest.raises(spanlog.LockedError) as locked:
        spanlog.Store(root)
    assert locked.value.path == str(root / "lock")
    assert store.inspect().watermarks.appended == 0


def test_failed_system_call_raises_os_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(spanlog.StorageError) as caught:
        spanlog.Store(tmp_path / "file" / "store")
    error = caught.value
    assert isinstance(error, OSError) and error.kind == "io"
    assert (
        error.errno == errno.EEXIST
        and error.filename == error.path
        and str(error).startswith("io: ")
    )


def test_only_the_corrupt_message_raises_an_error(root: Path) -> None:
    with spanlog.Store(root, **SMALL) as store:
        store.append_many("orders", [b"first", b"second", b"third"])
    segment = root / "commitlog" / "00000000000000000000"
    content = segment.read_bytes()
    segment.write_bytes(content.replace(b"second", b"sec0nd"))
    with spanlog.Store(root) as store:
        batch = store.read("orders")
        assert (len(batch), batch[0].body, batch[2].body) == (3, b"first", b"third")
        for take in (lambda: batch[1], lambda: list(batch), batch.bodies):
            with pytest.raises(spanlog.CorruptError) as caught:
                take()
            assert (
                caught.value.path == str(segment)
                and caught.value.offset == content.find(b"second") - 88
            )
        assert store.read("orders", verify=False).bodies() == [b"first", b"sec0nd", b"third"]


@pytest.mark.parametrize(
    ("keywords", "raised"),
    [
        ({"properties": {"a": 1}}, TypeError),
        ({"properties": {"a": None}}, TypeError),
        ({"properties": {1: "a"}}, TypeError),
        ({"properties": [("a", "b")]}, TypeError),
        ({"properties": {"a": "\x02"}}, spanlog.InvalidError),
        ({"keys": "one"}, TypeError),
        ({"keys": [1]}, TypeError),
        ({"tags": b"bytes"}, TypeError),
        ({"tags": "\ud800"}, UnicodeEncodeError),
        ({"queue": -1}, OverflowError),
        ({"queue": 2**31}, spanlog.InvalidError),
        ({"queue": 0.5}, TypeError),
        ({"nonsense": 1}, TypeError),
    ],
)
def test_invalid_arguments_append_nothing(
    store: spanlog.Store, keywords: dict[str, Any], raised: type[Exception]
) -> None:
    """A dictionary with a number in it used to be stored without that property."""
    with pytest.raises(raised):
        store.append("orders", b"body", **keywords)
    assert store.watermarks().appended == 0


@pytest.mark.parametrize(
    ("keywords", "text"),
    [
        ({"keys": "order-7"}, "keys is 'order-7': it must be a list of str"),
        ({"tags": ["a"]}, "tags is ['a']: it must be a str"),
        ({"properties": {"a": 1}}, "properties is {'a': 1}: it must be a dict of str to str"),
        ({"queue": -1}, "queue is -1: it must be a whole number from 0 to 2^31 - 1"),
    ],
)
def test_type_error_names_the_argument_and_the_expected_type(
    store: spanlog.Store, keywords: dict[str, Any], text: str
) -> None:
    """The error for keys="order-7" used to be "Can't extract 'str' to 'Vec'"."""
    with pytest.raises((TypeError, OverflowError)) as caught:
        store.append("orders", b"body", **keywords)
    assert str(caught.value) == text


# Valid values of required arguments.
VALID = {
    "topic": "orders",
    "body": b"tea",
    "messages": [b"tea"],
    "key": "order-7",
    "value": b"tea",
    "expected": None,
    "changes": {},
    "state": "ready",
    "data": b"tea",
    "id": "A1",
    "time": 0,
    "position": 0,
    "path": "disk",
    "backup": "backup",
    "role": "draining",
    "task": "flush",
    "name": "billing",
    "to": "start",
    "queue": 0,
    "offset": 0,
    "end": 0,
    "bodies": [b"tea"],
    "root": "none",
}


def methods(thing: object) -> list[Callable[..., object]]:
    public = [name for name in vars(type(thing)) if not name.startswith("_")]
    return [
        getattr(thing, name)
        for name in public
        if inspect.ismethoddescriptor(getattr(type(thing), name))
    ]


def test_every_method_names_an_argument_of_the_wrong_type(store: spanlog.Store, root: Path) -> None:
    """The error for append(5, b"tea") used to be "'int' object cannot be cast as 'str'"."""
    cursor = store.cursor("orders", "billing")
    cursor.put(b"tea")
    valid = {**VALID, "message": next(cursor)}
    appended = store.watermarks().appended
    wrong, seen = object(), 0
    with spanlog.Queue(root.with_name("queue")) as queue:
        things = (store, cursor, queue, queue.reader(), store.watch())
        calls = [call for thing in things for call in methods(thing)]
        calls += [spanlog.Store, spanlog.destroy, spanlog.verify]
        for call in (*calls, spanlog.Queue, spanlog.NewMessage):
            parameters = inspect.signature(call).parameters
            needed = {
                name: valid[name]
                for name, parameter in parameters.items()
                if parameter.default is inspect.Parameter.empty and name in valid
            }
            for key, parameter in parameters.items():
                # configure takes the keywords of opening.
                name = "durability" if parameter.kind is parameter.VAR_KEYWORD else key
                with pytest.raises(TypeError) as caught:
                    call(**{**needed, name: wrong})
                assert str(caught.value).startswith(f"{name} is <object object at 0x"), call
                assert ": it must be " in str(caught.value)
                seen += 1
    assert seen > 150
    assert store.watermarks().appended == appended


def test_type_error_names_the_list_item(store: spanlog.Store, root: Path) -> None:
    wanted = "bytes, a str, a dict or list for JSON, or a spanlog.NewMessage"
    with pytest.raises(TypeError) as caught:
        store.append_many("orders", [b"tea", 5])  # type: ignore[list-item]
    assert str(caught.value) == f"messages[1] is 5: it must be {wanted}"
    with spanlog.Queue(root.with_name("queue")) as queue, pytest.raises(TypeError) as caught:
        queue.push_many([b"tea", b"milk", None])  # type: ignore[list-item]
    assert str(caught.value).startswith("bodies[2] is None: it must be bytes, a str, or ")
    with pytest.raises(TypeError) as caught:
        spanlog.Store(root, directories=["disk", 5])  # type: ignore[list-item]
    assert str(caught.value) == "directories[1] is 5: it must be a path or a spanlog.Directory"
    with pytest.raises(TypeError, match="thresholds is 5: it must be a spanlog"):
        store.add_directory(spanlog.Directory("disk", thresholds=5))  # type: ignore[arg-type]
    assert store.watermarks().appended == 0


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"create": 0.5}, "create is 0.5: it must be a str, a whole number, True or False"),
        ({"thresholds": 0.9}, "thresholds is 0.9: it must be a spanlog.Thresholds"),
        ({"directories": 3}, "directories is 3: it must be a list of directories"),
    ],
)
def test_type_error_names_the_option(root: Path, options: dict[str, Any], text: str) -> None:
    with pytest.raises(TypeError) as caught:
        spanlog.Store(root, **options)
    assert str(caught.value) == text


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"clean_on": 75}, 'option clean_on is "75": it must be any or all'),
        ({"retention": "72"}, 'option retention is "72": it must be a duration with a unit'),
        ({"segment_size": "100B"}, "option segment_size is 100: it must be a size such as 64MiB"),
    ],
)
def test_invalid_value_error_names_the_option(
    root: Path, options: dict[str, Any], text: str
) -> None:
    with pytest.raises(spanlog.InvalidError, match=text):
        spanlog.Store(root, **options)


def test_help_describes_every_option_with_its_default() -> None:
    arguments = re.split(r"^    (?=\w)", spanlog.Store.__doc__ or "", flags=re.MULTILINE)
    options = [name for name in inspect.signature(spanlog.Store).parameters if name != "root"]
    assert len(options) >= 30
    for name in options:
        (text,) = (text for text in arguments if text.startswith(f"{name}: "))
        assert "Default: " in " ".join(text.split())


@pytest.mark.parametrize("body", [1, None, {1}, [b"tea"], {"a": object()}, object()])
def test_body_must_be_a_buffer_text_or_json(store: spanlog.Store, body: Any) -> None:
    for call in (store.append, lambda topic, body: store.append_many(topic, [body])):
        with pytest.raises(TypeError):
            call("orders", body)
    assert store.watermarks().appended == 0


def test_keywords_cannot_be_combined_with_a_new_message(store: spanlog.Store) -> None:
    for keywords in ({"tags": "t"}, {"keys": ["k"]}, {"properties": {"a": "b"}}):
        with pytest.raises(TypeError):
            store.append("orders", spanlog.NewMessage(b""), **keywords)


@pytest.mark.parametrize(
    "options",
    [
        {"segment_size": 100},
        {"segment_size": -1},
        {"segment_size": "1"},
        {"placement": "random"},
        {"durability": "none"},
        {"retention": "72"},
        {"create": 1.5},
        {"thresholds": spanlog.Thresholds(clean=2.0)},
        {"thresholds": 0.9},
        {"store_host": "localhost"},
        {"delete_hours": "25"},
        {"on_damage": "ignore"},
        {"directories": "one"},
        {"directories": [""]},
        {"directories": [spanlog.Directory("a", role="idle")]},
        {"read_onyl": True},
    ],
)
def test_invalid_options_create_nothing(root: Path, options: dict[str, Any]) -> None:
    with pytest.raises(
        (spanlog.InvalidError, ValueError, TypeError, OverflowError, AttributeError)
    ):
        spanlog.Store(root, **options)
    assert not root.exists()


def test_paths_may_contain_any_bytes(tmp_path: Path) -> None:
    """Paths may contain bytes that are not UTF-8, and leading and trailing white space."""
    for name in (b"caf\xe9", b" store\t"):
        root = Path(str(tmp_path)) / os.fsdecode(name)
        with spanlog.Store(root, **SMALL) as store:
            assert store.root == str(root) and root.is_dir()


def test_exceptions_can_be_pickled(store: spanlog.Store) -> None:
    with pytest.raises(spanlog.TooLargeError) as caught:
        store.append("orders", b"x" * (5 << 20))
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (type(copy), str(copy), copy.limit) == (
        type(caught.value),
        str(caught.value),
        caught.value.limit,
    )
    details = {"message": "text", "path": "/p", "range": range(3, 9), "errno": 5}
    error = spanlog.errors.exception("io", "io: text", details)
    copy = pickle.loads(pickle.dumps(error))
    assert (copy.path, copy.range, copy.errno, str(copy)) == ("/p", range(3, 9), 5, "io: text")
