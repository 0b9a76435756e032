"""The client's side of one attempt at a transaction across groups; see ``primitives/host/two_phase/``.

The attempt runs in the session, and not in the caller's task. So even if the caller is cancelled, the attempt
ends its reservations at once, and releases its grants, such as locks.

The invariant: a FINISH carries the attempt's true outcome. The attempt is aborted only if its COMMIT was
never sent, or was refused. If the outcome is unknown, the client sends no FINISH, and the nodes resolve it.

An attempt waits for a slot only while it holds no later one. So PREPAREs that leave together ask not to wait.
If one is refused, the attempt is aborted, and the caller's next attempt takes the slots in order.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Any, Final

from quorate.primitives.errors import Code, InvariantViolation, OutcomeUnknown, Overloaded, SessionLost
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.attempt_records import ALL_SLOTS, RESERVED, SlotAnswers, SlotSteps, attempt_id
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GroupId, Revision, SlotId
from quorate.primitives.wire.limits import ELECTION_MS
from quorate.primitives.wire.records import Answer, SessionOp, Type
from quorate.router.session.calls import NO_ARGUMENTS, Call, CallKind
from quorate.router.session.dispatcher import Dispatcher
from quorate.router.session.shortcuts import Shortcuts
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
ONE_ENTRY_TRIES: Final = 3
"""How often an attempt sends COMMIT_ALL while its data are reserved. A reservation usually lasts two round
trips. An attempt that gave up sooner would reserve the data itself, and so make the next attempts give up."""


class State(Enum):
    PREPARING = "PREPAREs are in progress"
    COMMITTING = "the COMMIT or COMMIT_ALL is in progress"
    FINISHING = "no more commands are sent, and FINISHes may be under way"
    DONE = "the attempt has ended"


class Outcome(Enum):
    COMMITTED = "committed"
    ABORTED = "aborted"
    UNKNOWN = "undecided, or the COMMIT's answer is lost"


TRANSITIONS: Final[dict[State, tuple[State, ...]]] = {
    State.PREPARING: (State.COMMITTING, State.FINISHING),
    State.COMMITTING: (State.PREPARING, State.FINISHING),
    State.FINISHING: (State.DONE,),
    State.DONE: (),
}
"""Maps each state to the states that may follow it."""


def _may_have_applied(call: Call) -> bool:
    """Returns whether a finished command may have taken effect."""
    if call.answer is None or call.answer.code == Code.FORGOTTEN:
        return call.sends > 0
    if call.answer.code == Code.WITHDRAWN and not call.answer.revision:
        return call.sends > 1  # The leader has refused only the last copy.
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
    That share is sent as the COMMIT, which decides the outcome. If one group has all slots, the attempt first
    tries a single COMMIT_ALL."""

    __slots__ = (
        "_cleanup_call",
        "_commands",
        "_dispatcher",
        "_error",
        "_failure",
        "_finishing",
        "_held_since_ms",
        "_is_calm",
        "_number",
        "_one_entry_group",
        "_one_entry_tries",
        "_outcome",
        "_pending_withdrawals",
        "_results",
        "_sent_ms",
        "_shares",
        "_shortcuts",
        "_state",
        "_ticket",
        "_unanswered",
        "_waits",
        "_withdraw",
        "call",
    )

    def __init__(
        self,
        dispatcher: Dispatcher,
        waits: GroupWaits,
        shares: list[SlotSteps],
        withdraw: Callable[[Call], Call | None],
        number: int,
    ) -> None:
        self._dispatcher: Final = dispatcher
        self._waits: Final = waits
        self._shares: Final = shares
        self._withdraw: Final = withdraw
        self._number: Final = number
        self._shortcuts: Shortcuts | None = None
        """None if the cluster's feature level has no shortcuts."""
        self._is_calm = False
        """Whether the attempt expects to meet no reservation."""
        self._one_entry_tries = 0
        self._one_entry_group = GroupId(0)
        """The only group that can apply the last COMMIT_ALL, since that command names the slots' epochs."""
        self.call: Final = Call(CallKind.COMMAND, Type.CATALOG, CatalogOp.COMMIT, NO_ARGUMENTS, b"")
        """A placeholder call that the caller waits for. It is never sent."""
        self._results: Final[dict[int, Answer]] = {}
        """The answers that are OK, by the index of their share."""
        self._failure: tuple[int, Answer] | None = None
        self._ticket: list[int] = []
        """Three values that are sent with each PREPARE and the COMMIT: the attempt's number, and the epoch
        and revision of the slot that gets the COMMIT."""
        self._commands: Final[dict[Call, SlotSteps]] = {}
        """The commands so far, each with the share of its slot."""
        self._unanswered: Final[dict[Call, int]] = {}
        """The commands in progress, each with the index of its share."""
        self._sent_ms = 0
        """When the last command in ``_commands`` was started."""
        self._held_since_ms = 0
        """When the first PREPARE was answered."""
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
    def answers(self) -> SlotAnswers:
        """The attempt's result. The code WITHDRAWN means that the caller should start a new attempt."""
        return list(self._results.items()) if self._failure is None else [self._failure]

    @property
    def has_begun_commit(self) -> bool:
        return any(call.op != CatalogOp.PREPARE for call in self._commands)

    @property
    def _is_committed(self) -> bool:
        return self._outcome is Outcome.COMMITTED

    @property
    def _wait_max_ms(self) -> int:
        return PREPARE_WAIT_MAX_MS * self._dispatcher.context.settings.election_ms // ELECTION_MS

    def start(self, now_ms: int, shortcuts: Shortcuts | None, *, is_retry: bool) -> None:
        """Starts the attempt. Raises Overloaded if too many calls are in progress."""
        self._dispatcher.count(self._dispatcher.admit(self.call))
        self.call.attempt, self.call.deferred = self, True
        self._shortcuts = shortcuts
        self._is_calm = shortcuts is not None and shortcuts.count_attempt(self._shares) and not is_retry
        self._begin(now_ms)

    def _begin(self, now_ms: int) -> None:
        context, shares, shortcuts = self._dispatcher.context, self._shares, self._shortcuts
        if context.shard_map is None:
            raise InvariantViolation("names were resolved without a shard map")
        group = context.shard_map.group(shares[-1].slot)
        may_try = self._is_calm and self._one_entry_tries < ONE_ENTRY_TRIES
        if may_try and shortcuts is not None and (carrier := shortcuts.find_carrier(shares)) is not None:
            self._one_entry_tries += 1
            self._one_entry_group = group
            args: list[Any] = []
            for share in shares:
                args += (share.slot, context.epoch(share.slot), len(share.body))
            merged = carrier._replace(body=b"".join([share.body for share in shares]))
            self._send_command(now_ms, CatalogOp.COMMIT_ALL, ALL_SLOTS, merged, args)
            return
        self._ticket = [self._number, context.epoch(shares[-1].slot), self._dispatcher.group(group).seen or 1]
        self._send_next(now_ms)

    def _send_next(self, now_ms: int) -> None:
        shares, first = self._shares, len(self._commands)
        if first == len(shares) - 1:
            slots = [share.slot for share in shares[:-1]]
            self._send_command(now_ms, CatalogOp.COMMIT, first, shares[first], self._ticket + slots)
            return
        args: list[Any] = [*self._ticket, shares[-1].slot]
        count = self._count_at_once(now_ms, shares[first:-1])
        if count > 1:
            args.append(False)
        for index in range(first, first + max(count, 1)):
            self._send_command(now_ms, CatalogOp.PREPARE, index, shares[index], args)

    def _count_at_once(self, now_ms: int, remaining: list[SlotSteps]) -> int:
        """Returns how many of the ``remaining`` shares may be prepared at once. Locks always take turns."""
        # If many slots or long round trips make the order too slow, the first reservations would expire.
        is_late = bool(self._results) and now_ms - self._held_since_ms > self._wait_max_ms
        if self._shortcuts is None or len(remaining) < 2 or not (self._is_calm or is_late):
            return 0
        with_data = [share for share in remaining if not share.has_only_locks]
        return len(with_data) if self._shortcuts.can_send_at_once(with_data) else 0

    def _send_command(self, now_ms: int, op: int, index: int, share: SlotSteps, args: list[Any]) -> None:
        call = Call(CallKind.COMMAND, Type.CATALOG, op, pack(args), share.body)
        call.slot, call.owner = SlotId(share.slot), self
        # FINISH replaces the stored answer of PREPARE, so the group must keep it.
        call.deferred = call.is_kept = share.grants or op == CatalogOp.PREPARE
        if op == CatalogOp.PREPARE:
            self._waits.prepares[call] = now_ms
        else:
            self._enter(State.COMMITTING)
        self._commands[call], self._unanswered[call] = share, index
        self._sent_ms = now_ms
        self._dispatcher.start(now_ms, call)

    def _send_finish(self, now_ms: int, index: int, prepare: Call) -> None:
        if self._outcome is Outcome.UNKNOWN:
            raise InvariantViolation("a FINISH for an attempt whose outcome is unknown")
        attempt = attempt_id(self._dispatcher.context.session_id, self._number)
        args = pack([attempt, self._is_committed, prepare.incarnation, prepare.sequence])
        call = Call(CallKind.QUERY, Type.CATALOG, CatalogOp.FINISH, args, b"")
        call.slot, call.owner = prepare.slot, self
        self._finishing[call] = index
        self._dispatcher.start(now_ms, call)

    def on_sending(self, now_ms: int, call: Call) -> None:
        """Aborts the attempt if it holds reservations and its next PREPARE has waited too long.

        Otherwise the reservations would expire while the PREPARE waits in a long queue. The PREPARE would
        still be served, although its attempt can no longer commit. If that happened to all attempts, the
        queue would never get shorter. This method runs before each send. That is enough, because a leader
        rejects a PREPARE that has waited too long, and the client then sends it again."""
        if self._state is State.PREPARING and self._results and now_ms - self._sent_ms > self._wait_max_ms:
            call.refusal = call.refusal or _TRY_AGAIN

    # --- Answers ------------------------------------------------------------------------------------

    def on_reply(self, now_ms: int, call: Call) -> None:
        """Handles the outcome of one of the attempt's own calls."""
        call.owner = None
        if call.withdraws is not None:
            self._pending_withdrawals -= 1
        elif call.kind == CallKind.QUERY:
            self._on_finish_reply(now_ms, call)
        elif call.op == CatalogOp.PREPARE:
            self._on_prepare_reply(now_ms, call, self._unanswered.pop(call))
        elif call.op == CatalogOp.COMMIT:
            self._on_commit_reply(now_ms, call, self._unanswered.pop(call), call.answer or _TRY_AGAIN)
        else:
            self._on_commit_all_reply(now_ms, call, self._unanswered.pop(call))
        if self._state is State.FINISHING and not self._finishing and not self._unanswered:
            self._end()
        self._finish_cleanup_call()

    def _on_prepare_reply(self, now_ms: int, call: Call, index: int) -> None:
        self._waits.prepares.pop(call, None)
        answer = call.answer
        if answer is not None and answer.code == Code.OK:
            if self._state is State.PREPARING and self._cleanup_call is None:
                self._held_since_ms = self._held_since_ms if self._results else now_ms
                self._results[index] = answer
                if not self._unanswered:
                    self._send_next(now_ms)
                return
        elif isinstance(call.error, (SessionLost, OutcomeUnknown)):  # Nothing is decided yet.
            self._fail(index, _TRY_AGAIN, None)
        elif answer is not None and answer.code == Code.WITHDRAWN:
            if answer.result == RESERVED and self._shortcuts is not None:
                self._shortcuts.note_conflict(call.slot)
            self._fail(index, answer, None)
        else:
            self._fail(index, answer or _TRY_AGAIN, call.error)
        if self._state is State.PREPARING:
            self._conclude(now_ms, Outcome.ABORTED)
        if _may_have_applied(call):
            self._send_finish(now_ms, index, call)

    def _fail(self, index: int, answer: Answer, error: Exception | None) -> None:
        """Records why the attempt fails. If several slots refuse it, a reason that another attempt would meet
        again counts most."""
        if self._failure is None or (self._failure[1].code == Code.WITHDRAWN and self._error is None):
            self._failure, self._error = (index, answer), error

    def _on_commit_reply(self, now_ms: int, call: Call, index: int, answer: Answer) -> None:
        if answer.code == Code.OK:
            self._conclude(now_ms, Outcome.COMMITTED)
            self._results[index] = answer
            return
        self._fail(index, answer, None if call.answer and answer.code == Code.WITHDRAWN else call.error)
        self._conclude(now_ms, Outcome.UNKNOWN if _may_have_applied(call) else Outcome.ABORTED)

    def _on_commit_all_reply(self, now_ms: int, call: Call, index: int) -> None:
        answer = call.answer
        if answer is not None and answer.code == Code.WITHDRAWN and self._cleanup_call is None:
            self._start_over(now_ms, call, is_reserved=answer.result == RESERVED)
            return
        if answer is not None and answer.code == Code.CONDITION:
            index, answer = answer.result[0], answer._replace(result=answer.result[1:])
        elif answer is not None and answer.code == Code.OK:
            self._note_revision(answer.revision)
        self._on_commit_reply(now_ms, call, index, answer or _TRY_AGAIN)

    def _start_over(self, now_ms: int, call: Call, *, is_reserved: bool) -> None:
        """Continues after a COMMIT_ALL that has had no effect."""
        self._acknowledge_answer(call)
        self._commands.clear()
        self._enter(State.PREPARING)
        if not is_reserved:
            self._one_entry_tries = ONE_ENTRY_TRIES
        elif self._one_entry_tries == ONE_ENTRY_TRIES and self._shortcuts is not None:
            self._is_calm = False
            self._shortcuts.note_conflict(call.slot)
        self._begin(now_ms)

    def _note_revision(self, revision: int) -> None:
        """Records the revision of a COMMIT_ALL for all its slots, so that later reads there see its writes.
        The answer itself covers only its own slot, and may come from another group if that slot has moved."""
        group = self._dispatcher.group(self._one_entry_group)
        group.seen = max(group.seen, revision)
        if revision > group.safe_revision:
            for share in self._shares:
                group.record_slot_revision(share.slot, revision)

    def _conclude(self, now_ms: int, outcome: Outcome) -> None:
        """Records the outcome. If it is known, sends it in a FINISH to each slot that has confirmed its
        PREPARE."""
        self._enter(State.FINISHING)
        self._outcome = outcome
        for index, call in enumerate(self._commands):
            if index in self._results and outcome is not Outcome.UNKNOWN:
                self._send_finish(now_ms, index, call)

    def _on_finish_reply(self, now_ms: int, call: Call) -> None:
        index = self._finishing.pop(call)
        if isinstance(call.error, Overloaded):
            self._send_finish(now_ms, index, list(self._commands)[index])
        elif self._is_committed and call.error is not None:
            self._error = call.error
        elif self._is_committed and call.answer is not None:
            self._results[index] = call.answer

    def _end(self) -> None:
        self._enter(State.DONE)
        if self._is_committed and self._error is None and self._cleanup_call is None:
            for call, share in self._commands.items():
                if not share.grants:
                    self._acknowledge_answer(call)
        elif self._is_committed or (self.has_begun_commit and list(self._commands)[-1].answer is None):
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
        for call, share in self._commands.items():
            withdrawal = self._withdraw(call) if call.is_kept and share.grants else None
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
        if self._state is State.PREPARING:
            self._conclude(now_ms, Outcome.ABORTED)
        for call in self._unanswered:
            crowded.note(call.slot, self._sent_ms, now_ms)
            self._abort_command(now_ms, call)
        return self.withdraw()

    def _abort_command(self, now_ms: int, call: Call) -> None:
        if call.op == CatalogOp.PREPARE:
            self._waits.give_up(now_ms, call)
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
