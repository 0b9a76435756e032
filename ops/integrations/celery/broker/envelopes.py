"""A kombu message as a value in the cluster, and what its properties mean for its delivery."""

from __future__ import annotations

import time
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from kombu.utils.json import dumps, loads

from quorate.primitives.errors import TooLarge
from quorate.primitives.limits import VALUE_BYTES_MAX

PRIORITY_MAX: Final = 255
REVOKE_SECONDS: Final = 60.0
"""An expired Celery task stays this much longer. A worker that gets it marks its result as revoked, which
ends the caller's wait."""

_PROPERTIES: Final = (
    "app_id", "cluster_id", "correlation_id", "delivery_mode", "expiration", "message_id", "priority",
    "reply_to", "timestamp", "type", "user_id",
)  # fmt: skip
"""Those of AMQP. Celery also passes a task's other options as properties, and they need not be JSON."""
_FRAMING_BYTES: Final = 64
"""More than the encoding adds to the parts of an envelope."""


@dataclass(frozen=True, slots=True)
class Envelope:
    """A message that is ready to be stored."""

    value: dict[str, Any]
    """The body as it is, the routing key, and everything else as JSON."""
    priority: int
    delay: float
    """Seconds until consumers may get it."""
    ttl: float | None
    """Seconds for which it then waits for a consumer."""


def seal(message: dict[str, Any], exchange: str, key: str, eta_lead: float) -> Envelope:
    """Prepares a message for the cluster. Raises TooLarge, and ValueError for an invalid property."""
    body, headers, given = message["body"], message["headers"], message["properties"]
    body = body.encode() if isinstance(body, str) else bytes(body or b"")
    properties = {name: given[name] for name in _PROPERTIES if given.get(name) is not None}
    head = dumps({
        "exchange": exchange, "content_type": message["content_type"],
        "content_encoding": message["content_encoding"], "headers": headers, "properties": properties,
    })  # fmt: skip
    size = len(body) + len(head) + len(key.encode()) + _FRAMING_BYTES
    if size > VALUE_BYTES_MAX:
        what = f"the task {headers['task']!r}" if "task" in headers else "the message"
        raise TooLarge(
            f"{what} has {size:,} bytes, and a message can have {VALUE_BYTES_MAX:,} (1 MiB); store the data"
            " elsewhere and send its name, or compress it with compression='zlib'"
        )
    delay = max(0.0, _seconds_until(headers.get("eta")) - eta_lead)
    ttl = None
    if "expiration" in properties:
        ttl = max(0.0, _whole_number(properties, "expiration") / 1000)
        if "task" in headers and headers.get("expires"):
            delay = min(delay, ttl)
            ttl += REVOKE_SECONDS - delay
    priority = min(max(_whole_number(properties, "priority"), 0), PRIORITY_MAX)
    return Envelope({"key": key, "head": head, "body": body}, priority, delay, ttl)


def unseal(value: Any) -> dict[str, Any]:
    """Returns the arguments of a ``kombu.Message``. Raises ValueError if :func:`seal` did not make the
    value."""
    try:
        head = loads(value["head"])
        return {
            "body": value["body"], "content_type": head["content_type"],
            "content_encoding": head["content_encoding"], "headers": dict(head["headers"]),
            "properties": dict(head["properties"]),
            "delivery_info": {"exchange": head["exchange"], "routing_key": value["key"]},
        }  # fmt: skip
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(f"it is not a kombu message ({error!r})") from error


def shorter(first: float | None, second: float | None) -> float | None:
    """Returns the shorter of two times to live. None means no limit."""
    return first if second is None else second if first is None else min(first, second)


def _whole_number(properties: dict[str, Any], name: str) -> int:
    value = properties.get(name, 0)
    try:
        return int(value)
    except (OverflowError, TypeError, ValueError):
        raise ValueError(f"the message's {name} is {value!r}; set it to a whole number") from None


def _seconds_until(eta: object) -> float:
    """Returns 0 unless ``eta`` is a time with a zone. The worker then judges the header itself."""
    if not isinstance(eta, str):
        return 0.0
    try:
        due = datetime.fromisoformat(eta)
    except ValueError:
        return 0.0
    return 0.0 if due.tzinfo is None else due.timestamp() - time.time()
