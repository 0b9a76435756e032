"""One move of slots, as the leader of the source group carries it out.

The leader drives the move by writing records to three logs: its own, the target's and group 0's. The state
machines that apply them are in ``primitives/host/moving/moves.py``. The phases (:class:`Phase`) are::

    COPY -> FREEZE -> FINISH -> PUBLISH -> RELEASE -> DONE
     ^                  |          ^
     |                  v          |  the target had activated the slots
     +----- THAW <--- REFUSE ------+

The group serves the slots during COPY. From FREEZE on, requests for them wait at the leader. FINISH sends the
last rows and the ACTIVATE record. That entry in the target's log decides the move: until it is logged, the
source may take the slots back. Afterwards the move is final. Group 0 only publishes the result.

COPY begins once the target's nodes have room for the rows (``shards/engine/copying/``). If a target node runs
out of room, the move goes through REFUSE, which deletes the copied rows, and waits in COPY again.

A client's command takes effect once, in whichever phase of the move it arrives. Suppose that a client's put
is logged just before FREEZE, and its answer is lost. The source applies it, and stores the answer in the
slot's deduplication table. That table moves with the other rows, so the target answers the retry from it. A
put that arrives just after FREEZE is never logged here. It waits, gets ``WRONG_SLOT`` once the map names the
target, and the client sends it there with the same sequence number.

This module's state is lost when the leader changes, and each request may be lost, late or logged twice. So
every record names its *attempt*, and a later leader's attempts have higher numbers. A new leader that finds
no frozen slots just copies again.

The hard case is an unknown outcome. Once slots are frozen, an ACTIVATE may be on its way, from this leader or
from its predecessor. So no failure leads from FINISH straight to THAW, and a new leader that finds frozen
slots begins in REFUSE. The target's log then decides whether ACTIVATE or REFUSE came first. The target's
answer tells the leader whether to continue with PUBLISH or THAW.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.moving.export import SlotExport
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId
from quorate.primitives.wire.records import (
    Move,
    MoveState,
    MoveStep,
    decode_answer,
    decode_progress,
    encode_move,
    encode_slots,
)
from quorate.raftgroup.types import Index
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.outgoing import OutgoingCopies, OutgoingCopy
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NodePart, SendRequest
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.surroundings import NEVER_MS
from quorate.shards.replica.system.records import end_move_record
from quorate.shards.replica.system.state import ClusterState, SlotMove

CHUNK_BYTES: Final = 32 << 10
CHUNKS_MAX: Final = 4
"""The maximum number of unacknowledged chunks while the copy is rate-limited."""
FAST_CHUNKS_MAX: Final = 16
"""The maximum number of unacknowledged chunks while the copy catches up with writers. It is below
``FROZEN_CHUNKS_MAX``, because chunks that are unacknowledged at the freeze count toward that limit."""
FROZEN_CHUNKS_MAX: Final = 32
"""The maximum number of unacknowledged chunks once the slots are frozen."""
UNACKNOWLEDGED_BYTES_MAX: Final = 2 << 20
"""No further chunk is sent while this many bytes are unacknowledged. A chunk is at least as large as its
largest row, and the target's nodes may have to log all unacknowledged chunks in one round."""
FREEZE_ROWS: Final = 256
"""The slots are frozen once about this many rows are left to copy. Each time that a check finds too many rows
left, the threshold doubles."""
RETRY_MS: Final = 50
RETRY_BACKOFF_MAX: Final = 20
"""While rows are being copied, the retry interval grows up to this multiple of ``RETRY_MS``. Once the slots
are frozen and clients wait, the interval stays short."""
FREEZE_GAP_MS: Final = 200
"""After slots have left a group, the group freezes no other slots for this long. In the gap, clients renew
the leases that were not confirmed while the slots were frozen."""
CONFIRM_GAP_MS_MAX: Final = 3000
"""The maximum extension of the gap between two freezes of slots. The gap is extended until the group has
confirmed the lease of each client that sent a keepalive during the freeze. The limit applies if such a client
has vanished."""
PUBLISH_RETRY_MS: Final = 1000
"""The request to publish a move is repeated if group 0's state does not show the result after this time."""
_TERM_SHIFT: Final = 24
"""An attempt's number is ``term << _TERM_SHIFT | count``, where ``count`` numbers the attempts of one
leader."""
_ACTIVATION: Final = -1
"""A placeholder for the chunk number of the ACTIVATE request, which carries no chunk. That request makes the
target group serve the slots."""


