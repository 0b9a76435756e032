"""Watch events, and the changes that may have caused them."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kinds import OPERATIONS
from quorate.bench.verify.checker.moves import ABSENT, BadResult, freeze, require_int

CONTENT_EVENTS: Final = ("put", "removed")
"""The kinds of events that a call on a single key can cause."""
REMOVAL_EVENTS: Final = ("removed", "expired")
"""The kinds of events that report the removal of a key."""
PROGRESS: Final = "progress"
"""The kind of event that reports no change. It only gives the revision up to which the watch has delivered
all events."""
LISTED: Final = "listed"
"""The kind of event for an entry that already existed when the watch began."""
EVENTS: Final = (*CONTENT_EVENTS, "expired", "cleared", "deleted", LISTED, PROGRESS)
UNKNOWN_VALUE: Final = "?"
"""A placeholder for a written value that is unknown. It matches any value."""


class Event(NamedTuple):
    """An event that a watch delivered."""

    call: Call
    kind: str
    key: str
    value: str
    revision: int
    partition: int

    @property
    def place(self) -> tuple[int, str]:
        """The event's position in its partition: its revision and key."""
        return self.revision, self.key

    def __str__(self) -> str:
        key = "" if self.key == "null" else f" {self.key}"
        value = f" = {self.value}" if self.value else ""
        return f"{self.kind}{key}{value} at revision {self.revision}"


class Change(NamedTuple):
    """The change that a call makes to one key, if the call takes effect."""

    call: Call
    key: str
    value: str
    """The value that the call writes, or ``ABSENT`` if it removes the key."""

    def can_write(self, value: str) -> bool:
        """Whether this change may have written ``value``."""
        return self.value in (value, UNKNOWN_VALUE)


def event_of(call: Call) -> Event:
    """Extracts the event from the result of a watch's ``next`` call. Raises BadResult."""
    returned = call.result
    if not isinstance(returned, dict) or not isinstance(returned.get("kind"), str):
        raise BadResult(call, "its result is to be an event: an object with kind, key, value and revision")
    if returned["kind"] not in EVENTS:
        raise BadResult(call, f"unknown kind of event {returned['kind']!r}: one of {', '.join(EVENTS)}")
    revision = require_int(call, returned.get("revision"), "the revision")
    partition = require_int(call, returned.get("partition", 0), "the partition")
    value = freeze(returned.get("value")) if returned["kind"] == "put" else ABSENT
    return Event(
        call,
        returned["kind"],
        freeze(returned.get("key")),
        value=value,
        revision=revision,
        partition=partition,
    )


def change_of(call: Call) -> Change | None:
    """Returns the change to one key that the call makes if it takes effect. Returns None if the call changes
    nothing, or clears all keys."""
    is_change = not OPERATIONS[call.kind][call.op].is_query and call.op != "clear"
    if not is_change or call.outcome == "fail":
        return None
    if call.result is False and (call.kind != "set" or call.op != "add"):
        return None
    key = freeze(None) if call.kind == "register" else freeze(call.args[0])
    if call.op in ("remove", "pop", "unset"):
        return Change(call, key, ABSENT)
    if call.kind == "set":
        return Change(call, key, freeze(None))
    if call.op == "increment":
        return Change(call, key, UNKNOWN_VALUE if call.is_unknown else freeze(call.result))
    values = call.args if call.kind == "register" else call.args[1:]
    return Change(call, key, freeze(values[1 if call.op == "compare_and_set" else 0]))
