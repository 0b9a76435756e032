"""Lets all integrations in a process, such as Celery and Django, share their Quorate clients. Also validates
the integrations' settings.

A different cluster may appear at a client's addresses, for example when ``quorate dev`` restarts with new
data. The client is then *replaced*: it is closed, and the integrations continue with a new client. See
:class:`SharedHandles`.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, Generic, TypeVar

from quorate.primitives.errors import ClientClosed, QuorateError
from quorate.primitives.wire.limits import TTL_MS_MAX
from quorate.router.blocking.client import connect, fail_client, get_cluster_mismatch
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.waits import wait_interruptibly

T = TypeVar("T")
R = TypeVar("R")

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

logger: Final = logging.getLogger("quorate.clients")

_clients: Final[dict[object, Client]] = {}
"""The shared clients. An original client's key is its URL and options. When a client is replaced, the new
client is stored with the old client as its key."""
_replaced_clients: Final[set[Client]] = set()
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
    call, and reconnects after a fork. It stays open until the process exits or the client is replaced. Raises
    ValueError for an invalid URL or option."""
    options = _defaults | {name: settings[name] for name in CLIENT_OPTIONS if name in settings}
    key: object = (url, *options.items())
    # This takes no lock, since a fork could copy a held lock. If two threads race, the extra client is simply
    # dropped, and it has not connected yet.
    while is_replaced(client := _clients.get(key) or _clients.setdefault(key, connect(url, **options))):
        key = client
    return client


def is_replaced(client: Client) -> bool:
    """Whether a shared client is obsolete because a different cluster now answers at its addresses. If so,
    closes the client. Any thread may call this function. It neither waits nor connects."""
    mismatch = None if client in _replaced_clients else get_cluster_mismatch(client)
    if mismatch is not None:
        _replaced_clients.add(client)
        logger.warning("another cluster has taken the addresses of a client, so a new one is opened")
        fail_client(client, ClientClosed(str(mismatch)))
    return client in _replaced_clients


@contextmanager
def suppress_if_replaced(client: Client) -> Iterator[None]:
    """Suppresses the block's error if a call failed because ``client`` was replaced. The caller then repeats
    the block with the new client. That is safe: no call of the block has reached the new cluster."""
    try:
        yield
    except QuorateError:
        if not is_replaced(client):
            raise


class SharedHandles(Generic[T]):
    """The handles that an integration opens with a shared client. They are reopened when that client is
    replaced."""

    def __init__(self, url: str | None, settings: Mapping[str, Any], opener: Callable[[Client], T]) -> None:
        """Raises the errors of :func:`shared_client` and of ``opener``."""
        self._get_client: Final = partial(shared_client, url, dict(settings))
        self._opener: Final = opener
        self._defaults = dict(_defaults)
        self._client_and_handles = (client := self._get_client()), opener(client)

    def current(self) -> tuple[Client, T]:
        """Returns the current client and its handles, reopening them if the client was replaced."""
        if is_replaced(self._client_and_handles[0]) or self._defaults != _defaults:
            self._client_and_handles = (client := self._get_client()), self._opener(client)
            self._defaults = dict(_defaults)
        return self._client_and_handles

    def call(self, work: Callable[..., R], /, *arguments: Any, **options: Any) -> R:
        """Calls ``work`` with the handles and the given arguments. If the call fails because the client was
        replaced, repeats it with the new client's handles."""
        while True:
            client, handles = self.current()
            with suppress_if_replaced(client):
                return work(handles, *arguments, **options)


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
