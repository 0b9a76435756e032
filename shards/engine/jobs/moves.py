"""Runs the slot moves whose source group this node leads.

Group 0's state lists all moves. The node compares that list with the groups that it leads, and with their
frozen slots. It does so at every tick, and whenever the list or these groups change.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.wire.ids import GroupId
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.outgoing import OutgoingCopies
from quorate.shards.engine.jobs.outgoing_moves import MoveSender, OutgoingMove, Phase
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import Origin, SendRequest
from quorate.shards.replica.interfaces.surroundings import NEVER_MS
from quorate.shards.replica.system.state import ClusterState, SlotMove

NO_GROUP: Final = GroupId(0)
"""The placeholder target of a move that group 0 has already ended. Nothing is sent to it."""
COPIES_MAX: Final = 4
"""The maximum number of slot moves for which a node copies rows at once. Further moves wait."""


class Moves:
    """Runs the moves of slots out of the groups that this node leads."""

    def __init__(
        self, context: NodeContext, send_request: SendRequest, outgoing_copies: OutgoingCopies
    ) -> None:
        self._context: Final = context
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups
        self._outbox: Final = context.outbox
        self._sender: Final = MoveSender(context.settings, send_request)
        self._outgoing_copies: Final = outgoing_copies
        self._running: dict[int, OutgoingMove] = {}
        self._frozen: dict[GroupId, None] = {}
        """The groups whose replica on this node has frozen slots."""
        self._must_reconcile = False
        """Whether the next round must compare the running moves with group 0's state and the frozen slots."""
        self._now_ms = 0
        self.ended_count = 0
        """The number of slot moves that this node has driven and has since finished or given up."""

    @property
    def is_idle(self) -> bool:
        """Whether no slot move is running and no check for new moves is due."""
        return not self._running and not self._must_reconcile

    @property
    def due_ms(self) -> int:
        """The time at which a slot move next needs an engine round, if no answer arrives earlier."""
        return min([move.due_ms for move in self._running.values()]) if self._running else NEVER_MS

    def describe(self) -> list[dict[str, Any]]:
        """Returns a dict for each slot move that this node runs, with its groups, its phase and the number of
        rows left to copy."""
        return [move.describe() for move in self._running.values()]

    def on_group_changed(self, driver: GroupDriver) -> None:
        """Schedules a check for slot moves to start or resume. Also releases the requests that were waiting
        for a move that has finished. Call it in three cases: a replica was opened, it has applied a step of a
        move, or it leads a group with slots that are frozen (paused for a move)."""
        driver.applying.has_applied_move = False
        if driver.applying.opened is not None and driver.applier.slots.frozen:
            self._frozen[driver.group] = None
        else:
            self._frozen.pop(driver.group, None)
        driver.reads.resume_listings()
        self._groups.touch(driver)
        for move in driver.intake.held.moves:
            if move not in driver.applier.slots.frozen and move not in self._running:
                driver.intake.resume(move, self._outbox)  # A previous leader had logged the end of the move.
        self._must_reconcile = True

    def on_state_changed(self) -> None:
        """Makes the next round check which slot moves to start or end, because group 0's state has
        changed."""
        self._must_reconcile = True

    def tick(self) -> None:
        """Schedules a check for moves to start or resume, since this node may have just become a group's
        leader."""
        state = self._cluster.state
        self._must_reconcile = bool(self._running or self._frozen or (state is not None and state.moves))

    def round(self, now_ms: int) -> None:
        """Takes the next steps of all moves. Call it after the round's flushes, unless the store is
        stalled."""
        self._now_ms = now_ms
        if self._must_reconcile:
            self._must_reconcile = False
            self._reconcile(now_ms)
        for move in list(self._running.values()):
            if move.leads_source:
                move.advance(now_ms)
            if move.phase == Phase.DONE or not move.leads_source:
                self._end(move)

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Passes an answer to the slot move that sent the request."""
        request = self._sender.pop_request(origin.request)
        move = None if request is None else self._running.get(request[0])
        if request is not None and move is not None:
            move.on_answer(self._now_ms, request[1], answer)

    def _end(self, move: OutgoingMove) -> None:
        move.end()
        self.ended_count += 1
        del self._running[move.id]

    def _reconcile(self, now_ms: int) -> None:
        """Starts, resumes and ends slot moves so that they match group 0's state and the frozen slots of the
        groups that this node leads."""
        for move in list(self._running.values()):
            if not move.leads_source:
                self._end(move)
        state = self._cluster.state
        if state is None:
            return
        # A new leader acts only after it has applied all inherited entries: one of them may be a FREEZE.
        for group in list(self._frozen):
            driver = self._groups.all.get(group)
            if driver is None:
                del self._frozen[group]
            elif driver.leads and driver.has_applied_inherited:
                self._resume_frozen(state, driver)
        copying_count = sum(move.phase == Phase.COPY for move in self._running.values())
        for slot_move in state.moves.values():
            if copying_count >= COPIES_MAX:
                break
            source = self._groups.all.get(slot_move.source)
            if source is None or not source.leads or not source.has_applied_inherited:
                continue
            if slot_move.id not in self._running:
                self._start(state, source, slot_move)
                copying_count += 1
        for move in list(self._running.values()):
            move.on_state_changed(now_ms, state)

    def _resume_frozen(self, state: ClusterState, driver: GroupDriver) -> None:
        """Resumes the slot moves whose slots an earlier leader of the group has frozen (paused). This
        includes moves that group 0 has already ended."""
        for number, frozen in driver.applier.slots.frozen.items():
            if number in self._running or state.next_move <= number:
                continue  # This node's replica of group 0 may not know the move yet.
            ended_move = SlotMove(number, driver.group, NO_GROUP, tuple(frozen.slots))
            self._start(state, driver, state.moves.get(number, ended_move))

    def _start(self, state: ClusterState, driver: GroupDriver, move: SlotMove) -> None:
        epochs = {slot: state.shard_map.epoch(slot) for slot in move.slots}
        self._running[move.id] = OutgoingMove(
            self._context, driver, move, epochs, self._sender, outgoing_copies=self._outgoing_copies
        )
