"""The clients that a process shares among all connections, backends and stores that a tool opens."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, wait
from typing import Any, Final, TypeVar

from quorate.router.blocking.client import connect
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.waits import reached

T = TypeVar("T")

SCHEMES: Final = ("quorate", "quorates")
CLIENT_OPTIONS: Final = ("session_timeout", "namespace", "name", "tls", "token", "plaintext_token", "tracing")
"""The settings of a tool that are arguments of ``quorate.blocking.connect``."""

_clients: Final[dict[tuple[object, ...], Client]] = {}


def is_cluster_url(url: object) -> bool:
    """Whether a tool's setting names a Quorate cluster."""
    return isinstance(url, str) and url.partition("://")[0] in SCHEMES


def shared_client(url: str | None, settings: Mapping[str, Any]) -> Client:
    """Returns this process's client for a URL and the ``CLIENT_OPTIONS`` among ``settings``. It connects at
    its first call, anew in a forked process, and stays open until the process exits. Without a URL it takes
    ``QUORATE_URL``. Raises ValueError for an invalid URL or option."""
    options = {name: settings[name] for name in CLIENT_OPTIONS if name in settings}
    key = (url, *options.items())
    # No lock, which a fork could copy while it is held: a client that loses the race has never connected.
    return _clients.get(key) or _clients.setdefault(key, connect(url, **options))


def await_end(call: Future[Any], seconds: float | None) -> None:
    """Waits for a submitted call like for a plain one: interrupts and a heeded outage end the wait."""
    reached(lambda left: bool(wait([call], left).done), seconds)


def call_each(
    client: Client, window: int, method: Callable[..., T], arguments: Iterable[tuple[Any, ...]],
    **options: Any,
) -> list[T]:
    """Calls a method with each tuple of arguments, ``window`` at a time. Calls that are under way together
    share round trips and disk syncs. Returns the results in order, or raises the first error."""
    calls: deque[Future[T]] = deque()
    results = []

    def finish_first() -> None:
        await_end(calls[0], None)
        results.append(calls.popleft().result())

    try:
        for one in arguments:
            calls.append(client.submit(method, *one, **options))
            if len(calls) == window:
                finish_first()
        while calls:
            finish_first()
    finally:
        for call in calls:
            call.cancel()
    return results
