"""Cleans up after cross-group transactions: resolves overdue reservations, and deletes commit decisions that
are no longer needed.

A replicated timer reports each slot with such work once a second (``primitives/host/two_phase/``). Every
record may be repeated, so a request that fails just waits for the next report.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.two_phase.participant import DEADLINE_MS
from quorate.primitives.wire.attempt_records import NodeOp, encode_node_record
from quorate.primitives.wire.ids import SlotId
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest
from quorate.shards.replica.system.timing import timing_of

DECISIONS_PER_TICK_MAX: Final = 16_384
UNANSWERED_MAX: Final = 65_536


class _Sweep:
    """One cleanup of a slot's commit decisions. It asks the other slots of each transaction to finish that
    transaction. Once all of them have confirmed, it deletes the transaction's decision."""

    __slots__ = ("attempts", "slot", "unanswered")

    def __init__(self, slot: int, attempts: dict[bytes, list[int]], unanswered: int) -> None:
        self.slot: Final = slot
        self.attempts: Final = attempts
        self.unanswered = unanswered


class TransactionResolver:
    """Cleans up cross-group transactions in the groups that this node leads. It resolves overdue
    transactions, and deletes the commit decisions of finished transactions."""

    def __init__(self, context: NodeContext, send_request: SendRequest) -> None:
        self._cluster: Final = context.cluster
        self._send_request: Final = send_request
        self._callbacks: Final[dict[int, Callable[[int], None]]] = {}
        """For each unanswered request, by number: the callback that gets the status code of its answer."""
        self._last_number = 0

    def take(self, driver: GroupDriver) -> None:
        """Resolves overdue reservations and cleans up old decisions, in the slots that the group has reported
        as due. Does this only if this node leads the group."""
        two_phase = driver.applier.two_phase
        due = list(two_phase.due) if driver.leads else []
        two_phase.due.clear()
        for slot in due:
            deadline_ms = int(DEADLINE_MS * timing_of(self._cluster.state).timeout_scale)
            for attempt, reservation in two_phase.list_overdue(slot, deadline_ms):
                args = [reservation.decider, attempt, *reservation.ticket]
                self._send(NodeOp.RESOLVE, args, then=partial(self._on_resolved, slot, attempt))
            self._sweep(slot, dict(islice(two_phase.decisions.get(slot, {}).items(), DECISIONS_PER_TICK_MAX)))

    def _on_resolved(self, slot: int, attempt: bytes, code: int) -> None:
        if code in (Code.OK, Code.CONDITION):
            self._send(NodeOp.FINISH_ALL, [slot, code == Code.OK], attempt)

    def _sweep(self, slot: int, decisions: dict[bytes, list[int]]) -> None:
        by_slot: dict[int, list[bytes]] = {}
        for attempt, other_slots in decisions.items():
            for other_slot in other_slots:
                by_slot.setdefault(other_slot, []).append(attempt)
        sweep = _Sweep(slot, decisions, len(by_slot))
        for other_slot, attempts in by_slot.items():
            on_finished = partial(self._on_finished, sweep, attempts)
            self._send(NodeOp.FINISH_ALL, [other_slot, True], b"".join(attempts), on_finished)

    def _on_finished(self, sweep: _Sweep, attempts: list[bytes], code: int) -> None:
        if code != Code.OK:
            for attempt in attempts:
                sweep.attempts.pop(attempt, None)
        sweep.unanswered -= 1
        if not sweep.unanswered and sweep.attempts:
            self._send(NodeOp.FORGET, [sweep.slot], b"".join(sweep.attempts))

    def _send(
        self, op: int, args: list[Any], body: bytes = b"", then: Callable[[int], None] | None = None
    ) -> None:
        shard_map = self._cluster.shard_map
        if shard_map is None:
            return
        self._last_number += 1
        self._callbacks.pop(self._last_number - UNANSWERED_MAX, None)
        if then is not None:
            self._callbacks[self._last_number] = then
        group = shard_map.group(SlotId(args[0]))
        self._send_request(NodePart.ATTEMPTS, self._last_number, group, encode_node_record(op, args, body))

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Passes the status code of a group's answer to the request's callback. Does nothing if the request
        has no callback."""
        callback = self._callbacks.pop(origin.request, None)
        if callback is not None:
            callback(answer[0])
