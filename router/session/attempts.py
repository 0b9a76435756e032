"""The client's side of one attempt at a transaction across groups; see ``primitives/host/two_phase/``.

The attempt runs in the session, and not in the caller's task. So even if the caller is cancelled, the attempt
ends its reservations at once, and releases its grants, such as locks.

The invariant: a FINISH carries the attempt's true outcome. The attempt is aborted only if its COMMIT was
never sent, or was refused. If the outcome is unknown, the client sends no FINISH, and the nodes resolve it.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Any, Final

from quorate.primitives.errors import Code, InvariantViolation, OutcomeUnknown, Overloaded, SessionLost
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.attempt_records import SlotSteps, attempt_id
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GroupId, Revision, SlotId
from quorate.primitives.wire.limits import ELECTION_MS
from quorate.primitives.wire.records import Answer, SessionOp, Type
from quorate.router.session.calls import NO_ARGUMENTS, Call, CallKind
from quorate.router.session.dispatcher import Dispatcher
from quorate.router.session.waits import GroupWaits

_TRY_AGAIN: Final = Answer(Code.WITHDRAWN, Revision(0), b"")
_DONE: Final = Answer(Code.OK, Revision(0), b"")
CROWDED_MS: Final = 1000
"""How long a slot counts as crowded after a caller gave up waiting in that slot. This is also the longest
pause before a new attempt in a crowded slot."""
PREPARE_WAIT_MAX_MS: Final = 1000
"""How long an attempt that already holds reservations may wait for the answer to its next PREPARE.
Reservations expire after ``DEADLINE_MS``, so this time plus the leader's ``STALE_US`` must be less than
that. Both this time and the deadline grow with the election timeout."""


class State(Enum):
    PREPARING = "a PREPARE is in progress"
    COMMITTING = "the COMMIT is in progress"
    FINISHING = "all commands have ended, and FINISHes may be under way"
    DONE = "the attempt has ended"


class Outcome(Enum):
    COMMITTED = "committed"
    ABORTED = "aborted"
    UNKNOWN = "undecided, or the COMMIT's answer is lost"


TRANSITIONS: Final[dict[State, tuple[State, ...]]] = {
    State.PREPARING: (State.COMMITTING, State.FINISHING),
    State.COMMITTING: (State.FINISHING,),
    State.FINISHING: (State.DONE,),
    State.DONE: (),
}
"""Maps each state to the states that may follow it."""


def _may_have_applied(call: Call) -> bool:
    """Returns whether a finished command may have taken effect."""
    if call.answer is None or call.answer.code == Code.FORGOTTEN:
        return call.sends > 0
    return call.answer.code == Code.OK


class CrowdedSlots:
    """Tracks the slots in which a caller has recently given up waiting. New attempts in those slots begin
    after a random pause.

    If callers have equal timeouts, the first caller in a long queue is always about to time out, so no
    attempt would commit. The pauses shuffle the callers' order."""

    __slots__ = ("_waits",)

    def __init__(self) -> None:
        self._waits: Final[dict[int, tuple[int, int]]] = {}
        """Maps each slot to the start and end times of its longest recent wait that ended with the caller
        giving up."""

    def _recent_wait_ms(self, now_ms: int, slot: int) -> int:
        since_ms, until_ms = self._waits.get(slot, (0, 0))
        return until_ms - since_ms if now_ms < until_ms + CROWDED_MS else 0

    def note(self, slot: int, since_ms: int, now_ms: int) -> None:
        """Records that a caller gave up waiting in ``slot``. Does nothing if a longer recent wait is already
        recorded. Without that rule, the pauses could cause timeouts that in turn prolong the pauses."""
        if now_ms - since_ms >= self._recent_wait_ms(now_ms, slot):
            self._waits[slot] = since_ms, now_ms

    def max_pause_ms(self, now_ms: int, shares: list[SlotSteps]) -> int:
        """Returns the upper bound of the random pause before a new attempt on the slots of ``shares``."""
        if not self._waits or not shares:
            return 0
        return min(max([self._recent_wait_ms(now_ms, share.slot) for share in shares]), CROWDED_MS)


