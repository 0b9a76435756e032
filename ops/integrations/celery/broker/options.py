"""Reads and checks the settings of a kombu connection."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, fields
from difflib import get_close_matches
from typing import Any, Final

from quorate.ops.integrations.clients import CLIENT_OPTIONS
from quorate.ops.integrations.outages import default_timeout

_KOMBU_OPTIONS: Final = (
    "callback",
    "connect_retries_timeout",
    "errback",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
)
"""The transport options that kombu itself reads."""
_IGNORED_OPTIONS: Final = ("confirm_publish", "polling_interval", "visibility_timeout")
"""Options of other brokers that are accepted and ignored. Quorate always confirms publishes, pushes messages
instead of polling, and uses sessions instead of a visibility timeout."""


@dataclass(frozen=True, slots=True)
class Options:
    """The broker's own ``broker_transport_options``."""

    prefix: str = "celery/"
    """The prefix of the names of all the broker's primitives."""
    call_timeout: float = 30.0
    """A call to the cluster fails with a connection error after this many seconds."""
    eta_lead: float = 60.0
    """A worker prefetches a task this many seconds before the task's ETA. Until then, the task waits in the
    cluster."""
    attempts: int | None = None
    """The number of requeues after which a message becomes a dead letter. A rejected message becomes one at
    once. None means no limit and no dead letters. The option applies only to queues that do not exist yet."""
    together: tuple[tuple[str, str], ...] = ()
    """Pairs of (queue name, co-location key). A queue is co-located with the other primitives that have its
    key, so one transaction can change them and send a task. Users pass a dict."""
    _has_timeout: bool = False

    @property
    def timeout(self) -> float:
        """The timeout for a cluster call from the current thread. Unless the user has set ``call_timeout``,
        it depends on whether the thread is running a task."""
        return self.call_timeout if self._has_timeout else default_timeout(self.call_timeout)

    def __post_init__(self) -> None:
        if not isinstance(self.prefix, str) or not self.prefix.isprintable():
            raise _invalid_option_error("prefix", self.prefix, "printable text, such as 'celery/'")
        if not _is_seconds(self.call_timeout) or not self.call_timeout:
            raise _invalid_option_error("call_timeout", self.call_timeout, "a number of seconds above 0")
        if not _is_seconds(self.eta_lead):
            raise _invalid_option_error("eta_lead", self.eta_lead, "a number of seconds from 0")
        if self.attempts is not None and (type(self.attempts) is not int or self.attempts < 1):
            raise _invalid_option_error("attempts", self.attempts, "a whole number from 1, or None")


def _is_seconds(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and 0 <= value < math.inf


def _invalid_option_error(name: str, value: object, wanted: str) -> ValueError:
    return ValueError(f"the transport option {name!r} is {value!r}; set it to {wanted}")


def read_options(transport_options: Mapping[str, Any]) -> Options:
    """Returns the broker's options. Raises ValueError for an unknown name or an invalid value."""
    broker_names = [field.name for field in fields(Options) if not field.name.startswith("_")]
    known_names = [*broker_names, *CLIENT_OPTIONS]
    for name in transport_options:
        if name not in (*known_names, *_KOMBU_OPTIONS, *_IGNORED_OPTIONS):
            similar = get_close_matches(str(name), [*known_names, *_KOMBU_OPTIONS], n=1)
            remedy = (
                f"did you mean {similar[0]!r}?" if similar else f"remove it, or use {', '.join(known_names)}"
            )
            raise ValueError(f"Quorate has no transport option {name!r}; {remedy}")
    keys = transport_options.get("together", {})
    if not isinstance(keys, Mapping) or not all(isinstance(x, str) and x for x in (*keys, *keys.values())):
        raise _invalid_option_error(
            "together", keys, "a dict of queues and their keys, such as {'shipping': 'shop'}"
        )
    values = {name: transport_options[name] for name in broker_names if name in transport_options}
    values["together"] = (*keys.items(),)
    return Options(**values, _has_timeout="call_timeout" in transport_options)


def read_url(client: Any) -> str:
    """Returns the cluster's URL for a ``kombu.Connection``. Raises ValueError if the connection has a user, a
    password or SSL settings. Quorate does not use those, and ignoring them silently would be insecure."""
    if client.userid or client.password:
        raise ValueError(
            "Quorate takes no broker user or password; set the transport option 'token', or QUORATE_TOKEN"
        )
    if client.ssl:
        raise ValueError(
            "Quorate does not read broker_use_ssl; remove it, and use a URL such as"
            " quorates://HOST:PORT?ca=ca.crt"
        )
    host: str = client.hostname or "localhost"
    if "://" in host:
        return host
    # The application passed host, port and virtual host separately, not as a URL.
    scheme = "quorates" if client.transport_cls == "quorates" else "quorate"
    address = f"[{host}]" if ":" in host else host
    port = f":{client.port}" if client.port else ""
    return f"{scheme}://{address}{port}/{client.virtual_host.strip('/')}".removesuffix("/")
