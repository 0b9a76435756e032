"""Ends the calls of a client that the cluster leaves unanswered, but not those that wait for other clients.

A request is overdue after ``call_timeout`` seconds. But a request for a grant or a watch may be silent for
hours on a healthy cluster. So the client *probes* their groups with a linearizable query, and they are
overdue only if that is. A lease would be too slow a sign, and a client that only watches has none.

Calls set no timers. While any call runs, one task looks at all requests ten times in each ``call_timeout``.
A request knows the calls that wait for it from the context variable ``WAITERS``.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from contextvars import Context
from typing import Final, NamedTuple

import trio

from quorate.primitives.errors import ClientClosed, Overloaded
from quorate.primitives.wire.records import Type
from quorate.router.blocking.calls import Call
from quorate.router.client.driver import ClientDriver
from quorate.router.session.calls import Call as Request

_LOOKS: Final = 10
_PAUSE_SECONDS_MIN: Final = 0.01


def check_call_timeout(seconds: float | None) -> float | None:
    """Returns ``seconds``. Raises ValueError unless it is None, or a finite number above 0."""
    is_number = isinstance(seconds, int | float) and not isinstance(seconds, bool)
    if seconds is not None and not (is_number and 0 < seconds < math.inf):
        raise ValueError(f"call_timeout is {seconds!r}; give a number of seconds above 0, or None")
    return seconds


class _Probe(NamedTuple):
    request: Request
    sent: float


class CallTimeout:
    """The ``call_timeout`` of one client. It belongs to the client's thread."""

    def __init__(
        self, seconds: float, driver: ClientDriver, tasks: trio.Nursery, cancel: Callable[[Call], object]
    ) -> None:
        self._seconds: Final = seconds
        self._driver: Final = driver
        self._tasks: Final = tasks
        self._cancel: Final = cancel
        self._calls: Final[set[Call]] = set()
        self._is_looking = False
        self._since: dict[tuple[Call, object, bool], float] = {}
        """When a call was first seen to wait for a request or a watch. The flag says whether other clients
        may delay that: a long wait for them must not count once the request is sent anew."""
        self._probes: dict[int, _Probe] = {}
        """The last probe of each group that calls wait for."""
        driver.has_call_timeout = True

    def begin(self, call: Call) -> None:
        """Applies the timeout to a call that has none of its own."""
        call.waiters = set()
        if call.timeout is None and not call.outlasts_outages:
            call.waiters.add(call)
            self._calls.add(call)
            if not self._is_looking:
                self._is_looking = True
                Context().run(self._tasks.start_soon, self._look_on)

    def end(self, call: Call) -> None:
        """Forgets a call. The tasks that it has started may go on."""
        self._calls.discard(call)
        if call.waiters is not None:
            call.waiters.clear()

    async def _look_on(self) -> None:
        pause, now = max(self._seconds / _LOOKS, _PAUSE_SECONDS_MIN), 0.0
        while self._calls:
            await trio.sleep(pause)
            now += pause  # Not the clock's time: after a pause of this process, answers may still be unread.
            for call in self._overdue(now):
                self._cancel(call)
        self._is_looking = False

    def _overdue(self, now: float) -> set[Call]:
        before, self._since = self._since, {}
        probes, self._probes = self._probes, {}
        overdue: set[Call] = set()
        for calls, awaited, slots in self._waits():
            # A list, since every group has to be probed.
            is_silent = not slots or any([self._is_silent(now, slot, probes) for slot in slots])  # noqa: C419
            for call in calls:
                key = call, awaited, bool(slots)
                since = self._since[key] = before.get(key, now)
                if is_silent and now >= since + self._seconds:
                    overdue.add(call)
        for probe in probes.values():
            self._driver.give_up(probe.request)
        return overdue

    def _waits(self) -> Iterator[tuple[set[Call], object, list[int]]]:
        """Yields each request or watch with the calls that wait for it. The slots are those to probe, if
        other clients may delay it."""
        requests, watches = self._driver.awaited()
        for request in requests:
            if request.waiters:
                is_in_line = request.may_await_grant and request.type != Type.CATALOG and request.sends > 0
                yield request.waiters, request, [request.slot] if is_in_line else []
        for watch in watches:
            if watch.waiters:
                yield watch.waiters, watch, watch.slots()

    def _is_silent(self, now: float, slot: int, earlier: dict[int, _Probe]) -> bool:
        """Whether the probe of a slot's group is overdue. Takes it from ``earlier``, or sends the next
        one."""
        driver = self._driver
        assert driver.core.shard_map is not None
        group = driver.core.shard_map.group(slot)
        probe = self._probes.get(group) or earlier.pop(group, None)
        if probe is None or (probe.request.done and now >= probe.sent + self._seconds / 2):
            with suppress(ClientClosed, Overloaded):  # The next look tries again.
                probe = _Probe(driver.core.catalog.probe(driver.begin(), slot), now)
                driver.follow(probe.request, lambda _: None)
        if probe is None:
            return False
        self._probes[group] = probe
        return not probe.request.done and now >= probe.sent + self._seconds
