"""Planted bugs in a cluster on a database. The rules are those of ``shards/storage/database/__init__.py``.

PostgreSQL keeps rules 1 and 7 together with the processes. Bugs in its part are planted in its model.

Most bugs replace a piece of a method's source, and fail to plant when that piece changes.
"""

from __future__ import annotations

import inspect
import textwrap
from dataclasses import replace
from typing import Any

from quorate.bench.verify.world.database import process
from quorate.bench.verify.world.database.server import Server
from quorate.shards.storage.database import journal, steps
from quorate.shards.storage.database.follower import Follower
from quorate.shards.storage.database.kept import KeptRecords
from quorate.shards.storage.database.roles import Roles, adapt_engine_settings
from quorate.shards.storage.database.shipping import ShippingStore
from quorate.shards.storage.database.witnesses import Witnesses
from quorate.shards.storage.database.writer import Writer
from quorate.shards.storage.store import store_writer
from tests.mutations.registry import Patch, mutation, swap

_CALM = ("database-calm",)
_CUT_OFF = ("database-cut-off",)
_DEATHS = ("database-deaths",)
_ERRORS = ("database-errors",)
_FAILOVERS = ("database-failovers",)
_SCENES = ("database-scenes",)


def _edit(patch: Patch, owner: type, name: str, right: str, wrong: str) -> None:
    """Replaces a piece of a method's source."""
    method = vars(owner)[name]
    source = inspect.getsource(method)
    if source.count(right) != 1:
        raise ValueError(f"{owner.__name__}.{name} has {right!r} {source.count(right)} times, not once")
    source = textwrap.dedent(source.replace(right, wrong))
    made: dict[str, Any] = {}
    exec(compile(source, f"<planted in {name}>", "exec"), method.__globals__, made)
    patch.setattr(owner, name, made[name])


# --- The rules ----------------------------------------------------------------------------------------


@mutation(
    "append-behind-any-record",
    "The database takes a record whatever the journal ends with.",
    rule="rule 1 of the journal",
    suites=_CUT_OFF,
)
def _append_behind_any_record(patch: Patch) -> None:
    _edit(patch, Server, "append", "head.seq != record.seq - 1 or head.writer != previous_writer", "False")


@mutation(
    "takeover-behind-unread-records",
    "A standby takes over behind records that its cache lacks.",
    rule="rule 1 of the journal",
    suites=_SCENES,
)
def _takeover_behind_unread_records(patch: Patch) -> None:
    _edit(patch, Roles, "_take_over", " or head != last", "")


@mutation(
    "reads-wait-for-no-append",
    "The node answers reads and keepalives without an append.",
    rule="rule 2 of the journal",
    suites=(*_SCENES, *_CUT_OFF),
)
def _reads_wait_for_no_append(patch: Patch) -> None:
    def unshared(*given: Any) -> Any:
        return replace(adapt_engine_settings(*given), shares_store=False)

    patch.setattr(process, "adapt_engine_settings", unshared)


@mutation(
    "empty-batch-counts-as-synced",
    "Reads in a round without writes wait only for earlier rounds.",
    rule="rule 2 of the journal",
    suites=(*_SCENES, *_CUT_OFF),
)
def _empty_batch_counts_as_synced(patch: Patch) -> None:
    patch.setattr(store_writer, "_have_reads", lambda waits: False)


@mutation(
    "append-proves-later-reads",
    "An append confirms reads that arrived while it was under way.",
    rule="rule 2 of the journal",
    suites=_SCENES,
)
def _append_proves_later_reads(patch: Patch) -> None:
    right = "if requested_round is not None:"
    wrong = "if (requested_round := host.peek_sync_request()) is not None:"
    _edit(patch, Roles, "_commit_node_writes", right, wrong)


@mutation(
    "visible-record-counts",
    "After an error the writer takes visible records for durable, and appends none.",
    rule="rule 3 of the journal",
    suites=_ERRORS,
)
def _visible_record_counts(patch: Patch) -> None:
    confirm = Writer.confirm

    async def credulous(self: Writer, timeline: int) -> None:
        if timeline != self.timeline:
            await confirm(self, timeline)
        while self._unsent:
            self._acknowledge()

    patch.setattr(Writer, "confirm", credulous)


@mutation(
    "node-restarts-from-unsent-steps",
    "After an outage the node starts before its last steps are committed.",
    rule="rule 3 of the journal",
    suites=("database-outages",),
)
def _node_restarts_from_unsent_steps(patch: Patch) -> None:
    _edit(patch, Roles, "_serve", "writer.add(store.take())", "pass")


@mutation(
    "writer-goes-on-behind-a-gap",
    "A writer that has not kept the lost records goes on without them.",
    rule="rule 4 of the journal",
    suites=("database-losses",),
)
def _writer_goes_on_behind_a_gap(patch: Patch) -> None:
    repair = Writer.repair

    async def careless(self: Writer, state: journal.JournalState) -> int:
        head = state.head
        if head.writer == self._last.writer and self._kept.writer_of(head.seq) is None:
            self._last = self.acknowledged = head
            self._kept.clear()
            self._kept.add(head)
            self._unsent.clear()
        return await repair(self, state)

    patch.setattr(Writer, "repair", careless)


@mutation(
    "writer-keeps-no-records",
    "The writer keeps no records, so it cannot repair a failover.",
    rule="rule 4 of the journal",
    suites=_SCENES,
)
def _writer_keeps_no_records(patch: Patch) -> None:
    _edit(patch, KeptRecords, "add", "self._bytes > self._limit_bytes", "self._bytes")


