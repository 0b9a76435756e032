"""Calls in a history, and the JSON form of their values."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from typing import Any, Final

READ_LEVELS: Final = ("linearizable", "sequential", "causal", "stale")
"""The consistency levels of queries. The first is the default."""


class Call:
    """One call of a process, from its ``invoke`` line in the history to the line that completed it."""

    __slots__ = (
        "args",
        "end_line",
        "end_us",
        "error",
        "extra",
        "kind",
        "line",
        "name",
        "op",
        "outcome",
        "position",
        "process",
        "read",
        "result",
        "start_us",
    )

    def __init__(
        self,
        process: str,
        start_us: int,
        kind: str,
        name: str,
        op: str,
        args: list[Any],
        read: str = READ_LEVELS[0],
        extra: Mapping[str, Any] | None = None,
        line: int = 0,
    ) -> None:
        self.process: Final = process
        self.start_us: Final = start_us
        self.kind: Final = kind
        self.name: Final = name
        self.op: Final = op
        self.args: Final = args
        self.read: Final = read
        self.extra: Final = dict(extra or {})
        """Optional fields: ``session``, ``bound_ms``, ``after``, ``watch``, ``key``, ``pinned``,
        ``until_us``, ``silence_ms``."""
        self.line: Final = line
        """The number of the history line on which the call began, counted from 1. The checker orders calls in
        time by line numbers."""
        self.end_line: int | None = None
        self.end_us: int | None = None
        """When the call ended, or None if its outcome is unknown."""
        self.outcome = "open"
        """``ok``: the call succeeded. ``fail``: it took no effect. ``info`` or ``open``: its outcome is
        unknown."""
        self.result: Any = None
        self.error: str | None = None
        self.position: int | None = None

    @property
    def is_unknown(self) -> bool:
        """Whether the call's outcome is unknown, so that it may take effect at any later time, or never."""
        return self.outcome in ("info", "open")

    def __repr__(self) -> str:
        args = ", ".join(json.dumps(to_plain(arg), ensure_ascii=False) for arg in self.args)
        returned = {"ok": json.dumps(to_plain(self.result), ensure_ascii=False), "fail": "failed"}
        return f"{self.process}: {self.op}({args}) → {returned.get(self.outcome, '?')}"


def to_plain(value: Any) -> Any:
    """The JSON form of a value: bytes as ``{"b64": …}``, records as objects, sequences as arrays."""
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, bytes):
        return {"b64": b64encode(value).decode()}
    if isinstance(value, Mapping):
        return {str(key): to_plain(content) for key, content in value.items()}
    if is_dataclass(value) and not isinstance(value, type):
        return {field.name: to_plain(getattr(value, field.name)) for field in fields(value)}
    if hasattr(value, "_asdict"):
        return to_plain(value._asdict())
    if isinstance(value, range):
        return {"start": value.start, "stop": value.stop}
    if isinstance(value, list | tuple | set | frozenset):
        return [to_plain(part) for part in value]
    return str(value)


def from_plain(value: Any) -> Any:
    """The inverse of :func:`to_plain` for bytes, objects and arrays. Raises ValueError."""
    if isinstance(value, list):
        return [from_plain(part) for part in value]
    if not isinstance(value, dict):
        return value
    if value.keys() == {"b64"} and isinstance(value["b64"], str):
        try:
            return b64decode(value["b64"], validate=True)
        except Base64Error as error:
            raise ValueError("the text under 'b64' is not base64") from error
    return {key: from_plain(part) for key, part in value.items()}
