"""No background job reads more in one round than its budget allows, whatever the data look like."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from functools import cache

import pytest
import trio
import trio.testing

from quorate.bench.verify.world.disk import SimStore
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.rows.budget import BYTES_PER_ROUND, ROWS_PER_ROUND, SEEKS_PER_ROUND
from quorate.primitives.host.rows.tables import FIRE_BYTES, FIRE_ROWS, FIRE_SEEKS
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.counter.machine import CounterMachine
from quorate.primitives.types.map.machine import MapMachine, Op
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.ids import CATALOG_ID, SYSTEM_GROUP, NodeId
from quorate.primitives.wire.limits import PUT_MANY_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.records import EndSession, Marker, Type, encode_end_session, encode_marker
from quorate.shards.engine.admin.observing import PRIMITIVE
from quorate.shards.node.stored_bytes import StoredBytes
from quorate.shards.replica.group.hashing import Nonce
from quorate.shards.replica.system.records import level_record
from tests.unit.shards.engine.jobs.slot_move_engines import A, B, Caller, Stage

SESSION = b"in many slots..."
LARGE = bytes(VALUE_BYTES_MAX)


class CountingRows:
    """Counts what is read from a group's rows. ``removed`` are the keys that RocksDB would walk over."""

    def __init__(self, rows, counts, removed):
        self._rows, self._counts, self._removed = rows, counts, removed

    def get(self, key):
        row = self._rows.get(key)
        self._counts.update(rows=1, bytes=len(row or b""))
        return row

    def scan(self, start, end, *, reverse=False):
        self._counts["seeks"] += 1
        end = end or b"\xff" * 16
        at = bisect_left(self._removed, end if reverse else start)
        for key, row in self._rows.scan(start, end, reverse=reverse):
            before, at = at, bisect_left(self._removed, key)
            self._counts.update(rows=1, bytes=len(row), removed=abs(at - before))
            yield key, row
        self._counts["removed"] += abs(bisect_left(self._removed, start if reverse else end) - at)


class CountingStore(SimStore):
    def __init__(self, disk, counts, removed):
        super().__init__(disk)
        self._counts, self._removed = counts, removed

    def state(self, group, epoch):
        return CountingRows(super().state(group, epoch), self._counts, self._removed.setdefault(group, []))

    def state_snapshot(self, group, epoch):
        rows = super().state_snapshot(group, epoch)
        return CountingRows(rows, self._counts, self._removed.setdefault(group, []))

    def write(self, batch):
        self._counts["logged"] += sum(len(one.data) for _, entries, _ in batch.appends for one in entries)
        return super().write(batch)


class Counted(Stage, trio.abc.Instrument):
    """Has a map in each of two groups, and keeps the highest counts of any round."""

    def __init__(self):
        self.counts, self.most, self.total, self.removed = Counter(), Counter(), Counter(), {}
        super().__init__()
        assert self.ask(SYSTEM_GROUP, level_record(LEVEL)).code == Code.OK
        self.run(100)
        self.slots = self.slots_of(A, 256)
        places = (self.slots[100], self.slots_of(B, 1)[0])
        self.maps = [Caller(self, slot, MapMachine.TYPE, f"map {slot}") for slot in places]
        self.counters = [Caller(self, self.slots[0], CounterMachine.TYPE, "counter", session=SESSION)]

    def store_of(self, node):
        return CountingStore(self.disks[node], self.counts, self.removed)

    def turn(self, number):
        self.counts.clear()
        super().turn(number)
        self.after_task_step(None)

    def after_task_step(self, task):
        self.most |= self.counts
        self.total += self.counts
        self.counts.clear()

    def both(self, op, *args, body=b""):
        """Sends a command to both maps at once, so that their groups' jobs meet in the same rounds."""
        for one, sequence in [(one, one.send(op, *args, body=body)) for one in self.maps]:
            assert one.finish(sequence).code == Code.OK

    def until(self, holds):
        for _ in range(20_000):
            self.run(1)
            if holds():
                return
        raise AssertionError("the job does not end")

    def drivers(self):
        return [engine.groups[group] for engine in self.up.values() for group in (A, B)]

    def settle(self):
        self.run(60)
        self.until(lambda: all(one.applier.next_deadline_ms != 0 for one in self.drivers()))
        self.run(60)

    def keys(self, group):
        return set(self.disks[NodeId(1)].live.state(group, self.up[NodeId(1)].groups[group].epoch).rows)


def largest_values(stage):
    for key in range(24):
        stage.both(Op.PUT, encode_key(key), body=LARGE)


def many_empty_slots(stage):
    """A move of 256 slots has names in only a quarter of them."""
    stage.both(Op.PUT, encode_key(0), body=b"x")
    for slot in stage.slots[1::4]:
        stage.counters.append(Caller(stage, slot, CounterMachine.TYPE, f"counter {slot}", session=SESSION))


