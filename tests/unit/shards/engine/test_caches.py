"""The caches of all groups of a node stay within one limit."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, lookup_query
from quorate.primitives.types.counter.machine import CounterMachine
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, NodeId
from quorate.primitives.wire.records import Command, Register, Type, encode_command, encode_register
from quorate.router.slots import slot_of_name
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.settings import EngineSettings
from tests.helpers.stepped_engines import Engines

LIMIT = 100_000
SMALL, AMPLE = NodeId(1), NodeId(2)
SESSION = b"a session of 16."


def cached(engine: Engine) -> int:
    opened = [driver.applying.opened for driver in engine.groups.values()]
    return sum(applier.cache_bytes for applier in opened if applier is not None)


class Naming(Engines):
    """Two nodes with all groups. Only the first one has little memory, and neither flushes by the clock."""

    most = 0
    """The size of the first node's caches at the end of a round, at most."""

    def __init__(self, groups: int) -> None:
        super().__init__((SMALL, AMPLE), groups, 2)
        self._last: dict[int, int] = {}
        for group in range(1, groups + 1):
            self._send(GroupId(group), encode_register(Register(SESSION, 1, 60_000)))
        self.run(200)

    def settings_of(self, node: NodeId) -> EngineSettings:
        limit = LIMIT if node == SMALL else 1 << 30
        return EngineSettings(flush_interval_ms=1 << 30, cache_bytes=limit, log_cache_bytes=limit // 10)

    def turn(self, number: int) -> None:
        super().turn(number)
        self.most = max(self.most, cached(self.up[SMALL]))

    def _send(self, group: GroupId, record: bytes) -> None:
        leader = next(engine for engine in self.up.values() if engine.groups[group].leads)
        leader.routing.route(Origin(leader.node, NodePart.NONE, 0), group, record)

    def create(self, name: str) -> None:
        shard_map = self.up[AMPLE].shard_map
        assert shard_map is not None
        slot = slot_of_name(shard_map.salt, "", name)
        group = shard_map.group(slot)
        (session,) = self.up[AMPLE].groups[group].applier.sessions
        sequence = self._last[slot] = self._last.get(slot, 0) + 1
        args, body = create_arguments("", name, CounterMachine.TYPE, 0, None)
        self._send(
            group,
            encode_command(
                Command(
                    SESSION,
                    session.number,
                    slot,
                    shard_map.epoch(slot),
                    sequence,
                    sequence - 1,
                    CATALOG_ID,
                    0,
                    Type.CATALOG,
                    CatalogOp.CREATE,
                    (),
                    args,
                    body,
                )
            ),
        )
        self.run(5)

    def look_up(self, node: NodeId, name: str) -> bytes:
        shard_map = self.up[node].shard_map
        assert shard_map is not None
        slot = slot_of_name(shard_map.salt, "", name)
        query = lookup_query(slot, shard_map.epoch(slot), "", name)
        return self.up[node].groups[shard_map.group(slot)].applier.query(query)


@pytest.mark.parametrize("groups", [1, 12])
def test_new_names_fill_no_more_than_the_limit_with_any_number_of_groups(groups: int) -> None:
    engines, names = Naming(groups), [f"order-{number}" for number in range(200)]
    for name in names:
        engines.create(name)
    engines.run(500)
    assert LIMIT // 2 < engines.most <= LIMIT
    assert cached(engines.up[AMPLE]) > 3 * LIMIT
    for name in names:
        found = engines.look_up(SMALL, name)
        assert found[0] == Code.OK
        assert found == engines.look_up(AMPLE, name)


def test_busy_groups_share_a_limit_for_log_entries_and_resting_ones_keep_none() -> None:
    engines = Naming(4)

    def kept(node: NodeId) -> int:
        return sum(driver.replica.log_memory_bytes for driver in engines.up[node].groups.values())

    for number in range(150):
        engines.create(f"order-{number}")
        assert kept(SMALL) < 2 * LIMIT // 10  # The limit, and the entries since the last tick.
    assert kept(AMPLE) > 4 * LIMIT // 10
    engines.run(2000)
    assert kept(AMPLE) == 0


def test_flushed_rows_stay_cached_until_the_store_has_them() -> None:
    engines = Naming(1)
    engines.create("order")
    engines.run(200)
    for number in range(100):
        engines.look_up(SMALL, f"absent-{number}")
    engines.disks[SMALL].refusing = True
    engines.turn(SMALL)
    assert engines.up[SMALL].writer.is_stalled
    assert engines.look_up(SMALL, "order")[0] == Code.OK
    engines.disks[SMALL].refusing = False
    engines.turn(SMALL)
    assert cached(engines.up[SMALL]) <= LIMIT
    assert engines.look_up(SMALL, "order")[0] == Code.OK


def test_reads_alone_fill_no_more_than_the_limit() -> None:
    engines = Naming(4)
    for number in range(300):
        engines.look_up(SMALL, f"absent-{number}")
        engines.look_up(AMPLE, f"absent-{number}")
        engines.turn(SMALL)
    assert LIMIT // 2 < engines.most <= LIMIT
    assert cached(engines.up[AMPLE]) > 3 * LIMIT
