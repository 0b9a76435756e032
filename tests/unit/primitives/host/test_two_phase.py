"""The records of transactions across groups in a real applier."""

from __future__ import annotations

import random

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.wire.attempt_records import NodeOp, attempt_id
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.records import SessionOp, Type
from quorate.primitives.wire.transaction_records import Part, Partition, PartKind, decode_outcomes
from tests.compat.any_arguments import Arguments
from tests.helpers.chance import TIMES
from tests.helpers.local_group import EPOCH, SLOT
from tests.helpers.two_phase_stage import ONE, OTHER, TWO, TYPES, K, Stage


def test_a_reservation_stops_exactly_the_commands_that_touch_its_data():
    stage = Stage("map", "counter")
    finish = stage.prepare(stage.part("map", "PUT", K, body=ONE))
    stage.group.reload()
    put = stage.part("map", "PUT", K, body=TWO)
    for stopped in (put, stage.part("map", "CLEAR"), stage.part("map", "PUT_MANY", 0, K, 1, body=TWO)):
        assert stage.send(stopped).code == Code.OUT_OF_ORDER
        assert stage.catalog(CatalogOp.TRANSACT, [], [stopped]).code == Code.OUT_OF_ORDER
    assert stage.catalog(CatalogOp.DELETE, ["", "map", TYPES["map"]]).code == Code.OUT_OF_ORDER
    assert stage.send(stage.part("map", "PUT", OTHER, body=TWO)).code == Code.OK
    assert stage.send(stage.part("counter", "ADD", 1)).code == Code.OK
    finish(False)
    assert stage.send(stage.part("map", "GET", K)).code == Code.CONDITION
    assert stage.send(put).code == Code.OK


def test_a_repeated_finish_gets_the_results_and_changes_nothing():
    stage = Stage("counter")
    finish = stage.prepare(stage.part("counter", "ADD", 1))
    first = finish()
    stage.group.reload()
    assert finish() == first
    assert stage.send(stage.part("counter", "GET")).result == decode_outcomes(first.result)[0].result


def test_a_resolved_attempt_cannot_commit_and_a_committed_one_stays_so():
    stage = Stage("counter")
    add, ticket = [stage.part("counter", "ADD", 1)], stage.group.applier.revision
    first, second = attempt_id(stage.alice.id, 1), attempt_id(stage.alice.id, 2)
    assert stage.node(NodeOp.RESOLVE, first, EPOCH, ticket).code == Code.CONDITION
    assert stage.node(NodeOp.RESOLVE, bytes(24), EPOCH, 1 << 62).code == Code.CONDITION
    refusal = stage.catalog(CatalogOp.COMMIT, [1, EPOCH, ticket, 0], add)
    assert refusal.code == Code.WITHDRAWN
    assert stage.catalog(CatalogOp.COMMIT, [1, EPOCH - 1, 1 << 40, 0], add).code == Code.WITHDRAWN
    assert stage.catalog(CatalogOp.COMMIT, [2, EPOCH, refusal.revision, 0], add).code == Code.OK
    stage.group.reload()
    assert stage.node(NodeOp.RESOLVE, second, EPOCH, refusal.revision).code == Code.OK
    stage.node(NodeOp.FORGET, body=second)
    assert (stage.leftovers(), stage.group.applier.two_phase.decisions) == ([], {})


@pytest.mark.parametrize("commits", [True, False])
def test_an_expiry_waits_for_the_reservation_and_spares_the_new_value(commits):
    stage = Stage("map")
    stage.send(stage.part("map", "PUT", K, 10, 0, 0, body=ONE))
    finish = stage.prepare(stage.part("map", "COMPARE_AND_SET", K, 0, 1, body=ONE + TWO))
    stage.group.advance(20)
    stage.group.reload()
    assert finish(commits).code == Code.OK
    assert stage.leftovers() == []
    assert stage.send(stage.part("map", "GET", K)).result.endswith(TWO) == commits
    assert stage.send(stage.part("map", "CONTAINS", K)).code == (Code.OK if commits else Code.CONDITION)