@mutation(
    "takeover-after-any-failover",
    "A standby takes over after a failover that may have lost records.",
    rule="rule 5 of the journal",
    suites=_FAILOVERS,
)
def _takeover_after_any_failover(patch: Patch) -> None:
    find_obstacle = journal.find_takeover_obstacle
    swap(patch, journal, "find_takeover_obstacle", lambda state, is_lossless: find_obstacle(state, True))


@mutation(
    "witnesses-are-ignored",
    "Processes serve although another has seen more than the journal has.",
    rule="rule 5 of the journal",
    suites=_SCENES,
)
def _witnesses_are_ignored(patch: Patch) -> None:
    swap(patch, journal, "describe_lost_records", lambda state: "")


@mutation(
    "writer-waits-for-no-witness",
    "The writer accepts a new timeline although a process that may have taken over has not reported there.",
    rule="rule 5 of the journal",
    suites=("database-splits", *_SCENES),
)
def _writer_waits_for_no_witness(patch: Patch) -> None:
    patch.setattr(Witnesses, "find_missing", lambda self, acknowledged_seq: {})


@mutation(
    "cut-off-node-keeps-its-clients",
    "A node that cannot reach the database never stops.",
    rule="rule 6 of the journal",
    suites=_CUT_OFF,
)
def _cut_off_node_keeps_its_clients(patch: Patch) -> None:
    _edit(patch, Roles, "_commit_node_writes", "return  #", "pass  #")


@mutation(
    "deposed-process-keeps-its-cache",
    "A deposed process follows the journal with its former cache.",
    rule="rule 6 of the journal",
    suites=_CUT_OFF,
)
def _deposed_process_keeps_its_cache(patch: Patch) -> None:
    _edit(patch, Roles, "run", "self.follower.reset()", "pass")


@mutation(
    "deposed-writer-keeps-trying",
    "A writer does not notice a takeover, and retries forever.",
    rule="rule 6 of the journal",
    suites=_CUT_OFF,
)
def _deposed_writer_keeps_trying(patch: Patch) -> None:
    _edit(patch, Writer, "repair", 'raise Deposed("another process has taken over")', "return 0")


@mutation(
    "turn-frees-the-last-whole-copy",
    "A new copy frees all former records, before it is whole.",
    rule="rule 7 of the journal",
    suites=_DEATHS,
)
def _turn_frees_the_last_whole_copy(patch: Patch) -> None:
    _edit(patch, Server, "append", "self._oldest_needed_seq(record)", "record.seq * record.turns")


@mutation(
    "copy-counts-from-its-beginning",
    "The writer lets the database free the records before a copy that has only begun.",
    rule="rule 7 of the journal",
    suites=_DEATHS,
)
def _copy_counts_from_its_beginning(patch: Patch) -> None:
    _edit(patch, Writer, "add", "completes_copy = ", "completes_copy = message.begins_copy or ")


# --- Copies and messages ------------------------------------------------------------------------------


@mutation(
    "slice-skips-a-row",
    "Each slice of a copy begins a row too late.",
    rule="a copy has the whole store",
    suites=_CALM,
)
def _slice_skips_a_row(patch: Patch) -> None:
    _edit(
        patch,
        ShippingStore,
        "copy_slice",
        "next_position = family, key",
        r'next_position = family, key + b"\0"',
    )


@mutation(
    "copy-lacks-the-notes",
    "A copy leaves out the notes of log time.",
    rule="a copy has the whole store",
    suites=_CALM,
)
def _copy_lacks_the_notes(patch: Patch) -> None:
    _edit(patch, ShippingStore, "begin_copy", "bytes(self.cache.notes.data)", 'b""')


@mutation(
    "new-cache-skips-batches-within-a-copy",
    "A new cache ignores the batches between a copy's slices.",
    rule="a copy has the whole store",
    suites=_CALM,
)
def _new_cache_skips_batches_within_a_copy(patch: Patch) -> None:
    write = Follower._write

    async def choosy(self: Follower, store: Any, step: Any) -> None:
        if self.is_whole or isinstance(step, steps.Copy):
            await write(self, store, step)

    patch.setattr(Follower, "_write", choosy)


@mutation(
    "copy-falls-behind",
    "A copy goes on only by the clock, however much is written meanwhile.",
    rule="the journal stays within its bound",
    suites=_CALM,
)
def _copy_falls_behind(patch: Patch) -> None:
    _edit(patch, ShippingStore, "ship", "COPY_BYTES_PER_BYTE * size + extra_copy_bytes", "extra_copy_bytes")


@mutation(
    "unfinished-message-is-continued",
    "A follower joins a dead writer's unfinished message to the next one.",
    rule="a message counts only once it is whole",
    suites=_DEATHS,
)
def _unfinished_message_is_continued(patch: Patch) -> None:
    _edit(
        patch,
        Follower,
        "_apply_record",
        "self._partial_message, self.has_resigned =",
        "_, self.has_resigned =",
    )


@mutation(
    "copy-counts-before-its-last-record",
    "A copy counts as whole once its last message has begun.",
    rule="a message counts only once it is whole",
    suites=_DEATHS,
)
def _copy_counts_before_its_last_record(patch: Patch) -> None:
    _edit(patch, Writer, "add", " and position == len(bodies) - 1", "")
