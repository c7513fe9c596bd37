"""A store as the broker and the result backend of Celery. It needs `pip install spanlog[celery]`.

Importing this module registers the scheme of the URLs::

    import spanlog.celery
    from celery import Celery

    url = "spanlog:///var/lib/app/queue?capacity=10GiB"
    app = Celery("tasks", broker=url, backend=url)

The path of a URL is the root of a shared store. Its query, and the transport options, can have
any option of spanlog.Store.
"""

from typing import Any

from celery.app.backends import BACKEND_ALIASES  # type: ignore[import-untyped]
from celery.signals import before_task_publish, worker_init  # type: ignore[import-untyped]
from kombu.transport import TRANSPORT_ALIASES

from .backend import Backend
from .channel import mark_expiring_task
from .transport import Transport

__all__ = ["Backend", "Transport"]

# kombu has no entry points for transports.
TRANSPORT_ALIASES["spanlog"] = "spanlog.celery:Transport"
BACKEND_ALIASES["spanlog"] = "spanlog.celery:Backend"


def _enable_mingle(**_: Any) -> None:
    """Lets a new worker ask the others which tasks were revoked."""
    # Imported here, so that producers do not load the worker.
    from celery.worker.consumer import Mingle  # type: ignore[import-untyped]

    Mingle.compatible_transports.add(Transport.driver_type)


worker_init.connect(_enable_mingle)
before_task_publish.connect(mark_expiring_task)