class Phase:
    """The phases of a slot move, as the source group's leader sees them."""

    COPY: Final = 0
    """The rows go to the target while the group serves the slots."""
    FREEZE: Final = 1
    """The record that freezes the slots is proposed."""
    FINISH: Final = 2
    """The slots are frozen. The remaining rows go to the target, which then activates the slots."""
    PUBLISH: Final = 3
    """The target owns the slots. Group 0 has yet to publish the new shard map."""
    RELEASE: Final = 4
    """Group 0 has published the new shard map. The source drops the slots."""
    REFUSE: Final = 5
    """The attempt cannot be finished, and may have frozen the slots. The target must log that it will never
    activate that attempt."""
    THAW: Final = 6
    """The target has refused the attempt. The source unfreezes the slots and serves them again."""
    DONE: Final = 7


PHASE_NAMES: Final = (
    "copying",
    "freezing",
    "activating",
    "publishing",
    "releasing",
    "refusing",
    "thawing",
    "done",
)


class MoveSender:
    """Sends the requests of this node's slot moves at a limited rate. Every request gets an answer, which is
    ``LOST`` if its outcome is unknown."""

    def __init__(self, settings: EngineSettings, send_request: SendRequest) -> None:
        self._settings: Final = settings
        self._send_request: Final = send_request
        self._last_number = 0
        self._in_flight: dict[int, tuple[int, int]] = {}
        """For each unanswered request, by its number: the id of the slot move, and the serial number of the
        chunk of rows."""
        self.next_chunk_ms = 0
        """The earliest time at which the rate limit allows the next chunk."""
        self.next_freeze_ms: Final[dict[GroupId, int]] = {}
        """For each group that has given slots away: the earliest time at which it may freeze further
        slots."""

    def send(self, move: int, chunk: int, group: GroupId, record: bytes) -> None:
        """Sends a record of the slot move with the id ``move`` to a group's leader. ``chunk`` is the serial
        number of the batch of rows that the record carries, or a placeholder if it has none.
        :meth:`pop_request` returns both numbers when the answer arrives."""
        self._last_number += 1
        self._in_flight[self._last_number] = move, chunk
        self._send_request(NodePart.MOVES, self._last_number, group, record)

    def pop_request(self, request: int) -> tuple[int, int] | None:
        """Stops tracking the answered request with the number ``request``. Returns the id of its slot move
        and the serial number of its chunk of rows, as given to :meth:`send`. Returns None if the move no
        longer waits for this answer."""
        return self._in_flight.pop(request, None)

    def forget(self, move: int) -> None:
        """Forgets the unanswered requests of the slot move with the id ``move``, so that their answers are
        ignored."""
        self._in_flight = {
            number: request for number, request in self._in_flight.items() if request[0] != move
        }

    def charge_rate_limit(self, now_ms: int, size: int) -> None:
        """Counts ``size`` bytes of copied rows toward the rate limit for slot moves, which delays the next
        chunk of rows."""
        rate = self._settings.move_bytes_a_second
        self.next_chunk_ms = max(now_ms, self.next_chunk_ms) + size * 1000 // rate


