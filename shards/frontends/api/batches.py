"""Runs the calls of ``SessionService.Batch``.

A new task and cancel scope would cost as much as the call itself, so each worker task and its scope are
reused for one call after another.

Any call may block for a long time, for example because its group is down. So calls never queue behind each
other: each begins at once, or is refused.

When the node stops, a session with a secret loses no call. Calls in flight end as usual. Waiting calls are
withdrawn. These calls and all later calls get the result ``repeat``, which tells the program to repeat them
at another node. A program can trigger the same behavior by half-closing the stream of such a session, when it
has its own reason to move.

A *bound wait* is a call that has had an effect and now waits, such as a message that awaits its reply. It
cannot be handed back to the program to repeat at another node. So if the node stops, or a ping says
``wants_to_leave``, a session with a bound wait stays until that wait has ended, and is served as usual. Only
its new messages are held back; they later get the result ``repeat``.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Awaitable
from functools import partial
from operator import itemgetter
from typing import Any, Final

import trio

from quorate.primitives.errors import Overloaded, Unavailable, UpgradeNeeded
from quorate.shards.frontends.api.errors import EXPECTED_ERRORS, cancelled, describe_error
from quorate.shards.frontends.api.invoking import Invoker, unary_invoker_of
from quorate.shards.frontends.api.messages import check_fields, class_of, parser_of
from quorate.shards.frontends.api.sessions import Session
from quorate.shards.frontends.grpc.methods import UNREAD_BYTES_MAX, Exchange
from quorate.shards.frontends.grpc.rereading import ReadRepeater

BYTES_MAX: Final = 64 << 20
CALL_BYTES: Final = 2048
"""The fixed size that each call in progress counts toward ``BYTES_MAX``, on top of its request's size.
``BYTES_MAX`` limits the total for one stream."""
IDLE_WORKERS_MAX: Final = 1024
SLICE_CALLS: Final = 512
MESSAGE_BYTES: Final = 256 * 1024
DRAIN_S: Final = 2.0
"""The seconds that calls in flight get to finish when the node stops."""
POLL_S: Final = 0.01
"""The seconds between checks for unfinished calls while a session leaves this node. Polling is used because
an event would add work to every call."""
STOPPING: Final = "the node is about to stop"
_REPEAT: Final = describe_error(Unavailable(STOPPING))
parse_request: Final = parser_of("SessionServiceBatchRequest")
_Response: Final = class_of("SessionServiceBatchResponse")
_Result = tuple[int, bytes, dict[str, Any] | None]
"""A call's id, its encoded response, and its error fields (None if it succeeded)."""
_id_of: Final = itemgetter(0)


class _Call:
    __slots__ = ("doubts", "id", "invoker", "is_given_up", "is_held_back", "is_moved", "request", "scope")

    def __init__(self, id: int, invoker: Invoker, request: bytes) -> None:
        self.id, self.invoker, self.request = id, invoker, request
        self.scope: trio.CancelScope | None = None
        self.is_given_up = self.is_moved = self.is_held_back = False
        self.doubts = 0
        """The client's ``doubtful_takes`` when the call was given up."""