def many_removed_keys(stage):
    for first in range(0, 3200, PUT_MANY_MAX):
        if first == 1600:
            stage.settle()
            before = {group: stage.keys(group) for group in (A, B)}
            stage.both(Op.CLEAR)
            stage.settle()
            for group, keys in before.items():
                stage.removed[group][:] = sorted(keys - stage.keys(group))
        args = [part for key in range(first, first + PUT_MANY_MAX) for part in (encode_key(key % 1600), 1)]
        stage.both(Op.PUT_MANY, 0, *args, body=bytes(PUT_MANY_MAX))


def hashes(stage):
    for group in (A, B):
        stage.send(group, encode_marker(Marker(Nonce(NodeId(1), bytes(16), 1).encode())), lambda _: None)
    stage.run(60)
    stage.until(lambda: not any(one.applying.is_hashing for one in stage.drivers()))


def backups(stage):
    def read(engine, driver, number):
        def take(piece):
            if piece:
                read(engine, driver, number + 1)
            else:
                ended.append(number)

        assert engine.snapshots.backups.ask(stage.clock.now_ms, driver, 1, number, take)

    ended = []
    for engine in stage.up.values():
        for group in (A, B):
            if engine.groups[group].leads:
                read(engine, engine.groups[group], 0)
    stage.until(lambda: len(ended) == 2)
    assert min(ended) > 0


def quotas(stage):
    async def count(stored):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stored.run)
            stored.use(primitives, renew=True)
            while stored.use(primitives, renew=False)["due"]:  # noqa: ASYNC110  # it has no event
                await trio.sleep(1)
            nursery.cancel_scope.cancel()

    primitives = b"".join(PRIMITIVE.pack(*one.primitive, 0) for one in stage.maps + stage.counters)
    for node, engine in stage.up.items():
        stored = StoredBytes(engine.cluster_view, engine.groups, stage.store_of(node))
        trio.run(count, stored, clock=trio.testing.MockClock(autojump_threshold=0), instruments=[stage])


def moves(stage):
    """The maps trade places."""
    stage.begin_move(A, B, stage.slots)
    stage.begin_move(B, A, [stage.maps[1].slot])
    stage.until(stage.are_settled)
    assert [stage.owners(one.slot) for one in stage.maps] == [{B}, {A}]


def snapshots(stage):
    stage.crash(3)
    stage.run(1500)
    for _ in range(10):
        stage.both(Op.PUT, encode_key("missed"), body=b"x")
    stage.run(200)
    stage.start(3)
    stage.until(lambda: stage.up[NodeId(3)].snapshots.receiver.installed >= 2)


def trimming(stage):
    stage.both(Op.PUT, encode_key(0), body=LARGE)


def expiry(stage):
    for key in range(4):
        stage.both(Op.PUT, encode_key(key), 100, 0, 0, body=b"x")
    stage.run(200)


def sessions(stage):
    one = stage.counters[0]
    assert stage.ask(B, encode_end_session(EndSession(one.id, one.number, one.slot))).code == Code.OK


def deletions(stage):
    for one in stage.maps:
        one._send(CATALOG_ID, Type.CATALOG, CatalogOp.DELETE, ["", f"map {one.slot}", MapMachine.TYPE])
    assert all(one.finish(one.sequence).code == Code.OK for one in stage.maps)


SHAPES = (largest_values, many_empty_slots, many_removed_keys)
# A round may apply entries, measure and export. Each of these ends after the row that spends its budget.
READING = Counter(
    seeks=3 * SEEKS_PER_ROUND,
    rows=ROWS_PER_ROUND + 100,
    bytes=3 * BYTES_PER_ROUND + VALUE_BYTES_MAX,
    logged=7 * VALUE_BYTES_MAX,
)
FIRING = Counter(
    seeks=2 * FIRE_SEEKS, rows=FIRE_ROWS, bytes=FIRE_BYTES + 3 * VALUE_BYTES_MAX, logged=3 * VALUE_BYTES_MAX
)
JOBS = {
    **dict.fromkeys((hashes, backups, quotas, moves, snapshots), READING),
    **dict.fromkeys((trimming, expiry, sessions, deletions), FIRING),
}


@cache
def counts_of(shape):
    """Runs all jobs in turn. Returns for each its highest counts in a round, and how often it walked over
    the removed keys."""
    stage, found = Counted(), {}
    shape(stage)
    stage.settle()
    removed = max(1, sum(map(len, stage.removed.values())))
    for job in JOBS:
        stage.most, stage.total = Counter(), Counter()
        job(stage)
        stage.settle()
        found[job] = stage.most, stage.total["removed"] / removed
    stage.check_replicas()
    return found


@pytest.mark.parametrize("job", JOBS, ids=lambda job: job.__name__)
@pytest.mark.parametrize("shape", SHAPES, ids=lambda shape: shape.__name__)
def test_no_round_of_a_job_exceeds_its_budget(shape, job):
    most, passes = counts_of(shape)[job]
    assert most["seeks"] + most["rows"] > 0
    assert {kind: most[kind] for kind, limit in JOBS[job].items() if most[kind] > limit} == {}
    # One step of RocksDB's iterator cannot be divided. But no slice may repeat the steps of earlier slices.
    assert passes <= 2 * 3, "more than twice on each node"
