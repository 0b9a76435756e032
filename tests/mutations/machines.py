"""Planted bugs in the primitives' state machines, their timers and deletions."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host import applier
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.partitions.deleting import Deleting
from quorate.primitives.host.rows.tables import Tables
from quorate.primitives.host.timers import Timers
from quorate.primitives.replicated import entries, sorted_entries
from quorate.primitives.replicated.machine import OK, Context, Result, View
from quorate.primitives.types.counter import machine as counter_machine
from quorate.primitives.types.counter.machine import CounterMachine
from quorate.primitives.types.counter_map import machine as counter_map_machine
from quorate.primitives.types.election.machine import ElectionMachine
from quorate.primitives.types.lock.machine import LockMachine, Locks
from quorate.primitives.types.log import machine as logops
from quorate.primitives.types.map import machine as mapops
from quorate.primitives.types.multimap import machine as multimap_machine
from quorate.primitives.types.queue import machine as queueops
from quorate.primitives.types.set import machine as set_machine
from quorate.primitives.types.tree import machine as tree_machine
from quorate.primitives.types.value import machine as value_machine
from quorate.primitives.types.work_queue import machine_commands as workops
from quorate.primitives.types.work_queue import machine_tasks as workrows
from quorate.primitives.types.work_queue.machine import WorkQueueMachine
from quorate.primitives.wire.records import U64, Open
from quorate.shards.engine.jobs.deletions import Deletions
from tests.mutations.registry import Patch, mutation, swap
from tests.mutations.suites import MACHINES


@mutation(
    "replicas-differ",
    "A machine writes a row on every fiftieth of its own calls.",
    rule="applying an entry is deterministic",
    suites=(*MACHINES, "counter"),
)
def _replicas_differ(patch: Patch) -> None:
    apply = CounterMachine.apply
    applied = 0

    def moody(self: CounterMachine, ctx: Context, op: int, args: list[int], body: bytes) -> Result:
        nonlocal applied
        applied += 1
        if applied % 50 == 0:
            ctx.table(9).put(b"mood", b"bad")
        return apply(self, ctx, op, args, body)

    patch.setattr(CounterMachine, "apply", moody)


@mutation(
    "timers-in-another-order",
    "On some replicas timers that are due together fire in the reverse order.",
    rule="applying an entry is deterministic",
    suites=(*MACHINES, "timers", "presence"),
)
def _timers_in_another_order(patch: Patch) -> None:
    begin, due = Timers.__init__, Timers.list_due
    made = 0
    odd: dict[int, Timers] = {}

    def counted(self: Timers, tables: Tables, *rest: Any) -> None:
        nonlocal made
        begin(self, tables, *rest)
        made += 1
        if made % 2:
            odd[id(self)] = self

    def backwards(self: Timers, log_time_ms: int, *rest: Any) -> list[bytes]:
        found = due(self, log_time_ms, *rest)
        return found[::-1] if odd.get(id(self)) is self else found

    patch.setattr(Timers, "__init__", counted)
    patch.setattr(Timers, "list_due", backwards)


@mutation(
    "timers-by-ones-own-clock",
    "Some replicas fire timers by a clock that runs ahead of the log's time.",
    rule="applying an entry is deterministic",
    suites=(*MACHINES, "timers", "presence"),
)
def _timers_by_ones_own_clock(patch: Patch) -> None:
    begin, due = Timers.__init__, Timers.list_due
    made = 0
    ahead: dict[int, tuple[Timers, int]] = {}

    def counted(self: Timers, tables: Tables, *rest: Any) -> None:
        nonlocal made
        begin(self, tables, *rest)
        made += 1
        ahead[id(self)] = (self, made % 3 * 40)

    def early(self: Timers, log_time_ms: int, *rest: Any) -> list[bytes]:
        return due(self, log_time_ms + ahead[id(self)][1], *rest)

    patch.setattr(Timers, "__init__", counted)
    patch.setattr(Timers, "list_due", early)


@mutation(
    "token-of-the-asking-command",
    "A fencing token is the revision of the command that asked, not of the one that granted.",
    rule="fencing tokens grow with each grant, and a client gives up its lease in time",
    suites=(*MACHINES, "lock"),
)
def _token_of_the_asking_command(patch: Patch) -> None:
    def grant(
        self: Locks,
        ctx: Context,
        name: bytes,
        former: int,
        session: int,
        served: int,
        waiting: int,
        delay_ms: int,
    ) -> bytes:
        data = U64.pack(served)
        ctx.table(self._held_table).put(U64.pack(session) + data, name)
        state = self._load_state(ctx, name)
        self._save(ctx, name, state._replace(session=session, token=served, served=served, waiting=waiting))
        return data

    patch.setattr(Locks, "_grant", grant)


@mutation(
    "granted-twice-at-withdrawal",
    "A waiter that withdraws has the lock passed on, though it is held.",
    rule="a waiter that is withdrawn gives nothing back",
    suites=(*MACHINES, "lock"),
)
def _granted_twice_at_withdrawal(patch: Patch) -> None:
    def withdraw(self: Locks, ctx: Context, waiter: bytes, granted: bytes | None) -> Result:
        (session,) = U64.unpack_from(waiter)
        if granted is not None:
            name = ctx.table(self._held_table).get(U64.pack(session) + granted)
            if name is not None:
                self.release(ctx, name, session, U64.unpack(granted)[0])
            return OK
        stander = self._wait_queue.withdraw(ctx, waiter)
        if stander is not None:
            self._decrement_waiters(ctx, stander.place)
            name = stander.place[2:-8]
            self._grant_to_next_waiter(ctx, name, self._load_state(ctx, name), 100)
        return OK

    patch.setattr(Locks, "withdraw", withdraw)


@mutation(
    "grant-kept-at-withdrawal",
    "A grant whose caller was cancelled is not given back.",
    rule="a withdrawn grant is given back",
    suites=(*MACHINES, "lock"),
)
def _grant_kept_at_withdrawal(patch: Patch) -> None:
    withdraw = Locks.withdraw
    patch.setattr(
        Locks,
        "withdraw",
        lambda self, ctx, waiter, granted: OK if granted is not None else withdraw(self, ctx, waiter, None),
    )


@mutation(
    "session-end-wakes-nobody",
    "A lock whose holder's session ended is passed on to nobody.",
    rule="the end of a session releases everything at once",
    suites=(*MACHINES, "lock-clients"),
)
def _session_end_wakes_nobody(patch: Patch) -> None:
    patch.setattr(LockMachine, "session_ended", lambda self, ctx, session: True)


@mutation(
    "leader-outlives-its-session",
    "An elected leader stays when its session ends.",
    rule="the end of a session releases everything at once",
    suites=(*MACHINES, "election"),
)
def _leader_outlives_its_session(patch: Patch) -> None:
    patch.setattr(ElectionMachine, "session_ended", lambda self, ctx, session: True)


@mutation(
    "entries-outlive-their-sessions",
    "A map's entries that are bound to a session stay when it ends.",
    rule="the end of a session releases everything at once",
    suites=(*MACHINES, "presence-clients"),
)
def _entries_outlive_their_sessions(patch: Patch) -> None:
    patch.setattr(entries, "is_void", lambda view, row: False)
    patch.setattr(entries, "on_session_ended", lambda ctx, session: True)


@mutation(
    "element-delivered-and-kept",
    "Some elements of a queue are delivered and stay in it.",
    rule="an element is delivered once",
    suites=(*MACHINES, "queue"),
)
def _element_delivered_and_kept(patch: Patch) -> None:
    shift = queueops._pop_first

    def forgetful(ctx: Context, state: Any) -> tuple[Any, Result]:
        after, answer = shift(ctx, state)
        if ctx.revision % 40 == 0:
            queueops._append(ctx, answer[1][:8], answer[1][8:])
            return state, answer
        return after, answer

    patch.setattr(queueops, "_pop_first", forgetful)


@mutation(
    "element-not-put-back",
    "An element whose taker was cancelled does not go back into its queue.",
    rule="a withdrawn grant is given back",
    suites=(*MACHINES, "queue"),
)
def _element_not_put_back(patch: Patch) -> None:
    patch.setattr(queueops, "_put_back", lambda ctx, elements: None)


@mutation(
    "queue-over-its-bound",
    "A queue takes one element more than its capacity.",
    rule="an offer to a full queue changes nothing",
    suites=(*MACHINES, "bounded"),
)
def _queue_over_its_bound(patch: Patch) -> None:
    offer = queueops._offer

    def generous(ctx: Context, values: list[bytes]) -> Result:
        state = queueops._load_state(ctx)
        if not ctx.config or state.size + len(values) != U64.unpack(ctx.config)[0] + 1:
            return offer(ctx, values)
        queueops._save(ctx, state._replace(size=state.size - 1))
        answer = offer(ctx, values)
        after = queueops._load_state(ctx)
        queueops._save(ctx, after._replace(size=after.size + 1))
        return answer

    swap(patch, queueops, "_offer", generous)


@mutation(
    "queue-full-for-good",
    "A queue that was once full counts elements that were taken since.",
    rule="an offer finds the room that is there",
    suites=(*MACHINES, "bounded"),
)
def _queue_full_for_good(patch: Patch) -> None:
    offer = queueops._offer

    def mean(ctx: Context, values: list[bytes]) -> Result:
        state = queueops._load_state(ctx)
        if ctx.config and state.tail - state.cleared >= 40 and state.size + 1 >= U64.unpack(ctx.config)[0]:
            return queueops.CONDITION
        return offer(ctx, values)

    swap(patch, queueops, "_offer", mean)


@mutation(
    "task-finished-by-a-former-worker",
    "A worker that lost a task can still complete it.",
    rule="only the worker that has a task finishes it",
    suites=("work_queue",),
)
def _task_finished_by_a_former_worker(patch: Patch) -> None:
    finish = workops.finish

    def trusting(ctx: Context, args: list[Any], body: bytes, op: int) -> Result:
        task = workrows.find(ctx, workrows.state_of(ctx), args[0])
        if op != workops.Op.COMPLETE or task is None or task.state != workrows.TaskState.ASSIGNED:
            return finish(ctx, args, body, op)
        task.session, task.token = ctx.session, args[1]
        workrows.put(ctx, args[0], task)
        return finish(ctx, args, body, op)

    swap(patch, workops, "finish", trusting)


@mutation(
    "task-lost-with-its-worker",
    "The tasks of a worker whose session ended are given to no other.",
    rule="the end of a session releases everything at once",
    suites=("work_queue",),
)
def _task_lost_with_its_worker(patch: Patch) -> None:
    patch.setattr(WorkQueueMachine, "session_ended", lambda self, ctx, session: True)


@mutation(
    "entries-removed-untold",
    "A log does not say that it removed entries before a consumer read them.",
    rule="a consumer is told what it missed",
    suites=("retention",),
)
def _entries_removed_untold(patch: Patch) -> None:
    read = logops._read

    def silent(view: View, args: list[Any], body: bytes) -> Result:
        code, answer = read(view, args, body)
        return code, min(answer[:8], U64.pack(args[0])) + answer[8:]

    swap(patch, logops, "_read", silent)


@mutation(
    "condition-not-looked-at",
    "Some conditional writes of a map take effect whatever the value is.",
    rule="linearizability",
    suites=("machines-unit", "conditions"),
)
def _condition_not_looked_at(patch: Patch) -> None:
    compare_and_set = mapops._compare_and_set

    def rash(ctx: Context, args: list[Any], body: bytes, flags: int = 0) -> Result:
        answer = compare_and_set(ctx, args, body, flags)
        if answer[0] == Code.CONDITION and ctx.revision % 5 == 0:
            return mapops._put(ctx, [args[0]], body[args[2] :])
        return answer

    swap(patch, mapops, "_compare_and_set", rash)


@mutation(
    "absence-not-looked-at",
    "Some puts that ask for absence overwrite an entry of a map.",
    rule="linearizability",
    suites=(*MACHINES, "conditions"),
)
def _absence_not_looked_at(patch: Patch) -> None:
    put = mapops._put

    def rash(ctx: Context, args: list[Any], body: bytes, keep_flag: int = 0) -> Result:
        if len(args) == 4 and args[2] & mapops.Flag.IF_ABSENT and ctx.revision % 5 == 0:
            args = [args[0], args[1], args[2] & ~mapops.Flag.IF_ABSENT, args[3]]
        return put(ctx, args, body, keep_flag)

    swap(patch, mapops, "_put", rash)


@mutation(
    "previous-is-the-new-one",
    "Setting a value returns the new value as the previous one.",
    rule="linearizability",
    suites=(*MACHINES, "conditions"),
)
def _previous_is_the_new_one(patch: Patch) -> None:
    put = value_machine._set

    def late(ctx: Context, args: list[Any], body: bytes) -> Result:
        answer = put(ctx, args, body)
        return (answer[0], put(ctx, args, body)[1]) if answer[1] else answer

    swap(patch, value_machine, "_set", late)


@mutation(
    "counter-compares-with-zero",
    "A counter's compare-and-set finds any number equal to 0.",
    rule="linearizability",
    suites=(*MACHINES, "conditions"),
)
def _counter_compares_with_zero(patch: Patch) -> None:
    apply = CounterMachine.apply

    def loose(self: CounterMachine, ctx: Context, op: int, args: list[int], body: bytes) -> Result:
        if op == counter_machine.Op.COMPARE_AND_SET and args[0] == 0:
            return apply(self, ctx, counter_machine.Op.SET, args[1:], body)
        return apply(self, ctx, op, args, body)

    patch.setattr(CounterMachine, "apply", loose)


@mutation(
    "addition-nobody-is-told-of",
    "Some additions to a set are answered as if the element had been there.",
    rule="linearizability",
    suites=(*MACHINES, "set"),
)
def _addition_nobody_is_told_of(patch: Patch) -> None:
    put = set_machine._put

    def shy(ctx: Context, element: bytes, ttl_ms: int) -> bool:
        return put(ctx, element, ttl_ms) and ctx.revision % 7 > 0

    patch.setattr(set_machine, "_put", shy)


@mutation(
    "rank-of-another-number",
    "A counter map ranks some keys by a number that they do not have.",
    rule="listings by key and by number agree",
    suites=("keyed-unit", "counter-map"),
)
def _rank_of_another_number(patch: Patch) -> None:
    rank = counter_map_machine._rank_key

    def wrong(at: bytes, number: int) -> bytes:
        return rank(at, number - (number % 8 == 7))

    patch.setattr(counter_map_machine, "_rank_key", wrong)


@mutation(
    "emptied-key-keeps-values",
    "A key of a multimap that is used again has the values that were removed.",
    rule="linearizability",
    suites=("keyed-unit", "multimap"),
)
def _emptied_key_keeps_values(patch: Patch) -> None:
    patch.setattr(multimap_machine, "_sweep", lambda ctx, at, until: None)
    find = multimap_machine._load_key
    patch.setattr(
        multimap_machine, "_load_key", lambda view, state, key: find(view, state, key)._replace(first=0)
    )


@mutation(
    "appended-in-the-place-of-another",
    "Numbers of generated keys come again once their entries are gone.",
    rule="generated keys only grow",
    suites=("sorted-unit", "appended"),
)
def _appended_in_the_place_of_another(patch: Patch) -> None:
    patch.setattr(sorted_entries, "_last_number", lambda view: 0)


@mutation(
    "second-popped-first",
    "A pop removes the second entry on some revisions.",
    rule="linearizability",
    suites=("sorted-unit", "sorted-set", "sorted-map"),
)
def _second_popped_first(patch: Patch) -> None:
    pop = sorted_entries.pop

    def skipping(ctx: Context, args: list[Any], body: bytes) -> Result:
        first = next(entries.scan_range(ctx, entries.meta_of(ctx)[:8], b"", b"", values=False), None)
        if first is not None and args == [b"", b"", False] and ctx.revision % 5 == 0:
            args = [first[0] + b"\x00", b"", False]
        return pop(ctx, args, body)

    swap(patch, sorted_entries, "pop", skipping)


@mutation(
    "node-without-its-parent",
    "A node with children is removed alone, and leaves them behind.",
    rule="every node has a parent",
    suites=("tree-unit", "tree"),
)
def _node_without_its_parent(patch: Patch) -> None:
    patch.setattr(tree_machine, "subtree_end", lambda path: path)


@mutation(
    "name-free-too-early",
    "A name is free before every partition of its primitive is deleted.",
    rule="a name is free once every partition has logged the deletion",
    suites=(*MACHINES, "names"),
)
def _name_free_too_early(patch: Patch) -> None:
    send = Deletions._send_requests

    def hasty(self: Deletions) -> None:
        for deletion in list(self._deletions.values()):
            self._log_completion(deletion)
        send(self)

    patch.setattr(Deletions, "_send_requests", hasty)


@mutation(
    "namesake-begins-below",
    "The partitions of a new map go on with whatever revisions their groups have.",
    rule="a key's revisions and tokens grow over deletions",
    suites=(*MACHINES, "tokens"),
)
def _namesake_begins_below(patch: Patch) -> None:
    apply_open = applier.Applier._apply_open

    def without_raise(self: applier.Applier, record: Open) -> bytes:
        with pytest.MonkeyPatch.context() as during:
            during.setattr(applier.Applier, "raise_revision", lambda self, revision: None)
            return apply_open(self, record)

    patch.setattr(applier.Applier, "_apply_open", without_raise)


@mutation(
    "partition-stays",
    "A partition that is deleted stays open.",
    rule="a deleted partition is gone",
    suites=(*MACHINES, "names"),
)
def _partition_stays(patch: Patch) -> None:
    patch.setattr(HostContext, "close_partition", lambda self, key: None)


@mutation(
    "deletion-nobody-takes-up",
    "A deletion whose leader is gone is gone on with by nobody.",
    rule="a leader that follows goes on with deletions",
    suites=(*MACHINES, "names"),
)
def _deletion_nobody_takes_up(patch: Patch) -> None:
    patch.setattr(Deleting, "_queue_if_unfinished", lambda self, payload: False)
