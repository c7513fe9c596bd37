"""Opens the store that a URL names, once for all connections and backends of a process."""

from __future__ import annotations

import contextlib
import inspect
import logging
import weakref
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from .. import _spanlog
from ..errors import InvalidError, PoisonedError, SpanlogError

logger = logging.getLogger("spanlog.celery")

# The longest delay that a store accepts.
MAX_DELAY_SECONDS = 3650 * 86400.0

_OPTIONS = frozenset(inspect.signature(_spanlog.Store).parameters) - {"root"}


def _close(store: _spanlog.Store) -> None:
    try:
        store.close()
    except SpanlogError as error:
        logger.warning("cannot close the store: %s", error)


class SharedStore:
    """A store that is closed when the last user drops this object, or at exit."""

    def __init__(self, root: str, options: Mapping[str, Any]) -> None:
        is_new = not Path(root).exists()
        self.store = _spanlog.Store(root, **options)
        if is_new:
            # With a mistyped URL, tasks would wait where no worker looks for them.
            logger.warning("created a new store at %s", root)
        weakref.finalize(self, _close, self.store)

    @contextlib.contextmanager
    def use(self) -> Iterator[_spanlog.Store]:
        """Returns the store, and closes it if it is poisoned. Reopening it recovers it."""
        try:
            yield self.store
        except PoisonedError:
            _close(self.store)
            raise


# Without a lock, which a fork could inherit while it is held. Two handles of a store are harmless.
_open: weakref.WeakValueDictionary[str, SharedStore] = weakref.WeakValueDictionary()


def open_store(url: str, transport_options: Mapping[str, Any]) -> SharedStore:
    """Returns the store of a URL. Ignores the transport options that a store does not have."""
    root, options = _parse(url)
    given = {name: value for name, value in transport_options.items() if name in _OPTIONS}
    options = {"shared": True, **given, **options}
    key = repr((root, sorted(options.items())))
    shared = _open.get(key)
    if shared is None or shared.store.closed:
        shared = _open[key] = SharedStore(root, options)
    return shared


def _parse(url: str) -> tuple[str, dict[str, Any]]:
    parts = urlsplit(url)
    if parts.hostname not in (None, "localhost") or not parts.path.strip("/"):
        raise InvalidError(f"invalid URL {url}: expected spanlog:///ABSOLUTE/PATH, with 3 slashes")
    options: dict[str, Any] = {}
    for name, value in parse_qsl(parts.query, keep_blank_values=True):
        if name == "directory":
            options.setdefault("directories", []).append(value)
        elif name in _OPTIONS:
            options[name] = value
        else:
            raise InvalidError(f"invalid URL {url}: a store has no option {name!r}")
    return "/" + unquote(parts.path).lstrip("/"), options