def test_steps_finish_although_their_sessions_have_ended_and_the_cleanup_follows():
    stage = Stage("map", "lock")
    stage.send(stage.part("map", "PUT", K, 0, 16, 0, body=ONE))
    finish = stage.prepare(
        stage.part("map", "COMPARE_AND_SET", K, 0, 1, body=ONE + TWO), stage.part("lock", "TRY_ACQUIRE")
    )
    stage.group.expire(stage.alice)
    stage.group.expire(stage.bob)
    stage.group.advance(100)
    assert finish().code == Code.OK
    assert stage.leftovers() == []
    assert stage.send(stage.part("map", "GET", K)).result.endswith(TWO)
    assert not stage.group.applier.session_table.ending
    assert stage.send(stage.part("lock", "TRY_ACQUIRE"), stage.group.client("carol")).code == Code.OK


def test_a_waiter_gets_an_element_only_at_finish_and_only_if_it_still_lives():
    stage = Stage("queue")
    carol = stage.group.client("carol")
    for who in (stage.bob, carol):
        assert stage.send(stage.part("queue", "TAKE"), who) is None
    finish = stage.prepare(stage.part("queue", "OFFER", body=ONE))
    stage.group.expire(stage.bob)
    stage.group.advance(100)
    assert not stage.group.deferred
    finish()
    assert stage.group.deferred[carol.number, SLOT, 1].result.endswith(ONE)


def test_two_maps_of_equal_age_may_have_partitions_in_one_slot():
    stage = Stage("map")
    lock, parts = stage.part("map", "LOCK", K, False), []
    for home in (1, 2):
        assert stage.group.open(PrimitiveId(home, lock.created), lock.type, 3).code == Code.OK
        parts.append(lock._replace(partition=Partition(home, 3)))
    assert len(decode_outcomes(stage.prepare(*parts, lock)().result)) == 3
    assert not any(map(stage.prepare, parts))


def random_history(seed, restarts):
    chance = random.Random(seed)
    names = [*sorted(TYPES)[seed % 7 :: 7], "map"]
    stage, arguments, prepared, finished = Stage(*names), Arguments(chance), [], 0
    clients = [stage.alice, stage.bob, stage.group.client("carol")]

    def any_part(kinds):
        type_, kind = TYPES[chance.choice(names)], chance.choice(kinds)
        described = OPERATIONS[type_].queries if kind == PartKind.QUERY else OPERATIONS[type_].commands
        op = chance.choice(sorted(described))
        return Part(stage.ids[type_].revision, type_, op, kind, *arguments.of(described[op]))

    for turn in range(1000):
        who, luck = chance.choice(clients), chance.random()
        if luck < 0.4:
            answer = stage.send(any_part([PartKind.COMMAND]), who)
            if answer is not None and answer.code == Code.OK:
                arguments.learn(b"\0" + answer.revision.to_bytes(8) + answer.result)
        elif luck < 0.7:
            parts = [any_part([0, 0, 1]) for _ in range(chance.randint(1, 3))]
            prepared += filter(None, [stage.prepare(*parts, who=who)])
        elif luck < 0.85 and prepared:
            assert prepared.pop(chance.randrange(len(prepared)))(chance.random() < 0.8).code == Code.OK
            finished += 1
        elif luck < 0.88 and who.last:
            stage.command(who, CATALOG_ID, Type.SESSION, SessionOp.WITHDRAW, [who.last[SLOT]])
        elif luck < 0.92:
            stage.group.expire(who)
            clients[clients.index(who)] = stage.group.client(str(turn))
        else:
            stage.group.advance(chance.choice([0, 30, 3000, 700_000]))
        if restarts and turn % 5 == 0:
            stage.group.reload()
    assert all(finish().code == Code.OK for finish in prepared)
    assert finished > 20
    assert stage.leftovers() == []
    assert not stage.group.applier.session_table.ending
    return stage.group.state()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(7 * TIMES))
def test_finish_never_fails_for_any_type_and_a_restart_changes_no_row(seed):
    assert random_history(seed, restarts=False) == random_history(seed, restarts=True)
