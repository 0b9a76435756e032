"""Cancels blocking calls whose requests have gone unanswered for too long; see ``router/client/overdue.py``.

Calls set no timers. While any call runs, one task polls all requests. The context variable ``WAITERS`` tells
each request which calls are waiting for it. The calls of one thread on one primitive form a *lane*, and run
in order. A call that is queued in its lane has no request yet. Its timeout runs while an earlier call in that
lane gets no answer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextvars import Context
from typing import Final

import trio

from quorate.primitives.handles.marks import READ_AND_WAIT, WAIT
from quorate.router.blocking.calls import Call
from quorate.router.client.driver import ClientDriver
from quorate.router.client.overdue import Overdue


class CallTimeout:
    """Enforces the ``call_timeout`` of one blocking client. Only the client's thread may use it."""

    def __init__(
        self, seconds: float, driver: ClientDriver, tasks: trio.Nursery, cancel: Callable[[Call], object]
    ) -> None:
        self._overdue: Final = Overdue(seconds, driver)
        self._tasks: Final = tasks
        self._cancel: Final = cancel
        self._calls: Final[set[Call]] = set()
        self._is_polling = False
        self._stalled_seconds: dict[Call, float] = {}
        """For each call, how many seconds its lane has gone without an answer. A lane consists of the calls
        of one thread on one primitive."""
        self._timed_out_lanes: set[object] = set()
        """The lanes in which the last poll timed out a call. A lane consists of the calls of one thread on
        one primitive. These lanes still count as unanswered. The next call in such a lane sends a new
        request, but it has already waited as long as the call that timed out."""
        driver.has_call_timeout = True

    def begin(self, call: Call) -> None:
        """Starts tracking a call. The timeout applies only if the call has no timeout of its own and is not
        exempt."""
        is_limited = call.timeout is None and not call.outlasts_outages
        may_hold_up = (
            call.future is not None and call.turn is not None and call.turn.kind not in (WAIT, READ_AND_WAIT)
        )
        call.waiters = {call} if is_limited or may_hold_up else set()
        if is_limited:
            self._calls.add(call)
            if not self._is_polling:
                self._is_polling = True
                Context().run(self._tasks.start_soon, self._poll_loop)

    def end(self, call: Call) -> None:
        """Stops tracking a call. Tasks that the call has started may continue."""
        self._calls.discard(call)
        if call.waiters is not None:
            call.waiters.clear()

    async def _poll_loop(self) -> None:
        while self._calls:
            await trio.sleep(self._overdue.pause_s)
            for call in self._find_overdue_calls():
                self._cancel(call)
        self._is_polling = False

    def _find_overdue_calls(self) -> set[Call]:
        waits = self._overdue.look()
        silent_lanes = self._timed_out_lanes | _list_lanes(
            wait.waiter for wait in waits if wait.is_unanswered
        )
        queued_calls = {wait.waiter for wait in waits if wait.is_in_line}
        self._stalled_seconds = {
            call: self._stalled_seconds.get(call, 0.0) + self._overdue.pause_s
            for call in (self._calls - queued_calls if silent_lanes else ())
            if silent_lanes & _list_lanes([call])
        }
        overdue_calls = {
            call for call, seconds in self._stalled_seconds.items() if seconds >= self._overdue.seconds
        }
        overdue_calls |= {wait.waiter for wait in waits if wait.is_overdue} & self._calls
        self._timed_out_lanes = _list_lanes(overdue_calls)
        return overdue_calls


def _list_lanes(calls: Iterable[Call]) -> set[object]:
    return {(call.caller, place) for call in calls if call.turn is not None for place in call.turn.places}
