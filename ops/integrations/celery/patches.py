"""All of Quorate's monkey patches for kombu, Celery and Flower. Each patch covers a place where the library
offers no hook.

Each patch says why it exists, and for which versions. Review the patches before you raise the upper version
bounds in ``pyproject.toml``. This module imports only kombu, which programs may use without Celery.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Final, Literal

from kombu import connection
from kombu.transport import TRANSPORT_ALIASES
from kombu.utils import url as urls

from quorate.ops.integrations.clients import SCHEMES, is_cluster_url

FLOWER_MODULE: Final = "flower.utils.broker"

_sanitize_url: Final = urls.sanitize_url


def patch_kombu(transport: str) -> None:
    """Registers the class with the import path ``transport`` as kombu's transport for Quorate URLs. kombu 5.5
    to 5.7 has no entry point for transports."""
    TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, transport))
    urls.sanitize_url = _patched_sanitize_url
    connection.parse_url = _patched_parse_url


def _patched_sanitize_url(url: Any, *args: Any, **kwargs: Any) -> Any:
    """Replaces kombu's ``sanitize_url``, and leaves Quorate URLs unchanged. kombu before 5.7 cannot parse a
    URL with several hosts, which makes ``celery report`` fail."""
    return url if is_cluster_url(url) and "@" not in url else _sanitize_url(url, *args, **kwargs)


def _patched_parse_url(url: Any) -> Any:
    """Replaces kombu's ``parse_url``, and passes a Quorate URL through whole. On failover to the next of
    several URLs, kombu 5.5 to 5.7 parses the URL even if its transport does its own parsing."""
    if is_cluster_url(url):
        return {"transport": url.partition(":")[0].lower(), "hostname": url}
    return urls.parse_url(url)


def patch_worker(driver: str) -> None:
    """Lets a worker run mingle and gossip, which Celery 5.5 to 5.7 permits only for a fixed set of brokers.
    Without mingle, a new worker would not learn which tasks are revoked."""
    from celery.worker.consumer import Gossip, Mingle

    Mingle.compatible_transports.add(driver)
    Gossip.compatible_transports.add(driver)


def patch_request(
    request: Any, event: Literal["on_accepted", "on_failure"], call: Callable[..., Any]
) -> None:
    """Replaces the method ``event`` of one request object with ``call``, which must call the original method.

    Celery 5.5 to 5.7 sends no signal when the pool accepts a task, or before it handles the death of a pool
    process. Its only hook for these events is ``Task.Request``, which users may already have set on their
    tasks."""
    setattr(request, event, call)


@cache
def patch_flower(broker: Callable[[str, Mapping[str, Any]], object]) -> None:
    """Patches Flower's broker factory so that it calls ``broker`` for Quorate URLs. Flower 2 supports only
    RabbitMQ and Redis, and has no way to register another broker. Call this function after Flower is
    imported. It does nothing if Flower has no such factory."""
    factory: Any = getattr(sys.modules[FLOWER_MODULE], "Broker", None)
    if not isinstance(factory, type) or "__new__" not in vars(factory):
        return
    original: Any = factory.__new__

    def create_broker(kind: type, *arguments: Any, **options: Any) -> Any:
        if arguments and is_cluster_url(arguments[0]):
            return broker(arguments[0], options.get("broker_options") or {})
        return original(kind, *arguments, **options)

    factory.__new__ = staticmethod(create_broker)  # type: ignore[assignment]
