"""Converts a kombu message to and from a value in the cluster, and derives its priority, delay and time to
live."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from kombu.utils.json import dumps, loads

from quorate.ops.integrations.clients import SECONDS_MAX, time_to_live
from quorate.ops.integrations.parts import BYTES_MAX, is_reference
from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.limits import VALUE_BYTES_MAX

PRIORITY_MAX: Final = 255

_PROPERTIES: Final = (
    "app_id",
    "cluster_id",
    "correlation_id",
    "delivery_mode",
    "expiration",
    "message_id",
    "priority",
    "reply_to",
    "timestamp",
    "type",
    "user_id",
)
"""The names of the standard AMQP properties. Only these properties are stored. Celery also passes a task's
other options as properties, but those may not be JSON-serializable."""
_TTL_MIN: Final = 0.001
_FRAMING_BYTES: Final = 64
"""An upper bound on the bytes that encoding adds to the fields of an envelope."""


@dataclass(frozen=True, slots=True)
class Envelope:
    """A message that is ready to be stored."""

    value: dict[str, Any]
    """The dict to store. ``body`` is the unchanged body, ``key`` is the routing key, and ``head`` has
    everything else as JSON."""
    headers: Mapping[str, Any]
    priority: int
    due_in: float
    """Seconds until the message's ETA."""
    delay: float
    """Seconds until consumers may receive the message."""
    ttl: float | None
    """Seconds for which the message waits for a consumer after its delay; None means no limit."""

    @property
    def size(self) -> int:
        """An upper bound on the size of the encoded value, in bytes."""
        value = self.value
        return len(value["body"]) + len(value["head"]) + len(value["key"].encode()) + _FRAMING_BYTES

    @property
    def is_large(self) -> bool:
        return self.size > VALUE_BYTES_MAX

    def join_head_and_body(self) -> bytes:
        """Returns the bytes to store for a large message, which are later split into parts. They are the JSON
        head, a zero byte and the body. JSON never contains a zero byte."""
        return b"\0".join((self.value["head"].encode(), self.value["body"]))

    def make_stub(self, reference: bytes) -> dict[str, Any]:
        """Returns a small placeholder to queue instead of a large message. ``reference`` points to the parts
        in which the real message is stored. The placeholder keeps only the headers that are needed to list
        tasks."""
        listed_headers = {name: self.headers[name] for name in ("id", "task", "eta") if name in self.headers}
        return {"key": self.value["key"], "head": dumps({"headers": listed_headers}), "parts": reference}

    def submit_options(self, queue_ttl: float | None) -> dict[str, Any]:
        """Returns the options of ``WorkQueue.submit``."""
        ttl = min_ttl(self.ttl, queue_ttl)
        ttl = None if ttl is None else time_to_live(self.delay + max(ttl, _TTL_MIN))
        return {"priority": self.priority, "delay": self.delay, "ttl": ttl}


def build_envelope(message: dict[str, Any], exchange: str, key: str, eta_lead: float) -> Envelope:
    """Prepares a message for the cluster. Raises TooLarge, and ValueError for an invalid property."""
    body, headers, all_properties = message["body"], message["headers"], message["properties"]
    body = body.encode() if isinstance(body, str) else bytes(body or b"")
    properties = {name: all_properties[name] for name in _PROPERTIES if all_properties.get(name) is not None}
    head = dumps(
        {
            "exchange": exchange,
            "content_type": message["content_type"],
            "content_encoding": message["content_encoding"],
            "headers": headers,
            "properties": properties,
        }
    )
    due_in = max(0.0, _seconds_until(headers.get("eta")) or 0.0)
    delay = min(max(0.0, due_in - eta_lead), SECONDS_MAX)
    ttl = None
    if "expiration" in properties:
        ttl = max(0.0, _read_int_property(properties, "expiration") / 1000)
        if expires := task_fields(message).get("expires"):
            # Give an expiring task no TTL. It must reach a worker even after it expires, because only a
            # worker can mark it as revoked.
            delay, ttl = min(delay, max(ttl, _seconds_until(expires) or 0.0)), None
    priority = min(max(_read_int_property(properties, "priority"), 0), PRIORITY_MAX)
    value = {"key": key, "head": head, "body": body}
    envelope = Envelope(value, headers, priority=priority, due_in=due_in, delay=delay, ttl=ttl)
    if envelope.size > BYTES_MAX:
        description = f"the task {headers['task']!r}" if "task" in headers else "the message"
        raise TooLarge(
            f"{description} has {envelope.size:,} bytes, and a message can have 64 MiB;"
            " store the data elsewhere and send its name, or compress it with compression='zlib'"
        )
    return envelope


def task_fields(message: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the fields of a Celery task, such as ``id`` and ``expires``. Returns an empty mapping for any
    other message.

    With ``task_protocol = 1`` they are in the body, which this function reads only if it is plain JSON."""
    fields: Any = message["headers"]
    if "task" not in fields and message["content_type"] == "application/json":
        try:
            fields = json.loads(message["body"] or "")
        except ValueError:  # The body is compressed, or its content type is wrong.
            return {}
    return fields if isinstance(fields, Mapping) and "task" in fields and "id" in fields else {}


def headers_of(value: Any) -> dict[str, Any]:
    """Returns the headers of a stored message or of its stub. Returns an empty dict if the value is
    neither."""
    try:
        return dict(loads(value["head"])["headers"])
    except KeyError, TypeError, ValueError:
        return {}


def reference_in(value: Any) -> bytes | None:
    """If ``value`` is the placeholder of a large message, returns the reference to the message's stored
    parts. Otherwise returns None."""
    reference = value.get("parts") if isinstance(value, dict) else None
    return reference if is_reference(reference) else None


def restore_value(stub: Any, content: bytes | None) -> dict[str, Any] | None:
    """Rebuilds a large message's value from its stub and the content of its parts. Returns None if the parts
    are gone."""
    if content is None:
        return None
    head, _, body = content.partition(b"\0")
    return {"key": stub["key"], "head": head.decode(), "body": body}


def decode_message(value: Any) -> dict[str, Any]:
    """Returns the arguments of a ``kombu.Message``. Raises ValueError if :func:`build_envelope` did not make
    the value."""
    try:
        head = loads(value["head"])
        return {
            "body": value["body"],
            "content_type": head["content_type"],
            "content_encoding": head["content_encoding"],
            "headers": dict(head["headers"]),
            "properties": dict(head["properties"]),
            "delivery_info": {"exchange": head["exchange"], "routing_key": value["key"]},
        }
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(f"it is not a kombu message ({error!r})") from error


def min_ttl(first: float | None, second: float | None) -> float | None:
    """Returns the shorter of two times to live. None means no limit."""
    return first if second is None else second if first is None else min(first, second)


def _read_int_property(properties: dict[str, Any], name: str) -> int:
    value = properties.get(name, 0)
    try:
        return int(value)
    except OverflowError, TypeError, ValueError:
        raise ValueError(f"the message's {name} is {value!r}; set it to a whole number") from None


def parse_time(header: object) -> datetime | None:
    """Parses a header as an ISO time, or returns None if it is not one. Like a Celery worker, this treats a
    time without a zone as UTC."""
    try:
        moment = datetime.fromisoformat(header) if isinstance(header, str) else None
    except ValueError:
        return None
    return moment.replace(tzinfo=UTC) if moment is not None and moment.tzinfo is None else moment


def _seconds_until(header: object) -> float | None:
    moment = parse_time(header)
    return None if moment is None else moment.timestamp() - time.time()
