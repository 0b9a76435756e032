"""The model of sorted maps and sorted sets. A sorted set is treated as a map without values."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Any, Final

from quorate.bench.verify.checker.calls import Call, from_plain, to_plain
from quorate.bench.verify.checker.kind import Shape
from quorate.bench.verify.checker.moves import (
    NULL,
    BadResult,
    Effect,
    Model,
    State,
    bool_result,
    change_step,
    filter_effect,
    freeze,
    frozen_list,
    query_effect,
    require_int,
    revision,
)
from quorate.primitives.wire.codec import encode_key

Entries = tuple[tuple[bytes, str, str], ...]
"""All entries in sorted order, as (encoded key, key as canonical JSON text, value as canonical JSON text)."""

QUERIES: Final = {
    "first": Shape(0, 0, True),
    "last": Shape(0, 0, True),
    "floor": Shape(1, 1, True),
    "ceiling": Shape(1, 1, True),
    "lower": Shape(1, 1, True),
    "higher": Shape(1, 1, True),
    "contains": Shape(1, 1, True),
    "size": Shape(0, 0, True),
    "listed": Shape(0, 0, True),
}
CHANGES: Final = {
    "pop_first": Shape(0, 0),
    "pop_last": Shape(0, 0),
    "remove": Shape(1, 1),
    "clear": Shape(0, 0),
}


class OrderModel(Model):
    """The model of a sorted map or set. A state is (entries, last known revision)."""

    initial: State = ((), 0)

    def __init__(self, calls: list[Call], *, has_values: bool) -> None:
        self._appends: Final = [call for call in calls if call.op == "append" and call.outcome == "ok"]
        self._has_values: Final = has_values

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "size":
                size = require_int(call, call.result)
                return query_effect(lambda state: len(state[0]) == size)
            case "listed":
                listed = frozen_list(call, call.result)
                return query_effect(lambda state: tuple(map(self._format_entry, state[0])) == listed)
            case "append":
                return self._append(call)
            case "retain_all":
                kept = frozen_list(call, call.args[0], "the elements")
                return filter_effect(call, lambda entry: entry[1] in kept)
            case "clear":
                return Effect(change_step(lambda entries: (), revision(call)), lazy=False)
            case "pop_first" | "pop_last":
                return self._pop(call)
            case "first" | "last" | "floor" | "ceiling" | "lower" | "higher":
                return self._find(call)
        key = _encode_call_key(call)
        if call.op == "contains":
            is_present = bool_result(call)
            return query_effect(lambda state: (_value(state[0], key) is not None) is is_present)
        if call.op == "get":
            value = freeze(call.result)
            return query_effect(lambda state: (_value(state[0], key) or NULL) == value)
        if call.op == "put":
            put = (key, freeze(call.args[0]), freeze(call.args[1]))
            return Effect(change_step(lambda entries: _with_entry(entries, put), revision(call, result=True)))
        adds = call.op == "add"
        if not call.is_unknown and not bool_result(call):
            return query_effect(lambda state: (_value(state[0], key) is not None) is adds)
        if adds:
            new = (key, freeze(call.args[0]), freeze(True))
            add = change_step(
                lambda held: None if _value(held, key) else _with_entry(held, new), revision(call)
            )
            return Effect(add)
        remove = change_step(
            lambda held: _without_key(held, key) if _value(held, key) else None, revision(call)
        )
        return Effect(remove)

    def _append(self, call: Call) -> Effect:
        """Returns the effect of an ``append``. The returned key must be new. It must also be higher than the
        keys of all earlier appends with the same prefix."""
        if call.is_unknown:  # No caller learned the key, so no other call refers to it.
            return query_effect(lambda state: True)
        prefix, key = call.args[0], call.result
        if not isinstance(prefix, str) or not isinstance(key, str):
            raise BadResult(call, "its prefix and its result must be texts")
        others = (one for one in self._appends if one.args[0] == prefix and one.line < call.line)
        if not key.startswith(prefix) or any(
            other.result == key or ((other.end_line or 0) < call.line and str(other.result) > key)
            for other in others
        ):
            return query_effect(lambda state: False)
        new = (encode_key(key), freeze(key), freeze(call.args[1] if self._has_values else True))
        return Effect(change_step(lambda entries: _with_entry(entries, new), None))

    def _pop(self, call: Call) -> Effect:
        end = 0 if call.op == "pop_first" else -1
        if call.is_unknown:
            step = change_step(
                lambda entries: _without_key(entries, entries[end][0]) if entries else None, None
            )
            return Effect(step, lazy=False)
        returned = freeze(call.result)
        if returned == NULL:
            return query_effect(lambda state: not state[0])

        def pop_entry(entries: Entries) -> Entries | None:
            is_match = bool(entries) and self._format_entry(entries[end]) == returned
            return _without_key(entries, entries[end][0]) if is_match else None

        return Effect(change_step(pop_entry, revision(call)))

    def _find(self, call: Call) -> Effect:
        returned = freeze(call.result)
        key = _encode_call_key(call) if call.args else b""

        def matches_result(state: State) -> bool:
            entries: Entries = state[0]
            index = {
                "first": 0,
                "last": len(entries) - 1,
                "floor": bisect_right(entries, key, key=_sort_key) - 1,
                "ceiling": bisect_left(entries, key, key=_sort_key),
                "lower": bisect_left(entries, key, key=_sort_key) - 1,
                "higher": bisect_right(entries, key, key=_sort_key),
            }[call.op]
            return (self._format_entry(entries[index]) if 0 <= index < len(entries) else NULL) == returned

        return query_effect(matches_result)

    def _format_entry(self, entry: tuple[bytes, str, str]) -> str:
        """The entry as a call returns it."""
        return f"[{entry[1]},{entry[2]}]" if self._has_values else entry[1]

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{key}: {value}" for _, key, value in state[0]) + "}"


def _sort_key(entry: tuple[bytes, str, str]) -> bytes:
    return entry[0]


def _encode_call_key(call: Call) -> bytes:
    """Returns the call's key argument, encoded for sorting."""
    key: Any = from_plain(to_plain(call.args[0]))
    try:
        return encode_key(key)
    except TypeError as error:
        raise BadResult(call, str(error)) from None


def _value(entries: Entries, key: bytes) -> str | None:
    return next((value for entry_key, _, value in entries if entry_key == key), None)


def _without_key(entries: Entries, key: bytes) -> Entries:
    return tuple(entry for entry in entries if entry[0] != key)


def _with_entry(entries: Entries, entry: tuple[bytes, str, str]) -> Entries:
    return tuple(sorted((*_without_key(entries, entry[0]), entry)))
