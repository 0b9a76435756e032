"""Checks that each watch delivered every change once, in order and without a gap.

A watch consists of the ``open`` and ``next`` calls of one process, or of several processes with the same
``watch`` field. Between its first and last event in a partition, a watch must deliver everything that
happened in that partition. That includes every event that another watch delivered, and every change whose
revision is known. Each ``next`` of unknown outcome excuses one missing event, because that event may have
been delivered but not recorded.

Watches of maps, sets and registers can be recorded:

- ``open(kind[, after])`` begins a watch, above the revision ``after`` if that is given. The field ``key``
  says that only this key is watched, and ``"pinned": true`` that all keys are in one partition.
- ``next()`` returns an object with ``kind``, ``key``, ``value``, ``revision`` and ``partition``. The kind is
  ``put``, ``removed``, ``expired``, ``cleared``, ``deleted``, ``listed`` or ``progress``. If no event of an
  object has a partition, there is only one.
- After a ``next`` that ended with ``info`` or did not end, the watch may continue in a new process with the
  same ``watch``. A ``next`` that ended with ``fail`` took no event.

A watch with ``after`` must also deliver everything between that revision and its first event. If no watch
delivered any event for a key, the checker notices its missing events only if all keys are in one partition.
Each ``put`` or ``removed`` event must be matched to a different call that can have caused it (``makers.py``).
A ``removed`` or ``expired`` key must have been put before.

An ``open`` with ``silence_ms`` says that the program reads without a pause, and reaches every node that the
writers reach. The watch must then not fall silent for that long while writes succeed (``silences.py``).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.events import (
    CONTENT_EVENTS,
    LISTED,
    PROGRESS,
    REMOVAL_EVENTS,
    Change,
    Event,
    change_of,
    event_of,
)
from quorate.bench.verify.checker.makers import Conflict, find_conflict
from quorate.bench.verify.checker.moves import ABSENT, BadResult, freeze, require_int
from quorate.bench.verify.checker.objects import Finding, call_position
from quorate.bench.verify.checker.silences import Silences

WATCHED: Final = ("map", "set", "register")
KEYED: Final = {*CONTENT_EVENTS, *REMOVAL_EVENTS}
"""The kinds of events that concern a single key."""


_EventKey = tuple[int, int, str]
"""The partition, revision and key that identify an event."""


class _Watch:
    """The events of one watch."""

    def __init__(self, name: str, open_call: Call) -> None:
        self.name: Final = name
        self.object_kind: Final = str(open_call.args[0])
        self.object: Final = open_call.name
        self.opened: Final = open_call
        self.after: Final[int | None] = (
            require_int(open_call, open_call.args[1], "after") if open_call.args[1:] else None
        )
        self.key: Final = freeze(open_call.extra["key"]) if "key" in open_call.extra else None
        """The watched key as canonical JSON text, or None if the watch covers all keys."""
        self.is_pinned: Final = open_call.extra.get("pinned") is True
        self.delivered: list[Event] = []
        """All delivered events, except those of the initial listing."""
        self.events: list[Event] = []
        """The events that are changes."""
        self.reached: dict[int, int] = {}
        """For each partition, the revision up to which the watch claims to have delivered everything."""
        self.losses: list[int] = []
        """The positions in ``delivered`` at which an event may be missing from the record. There is one for
        each ``next`` call of unknown outcome."""

    def title(self) -> str:
        return f"watch {self.name} of {self.object_kind} {self.object}"


class _Violation(Exception):
    """A watch delivered something impossible."""

    def __init__(self, reason: str, *calls: Call) -> None:
        super().__init__(reason)
        self.calls: Final = calls


def check_watches(calls: Sequence[Call]) -> Iterator[Finding]:
    """The verdict on each watch. Raises BadResult."""
    watches = _collect_watches(calls)
    for kind, name in {(watch.object_kind, watch.object) for watch in watches}:
        object_watches = [watch for watch in watches if (watch.object_kind, watch.object) == (kind, name)]
        facts = _Facts(object_watches, [call for call in calls if call.kind == kind and call.name == name])
        for watch in object_watches:
            try:
                facts.check(watch)
            except _Violation as violation:
                yield Finding(
                    watch.title(), len(watch.events), str(violation), violation.calls[0], violation.calls
                )
            else:
                yield Finding(watch.title(), len(watch.events))


def _collect_watches(calls: Sequence[Call]) -> list[_Watch]:
    watches: dict[str, _Watch] = {}
    for call in calls:
        if call.kind != "watch" or call.outcome == "fail":
            continue
        name = str(call.extra.get("watch", call.process.partition("#")[0]))
        if call.is_unknown:
            if call.op == "next" and name in watches:
                watches[name].losses.append(len(watches[name].delivered))
        elif call.op == "open":
            if call.args[0] not in WATCHED:
                raise BadResult(call, f"only these can be watched: {', '.join(WATCHED)}")
            watches.setdefault(name, _Watch(name, call))
        elif name not in watches:
            raise BadResult(call, f"the watch {name!r} was not opened")
        else:
            _record_event(watches[name], event_of(call))
    return list(watches.values())


def _record_event(watch: _Watch, event: Event) -> None:
    if event.kind == LISTED:
        return
    watch.reached[event.partition] = max(watch.reached.get(event.partition, 0), event.revision)
    watch.delivered.append(event)
    if event.kind != PROGRESS:
        watch.events.append(event)


class _Facts:
    """Everything that is known about a watched object from its watches and its writers."""

    def __init__(self, watches: Sequence[_Watch], calls: Sequence[Call]) -> None:
        self.partitions: Final[dict[str, int]] = {}
        self.deliveries: Final[dict[tuple[int, int, str], Event]] = {}
        """The first recorded delivery of each event, keyed by partition, revision and key."""
        self._first_delivery_lines: Final[dict[int, int]] = {}
        """The earliest history line at which any watch received each event. The key is ``event.call.line`` of
        the event in ``deliveries``."""
        for watch in watches:
            for event in watch.events:
                first = self.deliveries.setdefault((event.partition, *event.place), event)
                self.partitions.setdefault(event.key, event.partition)
                line, end = first.call.line, event.call.end_line or 0
                self._first_delivery_lines[line] = min(self._first_delivery_lines.get(line, end), end)
        self._single_partition: Final = _only_partition(watches)
        self.changes: Final[dict[str, list[Change]]] = {}
        self.placed: Final[dict[tuple[int, str], Change]] = {}
        unplaced: dict[str, list[Change]] = {}
        for change in map(change_of, calls):
            if change is None:
                continue
            self.changes.setdefault(change.key, []).append(change)
            position = call_position(change.call)
            if position is not None:
                self.placed[position, change.key] = change
            else:
                unplaced.setdefault(change.key, []).append(change)
        self._unplaced: Final = unplaced
        self._silences: Final = Silences(self.changes, self.placed, self.partitions)
        self._conflicts: Final = list(self._find_conflicts())

    def _find_conflicts(self) -> Iterator[Conflict]:
        """The conflicts among the events of each partition."""
        partitions: dict[int, list[Event]] = {}
        for event in self.deliveries.values():
            if event.kind in CONTENT_EVENTS:
                partitions.setdefault(event.partition, []).append(event)
        for events in partitions.values():
            events.sort(key=lambda event: event.revision)
            first_conflict = find_conflict(events, self._first_delivery_lines, self.placed, self._unplaced)
            if first_conflict is not None:
                yield first_conflict

    def check(self, watch: _Watch) -> None:
        """Checks one watch against the known facts. Raises _Violation."""
        last: dict[int, Event] = {}
        seen: set[tuple[int, int, str]] = set()
        for event in watch.delivered:
            before = last.get(event.partition)
            if event.kind != PROGRESS:
                self._check_order(watch, event, before, seen)
                self._check_content(event)
                seen.add((event.partition, *event.place))
            if before is None or event.revision >= before.revision:
                last[event.partition] = event
        self._check_gaps(watch, seen)
        event_lines = {event.call.line for event in watch.events}
        for known_conflict in self._conflicts:
            if known_conflict.calls[0].line in event_lines:
                raise _Violation(known_conflict.reason, *known_conflict.calls)
        if "silence_ms" in watch.opened.extra:
            self._check_silence(watch, watch.opened.extra["silence_ms"] * 1000)

    def _check_silence(self, watch: _Watch, limit_us: int) -> None:
        for event in watch.events:
            if (found := self._silences.find(event, watch.opened, limit_us)) is not None:
                cause, worked_us = found
                reason = f"fell silent: its partition took writes for {worked_us / 1e6:.1f} s before it got"
                raise _Violation(f"{reason} {event}", event.call, cause)

    def _check_order(
        self, watch: _Watch, event: Event, before: Event | None, seen: set[tuple[int, int, str]]
    ) -> None:
        """Checks that an event is not a duplicate. It must also come after the watch's start revision, and
        after the previous event ``before``."""
        if watch.key is not None and event.kind in KEYED and event.key != watch.key:
            raise _Violation(f"got {event}, but watches {watch.key} alone", event.call)
        if (event.partition, *event.place) in seen:
            raise _Violation(f"got {event} twice", event.call)
        if watch.after is not None and event.revision <= watch.after:
            raise _Violation(f"got {event}, but was opened after revision {watch.after}", event.call)
        if before is None or event.revision > before.revision:
            return
        if event.revision < before.revision or before.kind == PROGRESS:
            raise _Violation(f"got {event} after {before}", event.call, before.call)

    def _check_content(self, event: Event) -> None:
        """Checks that other watches saw the same event, and that a call which can have caused it began before
        it was delivered."""
        other = self.deliveries[event.partition, *event.place]
        if (other.kind, other.value) != (event.kind, event.value):
            raise _Violation(f"got {event}, but another watch got {other}", event.call, other.call)
        if event.kind in REMOVAL_EVENTS and not self._may_have_existed(event):
            raise _Violation(f"got {event}, but the key was not there", event.call)
        if event.kind not in CONTENT_EVENTS:
            return
        change = self.placed.get(event.place)
        if change is not None:
            if not change.can_write(event.value):
                raise _Violation(f"got {event}, but {change.call!r} caused it", event.call, change.call)
            causes = [change]
        else:
            causes = [one for one in self._unplaced.get(event.key, ()) if one.can_write(event.value)]
            if not causes:
                raise _Violation(f"got {event}, which was never written", event.call)
        if all(one.call.line > (event.call.end_line or 0) for one in causes):
            raise _Violation(f"got {event} before it was written", event.call, causes[0].call)

    def _may_have_existed(self, event: Event) -> bool:
        """Whether the key may have been present before this event removed it."""
        for change in self.changes.get(event.key, ()):
            position = call_position(change.call)
            is_before = position < event.revision if position is not None else True
            if change.value != ABSENT and is_before and change.call.line < (event.call.end_line or 0):
                return True
        return False

    def _check_gaps(self, watch: _Watch, seen: set[tuple[int, int, str]]) -> None:
        """Checks that the watch missed no event. Events that a ``next`` of unknown outcome may have taken are
        excused."""
        first: dict[int, int] = {}
        for event in watch.events:
            first.setdefault(event.partition, event.revision)
        missing: dict[_EventKey, Call] = {}

        def require_event(event_key: _EventKey, call: Call, low: int) -> None:
            partition, revision, key = event_key
            is_watched = watch.key in (None, key) and low <= revision <= watch.reached.get(partition, 0)
            if is_watched and event_key not in seen:
                missing.setdefault(event_key, call)

        for delivered_key, event in self.deliveries.items():
            low = first.get(delivered_key[0], 1 << 62) if watch.after is None else watch.after + 1
            require_event(delivered_key, event.call, low)
        open_line = watch.opened.end_line or 0
        for (revision, key), change in self.placed.items():
            partition = self.partitions.get(key, self._single_partition)
            if partition is not None and change.call.result is not False:
                low = first.get(partition, 1 << 62) if watch.after is None else watch.after + 1
                low = 0 if change.call.line > open_line and watch.after is None else low
                require_event((partition, revision, key), change.call, low)
        gap = _find_gap(watch, missing)
        if gap is None:
            return
        partition, revision, key = gap
        later = next((one.call for one in watch.events if one.revision > revision), watch.opened)
        where = f"{key} at revision {revision}" if key != "null" else f"revision {revision}"
        raise _Violation(f"missed {where}, but got revision {watch.reached[partition]}", later, missing[gap])


def _only_partition(watches: Sequence[_Watch]) -> int | None:
    """Returns the object's partition if it is known to have only one, and otherwise None. It has only one if
    a watch says that it is pinned, or if no event names a partition."""
    partitions = {event.partition for watch in watches for event in watch.delivered}
    is_single = any(watch.is_pinned for watch in watches) or not any(
        "partition" in event.call.result for watch in watches for event in watch.delivered
    )
    return partitions.pop() if is_single and len(partitions) == 1 else None


def _find_gap(watch: _Watch, missing: Iterable[_EventKey]) -> _EventKey | None:
    """Returns the first missing event that cannot be excused, or None. A ``next`` call of unknown outcome may
    have taken one event, so each such call excuses one missing event that fits at its position. If several
    missing events fit, the call excuses the one that had to be delivered first."""
    waiting = (
        sorted((*_delivery_bounds(watch, event_key), event_key) for event_key in missing)
        if watch.losses
        else []
    )
    if not waiting:
        return next(iter(missing), None)
    for loss in watch.losses:
        fitting = [one for one in waiting if one[0] <= loss <= one[1]]
        if fitting:
            waiting.remove(min(fitting, key=lambda one: one[1]))
    return waiting[0][2] if waiting else None


def _delivery_bounds(watch: _Watch, event_key: _EventKey) -> tuple[int, int]:
    """Returns the minimum and the maximum number of delivered events that can precede a missing event."""
    partition, revision, _ = event_key
    least, most = 0, len(watch.delivered)
    for index, event in enumerate(watch.delivered):
        if event.partition != partition:
            continue
        is_progress = event.kind == PROGRESS
        if event.revision < revision and not is_progress:
            least = index + 1
        if event.revision > revision or (is_progress and event.revision == revision):
            most = min(most, index)
    return least, most
