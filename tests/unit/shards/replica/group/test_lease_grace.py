"""Leases of key spaces through outages of three engines: clients get time to renew them, but not for ever."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.replicated.lease_grace import FIND_LEADER_MS, GRACE_MS_MAX, GRACES_MAX
from quorate.primitives.types.etcd import machine as etcd_machine
from quorate.primitives.types.kv import machine as kv_machine
from quorate.primitives.wire.ids import CATALOG_ID, NodeId, PrimitiveId, SlotId
from quorate.primitives.wire.records import (
    U64,
    Answer,
    Command,
    Fire,
    Query,
    Register,
    Type,
    decode_answer,
    decode_record,
    encode_command,
    encode_fire,
    encode_register,
)
from quorate.raftgroup.types import Index, Term
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.group.applying import ApplyPipeline
from quorate.shards.replica.group.timers import OUTAGE_MS, Uptime
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from tests.helpers.local_group import OnePrimitive
from tests.helpers.stepped_engines import GROUP, NODES, Engines

TTL_MS = 3000
SESSION = b"s" * 16
ETCD, KV = etcd_machine.EtcdMachine.TYPE, kv_machine.KvMachine.TYPE
SLOT = SlotId(7)


class Leased(Engines):
    """Engines with a lease of each kind of key space."""

    def __init__(self, nodes: tuple[int, ...] = NODES) -> None:
        super().__init__(nodes, replicas=len(nodes))
        self._sequence = 0
        self._number = self._log(encode_register(Register(SESSION, 1, 3_600_000))).revision
        self._spaces = {kind: self._create(kind) for kind in (ETCD, KV)}

    def _log(self, record: bytes) -> Answer:
        found: list[bytes] = []
        leader = self.leader
        leader._answer_handlers[NodePart.OPENINGS] = lambda origin, answer: found.append(answer)
        leader.routing.route(Origin(leader.node, NodePart.OPENINGS, 0), GROUP, record)
        self.run(10)
        answer = decode_answer(found[0])
        assert answer.code == Code.OK, answer
        return answer

    def _command(self, at: PrimitiveId, kind: int, op: int, args: list[Any], body: bytes = b"") -> Answer:
        self._sequence += 1
        return self._log(
            encode_command(
                Command(SESSION, self._number, SLOT, 1, self._sequence, 0, at, 0, kind, op, (), args, body)
            )
        )

    def _create(self, kind: int) -> PrimitiveId:
        args, body = create_arguments("", f"{kind}", kind, 0, None)
        answer = self._command(CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body)
        return PrimitiveId(SLOT, decode_catalog_entry(answer.result).revision)

    def grant(self) -> Leased:
        self._command(self._spaces[ETCD], ETCD, etcd_machine.Op.GRANT, [0, TTL_MS // 1000])
        self._command(self._spaces[KV], KV, kv_machine.Op.GRANT, [TTL_MS])
        return self

    def grant_many(self, count: int) -> None:
        """Grants etcd's leases in one round."""
        leader, at = self.leader, self._spaces[ETCD]
        for _ in range(count):
            self._sequence += 1
            command = Command(
                SESSION,
                self._number,
                SLOT,
                1,
                self._sequence,
                self._sequence - 1,
                at,
                0,
                ETCD,
                etcd_machine.Op.GRANT,
                (),
                [0, TTL_MS // 1000],
                b"",
            )
            leader.routing.route(Origin(leader.node, NodePart.NONE, 0), GROUP, encode_command(command))
        self.run(10)

    def leases(self) -> int:
        """How many of the two key spaces have a lease."""
        applier = self.leader.groups[GROUP].applier
        asked: list[tuple[int, int, list[Any]]] = [
            (ETCD, etcd_machine.QueryOp.LEASES, [b"", 9]),
            (KV, kv_machine.QueryOp.LEASES, [b"", 9, False]),
        ]
        pages = [Query(SLOT, 1, self._spaces[kind], 0, kind, op, 0, 0, args, b"") for kind, op, args in asked]
        return sum(decode_answer(applier.query(page)).result != b"\x00" for page in pages)

    def until_led(self) -> None:
        for _ in range(500):
            self.sleep(10)
            if any(engine.groups[GROUP].has_applied_inherited for engine in self._with_group()):
                return
        raise AssertionError("no node leads")

    def _with_group(self) -> list[Engine]:
        return [engine for engine in self.up.values() if GROUP in engine.groups]


def kill_the_leader(engines: Leased) -> None:
    node = engines.leader.node
    engines.crash(node)
    engines.until_led()
    engines.start(node)


def freeze_the_leader(engines: Leased) -> None:
    node = engines.leader.node
    del engines.up[node]
    engines.until_led()


def freeze_all(engines: Leased) -> None:
    engines.clock.now_ms += 20 * TTL_MS
    engines.run(5)
    engines.until_led()


def restart_all_but_one_waits_for_a_majority(engines: Leased) -> None:
    first = engines.leader.node
    for node in NODES:
        engines.crash(node, kept=True)
    engines.start(first)
    engines.sleep(2 * TTL_MS)
    engines.start(NodeId(first % 3 + 1))
    engines.until_led()


@pytest.mark.long("scenarios")
@pytest.mark.parametrize(
    "outage", [kill_the_leader, freeze_the_leader, freeze_all, restart_all_but_one_waits_for_a_majority]
)
def test_a_lease_has_its_whole_time_to_live_after_an_outage(outage: Any) -> None:
    engines = Leased().grant()
    engines.sleep(TTL_MS - 1000)
    outage(engines)
    engines.sleep(TTL_MS)
    assert engines.leases() == 2
    engines.sleep(FIND_LEADER_MS + 400)
    assert engines.leases() == 0


def test_a_frozen_node_that_is_alone_gives_a_grace() -> None:
    engines = Leased((1,)).grant()
    freeze_all(engines)
    engines.sleep(TTL_MS)
    assert engines.leases() == 2


def test_a_lease_ends_in_time_if_the_last_outage_came_before_its_renewal() -> None:
    engines = Leased((1,))
    freeze_all(engines)
    engines.grant().sleep(TTL_MS + 400)
    assert engines.leases() == 0


def test_a_leader_that_applies_nothing_has_an_outage_and_an_idle_one_has_none() -> None:
    uptime = Uptime()
    uptime.on_resumed(5)
    for now_ms, applied, written in [(10_000, 1, 1), (10_001, 1, 2), (20_000, 2, 3), (20_001, 2, 3)]:
        uptime.check(now_ms, Index(applied), Index(written), holds_requests=False)
    assert uptime.since_ms == 5
    uptime.check(20_000 + OUTAGE_MS, Index(2), Index(3), holds_requests=False)
    assert uptime.since_ms == 20_000 + OUTAGE_MS
    uptime.check(30_000, Index(3), Index(3), holds_requests=True)
    assert uptime.since_ms == 30_000


class OneLease(OnePrimitive):
    """A lease in a group without consensus."""

    def __init__(self, kind: int, ttl_ms: int = TTL_MS) -> None:
        super().__init__("leased", kind)
        self._module: Any = etcd_machine if kind == ETCD else kv_machine
        args = [0, ttl_ms // 1000] if kind == ETCD else [ttl_ms]
        self._lease = U64.unpack(self.do(self.creator, self._module.Op.GRANT, *args).result[-8:])[0]

    def change(self, op: str) -> None:
        assert self.do(self.creator, getattr(self._module.Op, op), self._lease).code == Code.OK

    def outlasts(self, ms: int, *, served_ms: int) -> bool:
        self.group.now_ms += ms
        self.group.apply(encode_fire(Fire(10, served_ms)))
        return bool(self.ask(self._module.QueryOp.LEASE, self._lease).code == Code.OK)


@pytest.mark.parametrize("kind", [ETCD, KV])
def test_repeated_elections_do_not_keep_a_lease_unless_it_is_renewed(kind: int) -> None:
    lease = OneLease(kind)
    for _ in range(2):
        lease.change("RENEW")
        assert all(lease.outlasts(TTL_MS + FIND_LEADER_MS, served_ms=0) for _ in range(GRACES_MAX))
    assert not lease.outlasts(TTL_MS + FIND_LEADER_MS, served_ms=0)


@pytest.mark.parametrize("kind", [ETCD, KV])
def test_a_long_lease_gets_only_a_part_of_its_time_again(kind: int) -> None:
    lease = OneLease(kind, 10 * GRACE_MS_MAX)
    assert lease.outlasts(10 * GRACE_MS_MAX + 1, served_ms=GRACE_MS_MAX)
    assert not lease.outlasts(FIND_LEADER_MS, served_ms=GRACE_MS_MAX + FIND_LEADER_MS)


@pytest.mark.parametrize("kind", [ETCD, KV])
def test_a_lease_that_is_revoked_in_its_grace_leaves_no_timer(kind: int) -> None:
    lease = OneLease(kind)
    assert lease.outlasts(TTL_MS + 1, served_ms=0)
    lease.change("REVOKE")
    assert lease.group.applier.next_deadline_ms is None


@pytest.mark.parametrize("kind", [ETCD, KV])
def test_a_record_without_a_time_of_service_gives_no_grace(kind: int) -> None:
    assert decode_record(b"\x05\x00\x0a") == Fire(10, -1)
    assert encode_fire(Fire(10, -1)) == b"\x05\x00\x0a"
    assert not OneLease(kind).outlasts(TTL_MS + 1, served_ms=-1)


@pytest.mark.long("scenarios")
@pytest.mark.interpreted
def test_a_follower_that_catches_up_ends_many_leases_in_several_rounds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    engines = Leased()
    engines.grant_many(1500)
    late = next(engine for engine in engines.up.values() if engine is not engines.leader)
    applying = late.groups[GROUP].applying
    apply, may_apply = ApplyPipeline.apply, ApplyPipeline.may_apply.fget
    with monkeypatch.context() as patch:  # It applies nothing.
        patch.setattr(
            ApplyPipeline, "may_apply", property(lambda one: one is not applying and may_apply(one))
        )
        patch.setattr(
            ApplyPipeline, "apply", lambda one, *more: None if one is applying else apply(one, *more)
        )
        engines.sleep(TTL_MS + 400)
    assert engines.leases() == 0
    applying.apply(engines.clock.now_ms, Term(0), late.outbox, late.settings.apply_bytes, WorkBudget())
    assert applying.may_apply
