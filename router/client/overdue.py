"""Detects overdue requests: requests that the cluster fails to answer in time. A request that is only waiting
for other clients is not overdue.

A request is overdue after ``call_timeout`` seconds. But a request for a grant or a watch may be silent for
hours on a healthy cluster. So the client *probes* the request's group with a linearizable query. Such a
request is overdue only if its probe is overdue. Lease renewals cannot serve as probes: they would reveal an
outage too slowly, and a client that only watches has no lease.

Calls set no timers. Instead, the client checks all requests ten times per ``call_timeout``.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import ClientClosed, Overloaded
from quorate.primitives.wire.durations import to_seconds
from quorate.primitives.wire.records import Type
from quorate.router.client.driver import ClientDriver
from quorate.router.session.calls import Call as Request

_POLLS_PER_TIMEOUT: Final = 10
_PAUSE_SECONDS_MIN: Final = 0.01


def check_call_timeout(timeout: Any) -> float | None:
    """Validates a ``call_timeout`` and returns it in seconds. None is returned unchanged. Raises ValueError
    if any other value is not a finite number above 0."""
    seconds: Any = to_seconds(timeout)
    is_number = isinstance(seconds, int | float) and not isinstance(seconds, bool)
    if seconds is not None and not (is_number and 0 < seconds < math.inf):
        raise ValueError(f"call_timeout is {seconds!r}; give a number of seconds above 0, or None")
    return None if seconds is None else float(seconds)


class _Probe(NamedTuple):
    request: Request
    sent: float


class Wait(NamedTuple):
    """The status of one caller that waits for a request or a watch."""

    waiter: Any
    awaited: Any
    is_in_line: bool
    """Whether the request may legitimately be waiting for other clients, as for a lock."""
    is_unanswered: bool
    """Whether the request has been waiting for the cluster's answer since the previous poll."""
    is_overdue: bool


class Overdue:
    """Detects the overdue requests of one client. Call :meth:`look` every ``pause_s`` seconds."""

    def __init__(self, seconds: float, driver: ClientDriver) -> None:
        self.seconds: Final = seconds
        self.pause_s: Final = max(seconds / _POLLS_PER_TIMEOUT, _PAUSE_SECONDS_MIN)
        self._driver: Final = driver
        self._now = 0.0
        """A virtual time that advances by ``pause_s`` with each poll. The real clock would mislead after this
        process was paused, when answers may have arrived but are still unread."""
        self._wait_started: dict[tuple[object, object, bool], float] = {}
        """The time at which each wait was first seen, by (waiter, request or watch, flag). The flag says
        whether the request may be waiting for other clients. It is part of the key so that the timeout starts
        over when a request is sent again after such a wait."""
        self._probes: dict[int, _Probe] = {}
        """The latest probe of each group, by group id. Only groups with waiting calls are included."""

    def look(self) -> list[Wait]:
        """Advances the time by ``pause_s``, sends any probes that are due, and returns the current waits."""
        now = self._now = self._now + self.pause_s
        previous_starts, self._wait_started = self._wait_started, {}
        previous_probes, self._probes = self._probes, {}
        waits: list[Wait] = []
        for waiters, awaited, slots in self._iter_waits():
            # Build a list, so that any() cannot short-circuit: every group has to be probed.
            is_silent = not slots or any([self._probe_group(now, slot, previous_probes) for slot in slots])  # noqa: C419
            for waiter in waiters:
                key = waiter, awaited, bool(slots)
                since = self._wait_started[key] = previous_starts.get(key, now)
                is_overdue = is_silent and now >= since + self.seconds
                waits.append(Wait(waiter, awaited, bool(slots), not slots and since < now, is_overdue))
        for probe in previous_probes.values():
            self._driver.give_up(probe.request)
        return waits

    def _iter_waits(self) -> Iterator[tuple[Collection[Any], object, list[int]]]:
        """Yields (waiting calls, request or watch, slots to probe) for each request or watch that calls wait
        for. The list of slots is empty unless the request or watch may be waiting for other clients."""
        requests, watches = self._driver.list_awaited()
        for request in requests:
            if request.waiters:
                is_in_line = request.may_await_grant and request.type != Type.CATALOG and request.sends > 0
                yield request.waiters, request, [request.slot] if is_in_line else []
        for watch in watches:
            if watch.waiters:
                yield watch.waiters, watch, watch.slots()

    def _probe_group(self, now: float, slot: int, previous_probes: dict[int, _Probe]) -> bool:
        """Returns whether the probe of a slot's group is overdue. Reuses the group's probe from
        ``previous_probes``, or sends a new probe if one is due."""
        driver = self._driver
        assert driver.core.shard_map is not None
        group = driver.core.shard_map.group(slot)
        probe = self._probes.get(group) or previous_probes.pop(group, None)
        if probe is None or (probe.request.done and now >= probe.sent + self.seconds / 2):
            with suppress(ClientClosed, Overloaded):  # The next poll tries again.
                probe = _Probe(driver.core.catalog.probe(driver.begin(), slot), now)
                driver.set_callback(probe.request, lambda _: None)
        if probe is None:
            return False
        self._probes[group] = probe
        return not probe.request.done and now >= probe.sent + self.seconds


class RequestTimeouts:
    """Enforces the ``call_timeout`` of an async client. Its driver calls :meth:`look` periodically."""

    def __init__(self, seconds: float, driver: ClientDriver) -> None:
        self._overdue: Final = Overdue(seconds, driver)
        self._driver: Final = driver

    def look(self) -> int:
        """Raises TimeoutError in the tasks of overdue requests. Returns the milliseconds until it should be
        called again."""
        overdue, driver = self._overdue, self._driver
        for wait in overdue.look():
            if wait.is_overdue:
                text = f"the cluster gave no answer within the call_timeout of {overdue.seconds:g} s"
                error = TimeoutError("; ".join(filter(None, (text, driver.describe_wait_reason()))))
                if isinstance(wait.awaited, Request):
                    driver.interrupt(wait.awaited, error)
                else:
                    wait.awaited.interrupt(error)
        return round(1000 * overdue.pause_s)
