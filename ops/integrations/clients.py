"""The clients that a process shares among all connections, backends and stores that a tool opens."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from quorate.router.blocking.client import connect
from quorate.router.blocking.handles import Client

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
