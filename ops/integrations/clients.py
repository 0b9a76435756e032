"""Lets all integrations in a process, such as Celery and Django, share their Quorate clients. Also validates
the integrations' settings.

A shared client is never replaced. If another cluster takes its addresses, the integrations raise
``ClusterMismatch``: that cluster has none of their tasks, jobs or locks.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, wait
from functools import cache
from typing import Any, Final, TypeVar

from quorate.primitives.wire.limits import TTL_MS_MAX
from quorate.router.blocking.client import connect
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.waits import wait_interruptibly

T = TypeVar("T")

SCHEMES: Final = ("quorate", "quorates")
CLIENT_OPTIONS: Final = (
    "session_timeout",
    "namespace",
    "name",
    "tls",
    "token",
    "plaintext_token",
    "tracing",
    "quota_reserve",
)
"""The settings of an integration that are passed on to ``quorate.blocking.connect``."""
SECONDS_MAX: Final = TTL_MS_MAX // 1000 - 3600
"""The longest delay or time to live, in seconds. It is an hour below the cluster's limit, so that callers can
add a safety margin."""

_clients: Final[dict[object, Client]] = {}
"""The shared clients, by URL and options."""
_defaults: Final[dict[str, Any]] = {}
"""Default options of this process's clients. An integration's own settings override them."""


def use_quota_reserve() -> None:
    """Declares that this process consumes tasks. From now on, its integrations use clients that may draw on a
    quota's reserve."""
    _defaults["quota_reserve"] = True


def check_options(setting_name: str, options: Mapping[str, Any], extra_names: Iterable[str] = ()) -> None:
    """Raises ValueError for an option that is neither in ``CLIENT_OPTIONS`` nor one of the extra names."""
    known_names = (*extra_names, *CLIENT_OPTIONS)
    for name in options:
        if name not in known_names:
            raise ValueError(f"{setting_name} has no option {name!r}; choose from {', '.join(known_names)}")


def check_seconds(setting_name: str, seconds: object) -> float:
    """Returns a duration in seconds as a float. Raises ValueError unless it is a finite number above 0."""
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 < seconds < math.inf:
        raise ValueError(f"{setting_name} is {seconds!r}; give a number of seconds above 0")
    return float(seconds)


def time_to_live(seconds: float | None) -> float | None:
    """Converts ``seconds`` to a time to live. Returns None, which means no expiry, if ``seconds`` is None or
    exceeds ``SECONDS_MAX``."""
    return None if seconds is None or seconds > SECONDS_MAX else float(seconds)


def is_cluster_url(url: object) -> bool:
    """Whether a setting's value is the URL of a Quorate cluster."""
    return isinstance(url, str) and url.partition("://")[0] in SCHEMES


def shared_client(url: str | None, settings: Mapping[str, Any]) -> Client:
    """Returns this process's shared client for a URL and settings. Only the settings named in
    ``CLIENT_OPTIONS`` are used. If ``url`` is None, uses ``QUORATE_URL``. The client connects at its first
    call, and reconnects after a fork. It stays open until the process exits. Raises ValueError for an
    invalid URL or option."""
    options = _defaults | {name: settings[name] for name in CLIENT_OPTIONS if name in settings}
    key = (url, *options.items())
    # This takes no lock, since a fork could copy a held lock. If two threads race, the extra client is simply
    # dropped, and it has not connected yet.
    return _clients.get(key) or _clients.setdefault(key, connect(url, **options))


def make_getter(
    url: str | None, settings: Mapping[str, Any], opener: Callable[[Client], T]
) -> Callable[[], T]:
    """Returns a function that returns the handles which ``opener`` opens with the shared client. Tasks need
    that indirection, because their backend or cache may be older than :func:`use_quota_reserve`. Raises the
    errors of :func:`shared_client` and of ``opener``."""
    options, open_once = dict(settings), cache(opener)
    open_once(shared_client(url, options))
    return lambda: open_once(shared_client(url, options))


def wait_for_call(call: Future[Any], seconds: float | None) -> None:
    """Waits at most ``seconds`` for a submitted call. As with a blocking call, an interrupt ends the wait
    early. Inside ``Outage.fail_fast``, an outage also ends it."""
    wait_interruptibly(lambda left: bool(wait([call], left).done), seconds)


def call_each(
    client: Client,
    window: int,
    method: Callable[..., T],
    arguments: Iterable[tuple[Any, ...]],
    **options: Any,
) -> list[T]:
    """Calls ``method`` once for each tuple of arguments, with up to ``window`` calls in progress at a time.
    Concurrent calls share round trips and disk syncs. Returns the results in order, or raises the first
    error."""
    calls: deque[Future[T]] = deque()
    results = []

    def finish_first() -> None:
        wait_for_call(calls[0], None)
        results.append(calls.popleft().result())

    try:
        for call_arguments in arguments:
            calls.append(client.submit(method, *call_arguments, **options))
            if len(calls) == window:
                finish_first()
        while calls:
            finish_first()
    finally:
        for call in calls:
            call.cancel()
    return results