class Batch:
    """Serves one ``SessionService.Batch`` stream: runs its calls concurrently, and sends their results."""

    def __init__(self, session: Session, exchange: Exchange) -> None:
        self._session: Final = session
        self._exchange: Final = exchange
        self._calls: Final[dict[int, _Call]] = {}
        self._bytes = 0
        self._queued: Final[deque[_Call]] = deque()
        self._idle_workers: Final = trio.lowlevel.ParkingLot()
        self._reads: Final = ReadRepeater(lambda: exchange.unsent_bytes, exchange.wait_drained)
        self._response, self._response_bytes = _Response(), 0
        self._write_results: list[_Result] = []
        """The results of finished writes that are waiting to be sorted by call id and sent."""
        self._sender: Final = trio.lowlevel.ParkingLot()
        self._has_input_ended = self._is_leaving = self._has_had_calls = self._must_leave = False
        self.bound_waits = 0
        self._drain_scope: Final = trio.CancelScope()

    def leave_after_waits(self) -> None:
        """Tells the program to move to another node as soon as this stream has no bound wait (a waiting call
        that cannot be repeated elsewhere)."""
        self._must_leave = True
        if not self.bound_waits and not self._is_leaving:
            self._session.leave()
            self.leave()

    def leave(self) -> None:
        """Prepares for the session's move to another node: withdraws the waiting calls, and starts no new
        calls."""
        self._is_leaving = True
        self._drain_scope.relative_deadline = DRAIN_S
        for call in self._calls.values():
            if (call.invoker.is_movable_wait or call.is_held_back) and not call.is_given_up:
                call.is_moved = True
                self._cancel_call(call)

    async def serve(self, first_request: Any) -> None:
        """Serves the stream until the program has stopped sending and all its calls have ended."""
        with self._drain_scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._receive, first_request, nursery)
                while self._calls or self._write_results or self._response_bytes or not self._has_input_ended:
                    if not self._write_results and not self._response_bytes:
                        await self._sender.park()
                    await self._answer_writes()
                    self._send()
                nursery.cancel_scope.cancel()
            groups = self._session.client.driver.core.groups
            # Wait for the withdrawals of calls that are still in flight. Once another node has taken the
            # session over, they would be rejected. An element that a withdrawn call had already taken would
            # then be lost.
            while self._is_leaving and any(group.is_withdrawing for group in groups.values()):  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        if self._drain_scope.cancelled_caught:
            raise Unavailable(STOPPING)

    async def _answer_writes(self) -> None:
        """Sends the results of finished writes, sorted by call id. If the program gives its calls ascending
        ids, writes to one partition are therefore answered in the order in which they took effect.

        trio runs the tasks that it wakes together in any order. One scheduler pass later, all these tasks
        have stored their results. Results that arrive during that pass belong to the next set of tasks, which
        may be incomplete. So they wait for the next call of this method."""
        ready_results, self._write_results = self._write_results, []
        if ready_results and self._calls:
            await trio.lowlevel.checkpoint()
        first_late_id = min(map(_id_of, self._write_results), default=math.inf)
        for result in sorted(ready_results, key=_id_of):
            if _id_of(result) < first_late_id:
                self._answer(*result)
            else:
                self._write_results.append(result)

    async def _receive(self, request: Any, nursery: trio.Nursery) -> None:
        while True:
            for start in range(0, len(request.calls), SLICE_CALLS):
                if start:
                    await trio.lowlevel.checkpoint()
                if self._exchange.unsent_bytes > UNREAD_BYTES_MAX:
                    await self._exchange.wait_drained()
                queued_before, self._has_had_calls = len(self._queued), True
                for call in request.calls[start : start + SLICE_CALLS]:
                    self._accept_call(call)
                added = len(self._queued) - queued_before
                for _ in range(added - len(self._idle_workers.unpark(count=added))):
                    nursery.start_soon(self._run_worker)
            if (data := await self._exchange.receive()) is None:
                break
            request = parse_request(data)
        self._has_input_ended = True
        # A program may open a stream without calls just to probe a load balancer. Closing such a stream does
        # not start a move of the session, so it need not wait for withdrawals.
        if self._has_had_calls and self._session.moving is not None and not self._is_leaving:
            self.leave()
        self._sender.unpark()

    def _accept_call(self, message: Any) -> None:
        id, path, request = message.id, message.method, message.request
        call = self._calls.get(id)
        if not path:
            if call is not None:
                call.is_moved = False
                self._cancel_call(call)
            return
        if call is not None:
            raise ValueError(f"a call with the id {id} is still in progress; give each call its own")
        if self._is_leaving:
            self._answer(id, b"", _REPEAT)
            return
        try:
            check_fields(message)
            invoker = unary_invoker_of(path)
            if self._bytes >= invoker.adjust_limit(BYTES_MAX):
                raise Overloaded(f"{len(self._calls)} calls are in progress on this stream; wait for some")
        except (ValueError, Overloaded, UpgradeNeeded) as error:
            self._answer(id, b"", describe_error(error))
            return
        call = self._calls[id] = _Call(id, invoker, request)
        self._bytes += len(request) + CALL_BYTES
        self._queued.append(call)
        if invoker.is_bound_wait:
            call.is_held_back = self._must_leave and invoker.is_message
            self.bound_waits += not call.is_held_back

    def _cancel_call(self, call: _Call) -> None:
        if not call.is_given_up:
            call.is_given_up, call.doubts = True, self._session.client.driver.doubtful_takes
        if call.scope is not None:
            call.scope.cancel()

    async def _run_worker(self) -> None:
        calls = self._queued
        while True:
            with trio.CancelScope() as scope:
                while True:
                    while not calls:
                        if len(self._idle_workers) >= IDLE_WORKERS_MAX:
                            return
                        await self._idle_workers.park()
                    call = calls.popleft()
                    if call.is_given_up:
                        self._finish(call, b"", _REPEAT if call.is_moved else cancelled(is_undone=True))
                        continue
                    call.scope, run = scope, partial(self._run, call)
                    try:
                        self._finish(call, await (self._reads.answer(run) if call.invoker.is_read else run()))
                    except EXPECTED_ERRORS as error:
                        self._finish(call, b"", describe_error(error))
                    # The call finished before its cancellation took effect, but a cancelled scope cannot be
                    # reused.
                    if call.is_given_up:
                        break
            if scope.cancelled_caught:
                has_doubts = self._session.client.driver.doubtful_takes > call.doubts
                is_undone = call.invoker.is_undone(has_doubts=has_doubts) or call.is_held_back
                error_of_call = cancelled(is_undone=is_undone, outage=self._session.describe_outage())
                self._finish(call, b"", _REPEAT if call.is_moved else error_of_call)

    def _run(self, call: _Call) -> Awaitable[bytes]:
        if call.is_held_back:  # A held-back call blocks until the session moves or the program cancels it.
            return trio.sleep_forever()  # noqa: ASYNC105
        return call.invoker.answer(self._session, call.invoker.parse(call.request))

    def _finish(self, call: _Call, response: bytes, error: dict[str, Any] | None = None) -> None:
        del self._calls[call.id]
        self._bytes -= len(call.request) + CALL_BYTES
        call.request = b""
        if call.invoker.is_read:
            self._answer(call.id, response, error)
        else:
            if not self._write_results:
                self._sender.unpark()
            self._write_results.append((call.id, response, error))
        if call.invoker.is_bound_wait and not call.is_held_back:
            self.bound_waits -= 1
            if self._must_leave:
                self.leave_after_waits()

    def _answer(self, id: int, response: bytes, error: dict[str, Any] | None) -> None:
        if not self._response_bytes:
            self._sender.unpark()
        result = self._response.results.add(id=id, response=response, error=error)
        if error is _REPEAT:
            result.repeat = True
        self._response_bytes += len(response) + 64
        if self._response_bytes >= MESSAGE_BYTES:
            self._send()

    def _send(self) -> None:
        if self._response_bytes:
            self._exchange.send(self._response.SerializeToString())
            self._response, self._response_bytes = _Response(), 0