class OutgoingMove:
    """A move of slots from a group that this node leads to another group."""

    def __init__(
        self,
        context: NodeContext,
        driver: GroupDriver,
        move: SlotMove,
        epochs: dict[int, int],
        sender: MoveSender,
        outgoing_copies: OutgoingCopies,
    ) -> None:
        """``epochs`` maps each moving slot to its epoch, a number that grows when the slot changes its owner.
        Take the epochs from the version of group 0's state that lists the move."""
        self.id: Final = move.id
        self.source: Final[GroupId] = move.source
        self.target: Final[GroupId] = move.target
        self.slots: Final = move.slots
        self.term: Final = driver.replica.term
        self.attempt = 0
        self.phase = Phase.COPY
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups
        self._outbox: Final = context.outbox
        self._work: Final = context.exporting_work
        self._driver: Final = driver
        self._epochs: Final = epochs
        self._sender: Final = sender
        self._slot_move: Final = move
        self._outgoing_copies: Final = outgoing_copies
        self._space_reservation: OutgoingCopy | None = None
        self._export: SlotExport | None = None
        self._attempts = 0
        self._unanswered_count = 0
        """The number of unanswered requests."""
        self._retry_at_ms = 0
        """The move takes no step before this time, for example to back off after a failed request."""
        self._failures = 0
        """How many requests have failed in a row."""
        self._unacknowledged_chunks: dict[int, bytes] = {}
        """The chunks that the target has not acknowledged, by number."""
        self._must_resend = False
        """Whether a chunk was lost, so that all unacknowledged chunks must be sent again."""
        self._is_activating = False
        """Whether the ACTIVATE record has been sent and awaits its answer."""
        self._is_copied_once = False
        """Whether all rows were copied once."""
        self._lap_rows = 0
        """The number of rows in the current *lap*, or 0 during the first pass. A lap is a catch-up pass: it
        sends the rows that changed during the previous pass."""
        self._lap_end = 0
        """The current lap ends when ``export.sent >= _lap_end``."""
        self._freeze_rows = FREEZE_ROWS
        self._flush_index: Index | None = None
        """The index of the log entry up to which the state must be flushed before the slots freeze."""
        self._timestamps_ms: Final = [0, 0, 0, 0]
        """Four timestamps from which the log message computes how long the slots paused. They record when
        requests began to wait, when the slots were frozen, when the last rows were sent, and when the target
        activated the slots."""
        frozen = driver.applier.slots.frozen.get(self.id)
        if frozen is not None:
            # A previous leader froze the slots, and its copying progress is lost. That leader may have sent
            # ACTIVATE, so the target must refuse that leader's attempt first.
            self.attempt = frozen.attempt
            self.phase = Phase.REFUSE
            driver.intake.hold(self.id, self.slots, self._outbox)

    @property
    def leads_source(self) -> bool:
        """Whether this node still leads the source group, in the same term."""
        driver = self._driver
        if self._groups.all.get(self.source) is not driver:
            return False
        return driver.leads and driver.replica.term == self.term

    @property
    def due_ms(self) -> int:
        """The time at which :meth:`advance` should next continue this slot move. It is ``NEVER_MS`` while the
        move waits for an answer."""
        if self._unanswered_count:
            return NEVER_MS
        return self._retry_at_ms or self._sender.next_chunk_ms

    def describe(self) -> dict[str, Any]:
        """Returns this slot move's ``id``, its ``source`` and ``target`` groups, the number of its ``slots``,
        the name of its phase (``step``), and the number of rows still to copy (``rows_left``)."""
        return {
            "id": self.id,
            "source": self.source,
            "target": self.target,
            "slots": len(self.slots),
            "step": PHASE_NAMES[self.phase],
            "rows_left": 0 if self._export is None else self._export.rows_left,
        }

    def end(self) -> None:
        """Stops copying the slots' rows, and ignores the answers to this move's pending requests. Call it
        when the move is done, or this node no longer leads the source group."""
        self._sender.forget(self.id)
        self._end_export()
        if self._space_reservation is not None:
            self._outgoing_copies.end(self._space_reservation)

    def _end_export(self) -> None:
        if self._export is not None:
            self._driver.applier.moves.end_export(self._export)
            self._export = None

    def _enter_phase(self, phase: int) -> None:
        self._sender.forget(self.id)
        self.phase = phase
        self._unanswered_count = self._retry_at_ms = self._failures = 0

    def on_state_changed(self, now_ms: int, state: ClusterState) -> None:
        """Starts the cleanup if group 0's new ``state`` shows that this slot move has ended. If the slots
        have a new owner, the source group redirects waiting clients and drops the slots. If the move was
        abandoned, the source group serves them again."""
        # A move that is missing from ``state`` has ended, unless this node's replica of group 0 has not seen
        # its start yet.
        if self.id in state.moves or state.next_move <= self.id or self.phase >= Phase.THAW:
            return
        if state.shard_map.group(self.slots[0]) != self.source:
            if self.phase != Phase.RELEASE:
                # Waiting clients are redirected only now, when this node's map names the new owner.
                self._driver.intake.on_slots_moved_away(self.id, self.slots, self._outbox)
                self._log_pause(now_ms)
                self._enter_phase(Phase.RELEASE)
        elif self.id in self._driver.applier.slots.frozen:
            # The move was abandoned, which a leader does only after the target has refused it.
            self._enter_phase(Phase.THAW)
        else:
            self._driver.intake.resume(self.id, self._outbox)
            self._enter_phase(Phase.DONE)

    def _log_pause(self, now_ms: int) -> None:
        """Logs how long the slots were paused for clients, and how long each phase took."""
        if self.phase == Phase.PUBLISH and self._timestamps_ms[-1]:
            times = [*self._timestamps_ms, now_ms]
            freeze, last_rows, activate, publish = (after - before for before, after in pairwise(times))
            self._outbox.log_info(
                f"group {self.source} gave {len(self.slots)} slots to group {self.target}; they paused for "
                f"{now_ms - times[0]} ms: "
                f"freeze {freeze}, copy {last_rows}, activate {activate}, publish {publish}"
            )

    # --- Steps --------------------------------------------------------------------------------------

    def advance(self, now_ms: int) -> None:
        """Takes the move's next steps. Call it only while no write to the store is pending."""
        if now_ms < self._retry_at_ms:
            return
        self._retry_at_ms = 0
        if self.phase == Phase.COPY:
            self._copy(now_ms)
        elif self.phase == Phase.FINISH:
            self._finish(now_ms)
        elif not self._unanswered_count:
            self._send_phase_request()

    def _send_phase_request(self) -> None:
        """Sends the request for the slot move's current phase. Four phases consist of a single request:
        PUBLISH (group 0 records the new owner), RELEASE (the source drops the slots), REFUSE (the target
        gives the attempt up) and THAW (the source serves the slots again)."""
        if self.phase == Phase.PUBLISH:
            self._send(0, SYSTEM_GROUP, end_move_record(self.id, done=True))
        elif self.phase == Phase.RELEASE:
            shard_map = self._cluster.shard_map
            self._propose_step(MoveStep.RELEASE, self.source, 0 if shard_map is None else shard_map.version)
        elif self.phase == Phase.REFUSE:
            self._propose_step(MoveStep.REFUSE, self.target)
        elif self.phase == Phase.THAW:
            self._propose_step(MoveStep.THAW, self.source)

    def _propose_step(self, step: int, group: GroupId, number: int = 0, body: bytes = b"") -> None:
        self._send(0, group, encode_move(Move(step, self.id, self.attempt, number, body)))

    def _send(self, chunk: int, group: GroupId, record: bytes) -> None:
        self._unanswered_count += 1
        self._sender.send(self.id, chunk, group, record)

    def _schedule_round(self) -> None:
        """Schedules another round of the engine, in which the move continues."""
        self._groups.touch(self._driver)

    def _begin_attempt(self) -> SlotExport:
        """Starts a new attempt to copy the slots to the target group, and returns the reader of their rows.
        The attempt's number is higher than any that an earlier leader has used."""
        self._attempts += 1
        self.attempt = self.term << _TERM_SHIFT | self._attempts
        self._unacknowledged_chunks.clear()
        self._must_resend = self._is_activating = self._is_copied_once = False
        self._freeze_rows, self._flush_index = FREEZE_ROWS, None
        self._lap_rows = self._lap_end = 0
        self._export = self._driver.applier.moves.export(self.id, self.attempt, self._epochs)
        return self._export

    def _copy(self, now_ms: int) -> None:
        """Copies the slots' rows to the target group while clients still use the slots. When few rows are
        left, it freezes the slots, so that requests for them wait."""
        if not self._check_target_space(now_ms):
            return
        export = self._export or self._begin_attempt()
        applying = self._driver.applying
        # The export learns of changes only from flushes, so `export.rows_left` is accurate only right after a
        # flush.
        if self._flush_index is not None and applying.flushed_index >= self._flush_index:
            self._flush_index = None
            if export.rows_left <= self._freeze_rows and self._may_freeze(now_ms):
                self._freeze(now_ms)
                return
            self._freeze_rows *= 2  # Otherwise steady writes could put off the freeze for ever.
        if self._is_lap_sent(export) and not self._unacknowledged_chunks:
            # Freeze even with many rows left if a full-speed catch-up pass shrank the backlog by less than a
            # quarter. Only the freeze stops the clients' writes.
            is_last = export.rows_left <= FREEZE_ROWS or export.rows_left * 4 > self._lap_rows * 3
            if is_last and self._may_freeze(now_ms):
                self._freeze(now_ms)
                return
            self._begin_lap(export)
        self._send_chunks(now_ms, export)
        if export.is_scanned and not self._lap_rows:
            self._begin_lap(export)
        self._is_copied_once = self._is_copied_once or not export.rows_left
        if self._is_copied_once and not self._unacknowledged_chunks and not self._may_freeze(now_ms):
            self._flush_index, self._freeze_rows = None, FREEZE_ROWS
            self._retry_at_ms = now_ms + RETRY_MS
        elif self._is_copied_once and not self._unacknowledged_chunks:
            if self._flush_index is None:
                self._flush_index = applying.applied
                applying.flush_soon()
            self._schedule_round()

    def _check_target_space(self, now_ms: int) -> bool:
        """Returns whether the target's nodes have disk space for the rows. If a node runs out of space during
        the copy, this abandons the attempt."""
        if self._space_reservation is None:
            self._space_reservation = self._outgoing_copies.reserve_for_move(
                now_ms, self._driver, self._slot_move
            )
        copy = self._space_reservation
        if self._export is None:
            copy.copied = 0
        elif copy.is_refused:
            self._end_export()
            self._enter_phase(Phase.REFUSE)
            self._schedule_round()
            return False
        if not copy.is_granted:
            self._retry_at_ms = now_ms + RETRY_MS * (RETRY_BACKOFF_MAX if copy.is_refused else 1)
        return copy.is_granted

    def _begin_lap(self, export: SlotExport) -> None:
        self._lap_rows = max(export.rows_left, FREEZE_ROWS)
        self._lap_end = export.sent + self._lap_rows

    def _is_lap_sent(self, export: SlotExport) -> bool:
        """Whether all rows of the current catch-up pass are sent. Such a pass copies the rows of the moving
        slots that clients changed during the previous pass. The move then waits for the target group's
        acknowledgements, which show that the target is available."""
        return self.phase == Phase.COPY and self._lap_rows > 0 and export.sent >= self._lap_end

    def _may_freeze(self, now_ms: int) -> bool:
        """Whether this move may freeze (pause) its slots now. There are two conditions. The source group has
        no slots frozen for another move, and clients have had time to renew their leases since the group's
        last move."""
        driver = self._driver
        if driver.applier.slots.frozen or driver.intake.held.moves:
            return False
        since_ms = now_ms - self._sender.next_freeze_ms.get(self.source, 0)
        return since_ms >= (CONFIRM_GAP_MS_MAX if driver.leases.unconfirmed else 0)

    def _send_chunks(self, now_ms: int, export: SlotExport) -> None:
        """Sends chunks of the slots' rows to the target group, up to the limit of unacknowledged chunks. If a
        chunk was lost, it resends the unacknowledged chunks instead."""
        if self._must_resend:
            # The target accepts chunks only in order, so resend all unacknowledged chunks once no request is
            # in flight.
            if not self._unanswered_count:
                self._must_resend = False
                for number, record in self._unacknowledged_chunks.items():
                    self._send(number, self.target, record)
            return
        is_frozen = self.phase == Phase.FINISH
        # Only the first pass is rate-limited, and only while it keeps up with the writers: a backlog of rows
        # lengthens the freeze.
        is_paced = not is_frozen and not self._lap_rows and export.rows_left <= export.sent + FREEZE_ROWS
        chunks_max = FROZEN_CHUNKS_MAX if is_frozen else CHUNKS_MAX if is_paced else FAST_CHUNKS_MAX
        while len(self._unacknowledged_chunks) < chunks_max and not self._is_lap_sent(export):
            if is_paced and now_ms < self._sender.next_chunk_ms:
                return
            if (
                sum([len(chunk) for chunk in self._unacknowledged_chunks.values()])
                >= UNACKNOWLEDGED_BYTES_MAX
            ):
                return
            number = export.chunks
            body = export.stage(CHUNK_BYTES, self._work)
            if body is None:
                if export.rows_left:  # The round's budget is spent.
                    self._schedule_round()
                return
            record = encode_move(Move(MoveStep.STAGE, self.id, self.attempt, number, body))
            self._unacknowledged_chunks[number] = record
            if self._space_reservation is not None:
                self._space_reservation.copied += len(body)
            if is_paced:
                self._sender.charge_rate_limit(now_ms, len(record))
            self._send(number, self.target, record)

    def _freeze(self, now_ms: int) -> None:
        """Proposes the record that freezes the slots. From now on, requests for these slots wait."""
        self._enter_phase(Phase.FREEZE)
        self._timestamps_ms[0], self._timestamps_ms[-1] = now_ms, 0
        self._driver.leases.unconfirmed.clear()
        self._driver.intake.hold(self.id, self.slots, self._outbox)
        self._propose_step(MoveStep.FREEZE, self.source, 0, encode_slots(self._epochs))

    def _finish(self, now_ms: int) -> None:
        """Sends the last rows of the frozen (paused) slots to the target group, immediately followed by the
        ACTIVATE record, which makes the target serve the slots."""
        export = self._export
        if export is None:
            self._enter_phase(Phase.REFUSE)
            return
        self._send_chunks(now_ms, export)
        if self._must_resend or self._is_activating:
            return
        # The activation need not wait for acknowledgements. The target refuses it if a chunk is missing.
        if export.is_complete:
            self._timestamps_ms[2] = now_ms
            self._is_activating = True
            record = Move(MoveStep.ACTIVATE, self.id, self.attempt, export.chunks, export.encode_activation())
            self._send(_ACTIVATION, self.target, encode_move(record))
        elif self._driver.applying.is_dirty:  # The last changes before the freeze have yet to be flushed.
            self._driver.applying.flush_soon()
            self._schedule_round()

    # --- Answers ------------------------------------------------------------------------------------

    def on_answer(self, now_ms: int, chunk: int, answer: bytes) -> None:
        """Handles the answer to a request of this slot move: continues the move, or schedules a retry. If the
        request carried a batch of rows, ``chunk`` is that batch's serial number."""
        self._unanswered_count -= 1
        self._schedule_round()
        code, _, result = decode_answer(answer)
        if code not in (Code.OK, Code.CONDITION):  # CONDITION: logged, but the state machine rejected it.
            self._schedule_retry(now_ms, chunk)
            return
        self._failures = 0
        is_accepted = code == Code.OK
        if self.phase in (Phase.COPY, Phase.FINISH):
            self._on_target_answer(now_ms, chunk, is_accepted, result)
        elif self.phase == Phase.FREEZE:
            if is_accepted:
                self._timestamps_ms[1] = now_ms
                self._enter_phase(Phase.FINISH)
            # This node's copy of group 0's state is stale, or another move has frozen one of the slots.
            else:
                self._driver.intake.resume(self.id, self._outbox)
                self._restart_copy(now_ms)
        elif self.phase == Phase.PUBLISH:
            # A new state of group 0 ends this phase, not this answer, because RELEASE needs the version of
            # the new shard map.
            self._retry_at_ms = now_ms + PUBLISH_RETRY_MS
        elif self.phase == Phase.RELEASE:
            self._sender.next_freeze_ms[self.source] = now_ms + FREEZE_GAP_MS
            self._enter_phase(Phase.DONE)
        elif self.phase == Phase.REFUSE:
            if is_accepted:
                self._enter_phase(Phase.THAW)
            elif decode_progress(result).state == MoveState.ACTIVATED:
                self._enter_phase(Phase.PUBLISH)
            else:
                self._schedule_retry(now_ms, chunk)
        elif self.phase == Phase.THAW:
            frozen = self._driver.applier.slots.frozen.get(self.id)
            if frozen is None:
                self._driver.intake.resume(self.id, self._outbox)
                self._restart_copy(now_ms)
            else:  # Another attempt has frozen the slots, and the target must refuse that attempt too.
                self.attempt = frozen.attempt
                self._enter_phase(Phase.REFUSE)

    def _on_target_answer(self, now_ms: int, chunk: int, is_accepted: bool, result: bytes) -> None:
        """Handles the target group's answer to the batch of rows with the serial number ``chunk``. If
        ``chunk`` is ``_ACTIVATION``, the request was instead the final record that makes the target serve the
        slots.

        ``is_accepted`` says whether the target accepted the request. If it did not, ``result`` encodes how
        far the move has come at the target.
        """
        if is_accepted:
            if chunk == _ACTIVATION:
                self._timestamps_ms[3] = now_ms
                self._end_export()
                self._enter_phase(Phase.PUBLISH)
            else:
                self._unacknowledged_chunks.pop(chunk, None)
            return
        progress = decode_progress(result)
        if progress.state == MoveState.ACTIVATED:
            self._end_export()
            self._enter_phase(Phase.PUBLISH)
        elif (
            progress.state == MoveState.STAGING
            and progress.attempt == self.attempt
            and progress.chunks in self._unacknowledged_chunks
        ):
            self._must_resend = True  # The next chunk that the target expects was lost.
            self._is_activating = False
        elif self.phase == Phase.COPY:
            self._restart_copy(now_ms)
        else:  # The target cannot finish this attempt. The slots may thaw only after it has refused.
            self._end_export()
            self._enter_phase(Phase.REFUSE)

    def _restart_copy(self, now_ms: int) -> None:
        """Abandons the current copy of the slots' rows, and starts copying from the beginning after a
        pause."""
        self._end_export()
        self._enter_phase(Phase.COPY)
        self._retry_at_ms = now_ms + RETRY_BACKOFF_MAX * RETRY_MS

    def _schedule_retry(self, now_ms: int, chunk: int) -> None:
        """Schedules the retry of a request that had no effect, or whose outcome is unknown. The first retry
        is immediate, since another leader may be known by now. ``chunk`` is ``_ACTIVATION`` if the request
        was the final record that makes the target group serve the slots."""
        if self.phase == Phase.FREEZE:  # The freeze was not logged, unless this node has lost the leadership.
            self._driver.intake.resume(self.id, self._outbox)
            self._enter_phase(Phase.COPY)
            self._must_resend = True  # Answers to chunks in flight at the freeze were ignored.
        elif chunk == _ACTIVATION:
            self._is_activating = False
        elif self.phase in (Phase.COPY, Phase.FINISH):
            self._must_resend = True
        self._retry_at_ms = (
            now_ms + min(self._failures, RETRY_BACKOFF_MAX if self.phase == Phase.COPY else 1) * RETRY_MS
        )
        self._failures += 1