class Coordinator:
    """Runs one attempt at a transaction across groups, as a two-phase commit. The transaction is split into
    *shares*, each with the steps for one slot. The shares are sent as PREPAREs, except for the last share.
    That share is sent as the COMMIT, which decides the outcome."""

    __slots__ = (
        "_cleanup_call",
        "_commands",
        "_dispatcher",
        "_error",
        "_finishing",
        "_outcome",
        "_pending_withdrawals",
        "_sent_ms",
        "_shares",
        "_state",
        "_ticket",
        "_waits",
        "_withdraw",
        "answers",
        "call",
    )

    def __init__(
        self,
        dispatcher: Dispatcher,
        waits: GroupWaits,
        shares: list[SlotSteps],
        withdraw: Callable[[Call], Call | None],
    ) -> None:
        self._dispatcher: Final = dispatcher
        self._waits: Final = waits
        self._shares: Final = shares
        self._withdraw: Final = withdraw
        self.call: Final = Call(CallKind.COMMAND, Type.CATALOG, CatalogOp.COMMIT, NO_ARGUMENTS, b"")
        """A placeholder call that the caller waits for. It is never sent."""
        self.answers: Final[list[Answer]] = []
        """The answers to the shares so far, ending with the first answer that is not OK. The code WITHDRAWN
        means that the caller should start a new attempt."""
        self._ticket: list[int] = []
        """Three values that are sent with each command: the attempt's number, and the epoch and revision of
        the slot that gets the COMMIT."""
        self._commands: Final[list[Call]] = []
        self._sent_ms = 0
        """When the last command in ``_commands`` was started."""
        self._finishing: Final[dict[Call, int]] = {}
        """The FINISHes in progress, each with the index of its share."""
        self._pending_withdrawals = 0
        self._cleanup_call: Call | None = None
        """A call that finishes once the attempt has released all its reservations and grants. None unless the
        attempt was cancelled or withdrawn."""
        self._error: Exception | None = None
        self._state = State.PREPARING
        self._outcome = Outcome.UNKNOWN

    def _enter(self, state: State) -> None:
        if state not in TRANSITIONS[self._state]:
            raise InvariantViolation(f"an attempt went from {self._state.name} to {state.name}")
        self._state = state

    @property
    def has_begun_commit(self) -> bool:
        return len(self._commands) == len(self._shares)

    @property
    def _is_committed(self) -> bool:
        return self._outcome is Outcome.COMMITTED

    @property
    def _wait_max_ms(self) -> int:
        return PREPARE_WAIT_MAX_MS * self._dispatcher.context.settings.election_ms // ELECTION_MS

    def start(self, now_ms: int, number: int, group: GroupId) -> None:
        """Starts the attempt. ``group`` owns the slot that decides the outcome. Raises Overloaded if too many
        calls are in progress."""
        dispatcher, slot = self._dispatcher, self._shares[-1].slot
        dispatcher.count(dispatcher.admit(self.call))
        self.call.attempt, self.call.deferred = self, True
        self._ticket = [number, dispatcher.context.epoch(slot), dispatcher.group(group).seen or 1]
        self._send_next(now_ms)

    def _new_call(self, kind: int, op: int, index: int, args: list[Any], body: bytes) -> Call:
        call = Call(kind, Type.CATALOG, op, pack(args), body)
        call.slot, call.owner = SlotId(self._shares[index].slot), self
        return call

    def _send_next(self, now_ms: int) -> None:
        shares, index = self._shares, len(self._commands)
        is_commit = index == len(shares) - 1
        slots = [share.slot for share in (shares[:-1] if is_commit else shares[-1:])]
        op = CatalogOp.COMMIT if is_commit else CatalogOp.PREPARE
        call = self._new_call(CallKind.COMMAND, op, index, self._ticket + slots, shares[index].body)
        # FINISH replaces the stored answer of PREPARE, so the group must keep it.
        call.deferred = call.is_kept = shares[index].grants or not is_commit
        if is_commit:
            self._enter(State.COMMITTING)
        else:
            self._waits.prepares[call] = now_ms
        self._commands.append(call)
        self._sent_ms = now_ms
        self._dispatcher.start(now_ms, call)

    def _send_finish(self, now_ms: int, index: int) -> None:
        if self._outcome is Outcome.UNKNOWN:
            raise InvariantViolation("a FINISH for an attempt whose outcome is unknown")
        prepare = self._commands[index]
        attempt = attempt_id(self._dispatcher.context.session_id, self._ticket[0])
        args = [attempt, self._is_committed, prepare.incarnation, prepare.sequence]
        call = self._new_call(CallKind.QUERY, CatalogOp.FINISH, index, args, b"")
        self._finishing[call] = index
        self._dispatcher.start(now_ms, call)

    def on_sending(self, now_ms: int, call: Call) -> None:
        """Aborts the attempt if it holds reservations and its next PREPARE has waited too long.

        Otherwise the reservations would expire while the PREPARE waits in a long queue. The PREPARE would
        still be served, although its attempt can no longer commit. If that happened to all attempts, the
        queue would never get shorter. This method runs before each send. That is enough, because a leader
        rejects a PREPARE that has waited too long, and the client then sends it again."""
        if self._state is State.PREPARING and self.answers and now_ms - self._sent_ms > self._wait_max_ms:
            call.refusal = call.refusal or _TRY_AGAIN

    # --- Answers ------------------------------------------------------------------------------------

    def on_reply(self, now_ms: int, call: Call) -> None:
        """Handles the outcome of one of the attempt's own calls."""
        call.owner = None
        if call.withdraws is not None:
            self._pending_withdrawals -= 1
        elif call.kind == CallKind.QUERY:
            self._on_finish_reply(now_ms, call)
        else:
            self._on_command_reply(now_ms, call)
        if self._state is State.FINISHING and not self._finishing:
            self._end()
        self._finish_cleanup_call()

    def _on_command_reply(self, now_ms: int, call: Call) -> None:
        self._waits.prepares.pop(call, None)
        answer, index = call.answer, len(self.answers)
        is_ok = answer is not None and answer.code == Code.OK
        self.answers.append(answer or _TRY_AGAIN)
        if answer is None or answer.code != Code.WITHDRAWN:
            self._error = call.error
        if self._state is State.COMMITTING:
            self._enter(State.FINISHING)
            if is_ok:
                self._conclude(now_ms, Outcome.COMMITTED, index)
            elif not _may_have_applied(call):
                self._conclude(now_ms, Outcome.ABORTED, index)
        elif is_ok and self._cleanup_call is None:
            self._send_next(now_ms)
        else:
            if isinstance(call.error, (SessionLost, OutcomeUnknown)):  # Nothing is decided yet.
                self._error = None
            self._enter(State.FINISHING)
            self._conclude(now_ms, Outcome.ABORTED, index + 1 if _may_have_applied(call) else index)

    def _conclude(self, now_ms: int, outcome: Outcome, prepared_count: int) -> None:
        """Records the outcome, and sends it in a FINISH to the first ``prepared_count`` slots."""
        self._outcome = outcome
        for index in range(prepared_count):
            self._send_finish(now_ms, index)

    def _on_finish_reply(self, now_ms: int, call: Call) -> None:
        index = self._finishing.pop(call)
        if isinstance(call.error, Overloaded):
            self._send_finish(now_ms, index)
        elif self._is_committed and call.error is not None:
            self._error = call.error
        elif self._is_committed and call.answer is not None:
            self.answers[index] = call.answer

    def _end(self) -> None:
        self._enter(State.DONE)
        if self._is_committed and self._error is None and self._cleanup_call is None:
            for index, call in enumerate(self._commands):
                if not self._shares[index].grants:
                    self._acknowledge_answer(call)
        elif self._is_committed or (self.has_begun_commit and self._commands[-1].answer is None):
            self._withdraw_grants()
        else:
            for call in self._commands:
                self._acknowledge_answer(call)
        self._dispatcher.context.finish(self.call, _DONE, self._error)

    # --- Grants and cancellation --------------------------------------------------------------------

    @property
    def grants(self) -> list[Call]:
        """The commands whose grants the caller is about to get."""
        return [call for call in self._commands if call.is_kept] if self._is_committed else []

    def _acknowledge_answer(self, call: Call) -> None:
        group = self._dispatcher.groups.get(GroupId(call.group))
        if call.is_kept and group is not None:
            group.collect(call)

    def collect(self) -> None:
        """Lets the groups drop their stored answers, because the caller has the outcome."""
        if self._state is State.DONE:
            self.call.attempt = None
            for call in self._commands:
                self._acknowledge_answer(call)

    def _withdraw_grants(self) -> None:
        """Withdraws each command that may have acquired a grant. This is safe even if the attempt's outcome
        is unknown, because a group applies a withdrawal only after FINISH."""
        for index, call in enumerate(self._commands):
            withdrawal = self._withdraw(call) if call.is_kept and self._shares[index].grants else None
            if withdrawal is not None and not withdrawal.done:
                withdrawal.owner = self
                self._pending_withdrawals += 1
            self._acknowledge_answer(call)

    def withdraw(self) -> Call:
        """Releases the attempt's grants, now or when the attempt ends, because no caller will receive them.
        Returns a call that finishes once they are released. Safe to call more than once."""
        cleanup_call = self._cleanup_call
        if cleanup_call is None:
            cleanup_call = self._cleanup_call = self._dispatcher.count(_new_no_op())
            if self._state is State.DONE:
                self._withdraw_grants()
                self._finish_cleanup_call()
        return cleanup_call

    def cancel(self, now_ms: int, crowded: CrowdedSlots) -> Call:
        """Aborts the attempt unless it is committed, and releases its grants. Returns a call that finishes
        once they are released."""
        if self._state is State.PREPARING or self._state is State.COMMITTING:
            crowded.note(self._commands[-1].slot, self._sent_ms, now_ms)
            self._abort_command(now_ms, self._commands[-1])
        return self.withdraw()

    def _abort_command(self, now_ms: int, call: Call) -> None:
        if self._state is State.PREPARING:
            self._waits.give_up(now_ms, call)
            self._conclude(now_ms, Outcome.ABORTED, len(self.answers))
        if call.done:
            return
        if call.queue is not None:
            call.queue.cancel(call)
            self._dispatcher.context.finish(call, _TRY_AGAIN)
            return
        call.refusal = _TRY_AGAIN  # Retries are now sent as CANCELs, whose answer reports the outcome.
        # A deferred command may be waiting at the leader, and is never retried merely because it is slow. So
        # send a plain no-op after it. If the no-op is overdue, that triggers a retry.
        if call.deferred:
            no_op = _new_no_op()
            no_op.slot = call.slot
            self._dispatcher.start(now_ms, no_op)

    def _finish_cleanup_call(self) -> None:
        if self._cleanup_call is not None and self._state is State.DONE and not self._pending_withdrawals:
            self._dispatcher.context.finish(self._cleanup_call, _DONE)


def restart_attempts(dispatcher: Dispatcher) -> None:
    """Aborts the attempts whose next command has not been sent yet, so that their callers start new attempts.
    Call this after a restore or a recovery of the cluster. The attempts have then lost their reservations, so
    a COMMIT would apply only a part of the transaction."""
    for call in dispatcher.commands():
        if isinstance(call.owner, Coordinator) and call.type == Type.CATALOG and call.queue is not None:
            call.queue.cancel(call)
            dispatcher.context.finish(call, _TRY_AGAIN)


def _new_no_op() -> Call:
    call = Call(CallKind.COMMAND, Type.SESSION, SessionOp.NOOP, NO_ARGUMENTS, b"")
    call.carry_on = True
    return call
