"""The order in which a leader lets requests for reserved data go on."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.two_phase.participant import DEADLINE_MS
from quorate.primitives.wire.attempt_records import attempt_id
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Query, Type, decode_command
from quorate.primitives.wire.transaction_records import encode_parts
from quorate.shards.replica.group.conflicts import (
    SESSION_RESERVATIONS_MAX,
    STALE_US,
    WAITING_BYTES_MAX,
    Conflicts,
    Request,
)
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.outbox import Outbox
from tests.helpers.local_group import EPOCH, SLOT
from tests.helpers.two_phase_stage import ONE, OTHER, TWO, K, Stage


class Leader(Stage):
    """The key ``K``, or the value, is reserved. Requests are numbered from 0."""

    def __init__(self, name="map", value=ONE):
        super().__init__(name)
        self.write = self.part(name, *(["SET"] if name == "value" else ["PUT", K]), body=value)
        self.finish, self.conflicts, self.count = self.prepare(self.write), Conflicts(), 0
        self.outbox = Outbox(1, 64)

    def put(self, key):
        return self.part("map", "PUT", key, body=ONE)

    def admits(self, part, who=None, *, prepares=False, waits=True, **rest):
        who = who or self.group.client(str(self.count))
        call = self.ids[part.type], part.op, part.args, part.body
        if prepares:
            args = [next(self.numbers), EPOCH, 1, 0, *([] if waits else [False])]
            call = CATALOG_ID, CatalogOp.PREPARE, args, encode_parts([part])
        data = self.group.record(who, *call, type=Type.CATALOG if prepares else part.type, **rest)
        request = Request(self.group.applier, Origin(1, 1, self.count), data, decode_command(data))
        self.count += 1
        return self.conflicts.admit_or_enqueue(self.group.applier, request, self.outbox)

    def queue_finish(self, number=1):
        args = [attempt_id(self.alice.id, number), True, 0, 0]
        finish = Query(SLOT, EPOCH, CATALOG_ID, 0, Type.CATALOG, CatalogOp.FINISH, 0, 0, args, b"")
        self.conflicts.on_finish_queued(self.group.applier, finish)

    def next_entry(self):
        requests = self.conflicts.release(self.group.applier, self.outbox, with_prepares=False)
        return requests + self.conflicts.release(self.group.applier, self.outbox, with_prepares=True)

    def apply(self, requests):
        return {one.origin.request: self.group.one(one.data).code for one in requests}

    def codes(self):
        self.conflicts.on_applied(None)
        return self.apply(self.next_entry())

    def released(self):
        codes = self.codes()
        assert set(codes.values()) <= {Code.OK}
        return list(codes)


def test_waiting_commands_go_before_new_reservations_and_a_session_keeps_its_order():
    leader = Leader()
    assert not leader.admits(leader.put(K), prepares=True)
    assert not leader.admits(leader.put(K), prepares=True)
    assert not leader.admits(leader.put(K), leader.bob)
    assert not leader.admits(leader.put(OTHER), leader.bob)
    assert leader.admits(leader.put(OTHER))
    assert leader.released() == []
    leader.finish()
    assert leader.released() == [2, 3, 0]


def test_a_call_on_the_whole_partition_holds_back_reservations_until_one_is_overdue():
    leader = Leader()
    assert not leader.admits(leader.part("map", "CLEAR"))
    assert not leader.admits(leader.put(OTHER), prepares=True)
    assert leader.released() == []
    leader.group.wait(DEADLINE_MS)
    assert leader.released() == [1]


def test_a_prepare_that_has_waited_for_long_reserves_nothing_unless_it_is_sent_again():
    leader = Leader()
    assert not leader.admits(leader.put(K), prepares=True)
    leader.outbox.counts.round_us += STALE_US + 1
    assert not leader.admits(leader.put(K), prepares=True)
    leader.finish()
    assert leader.released() == [1]


def test_a_later_copy_of_a_waiting_command_replaces_it():
    leader = Leader()
    carol = leader.group.client("carol")
    assert not leader.admits(leader.put(K), carol, sequence=1)
    assert leader.admits(leader.put(OTHER), carol, sequence=1)
    leader.finish()
    assert (leader.released(), leader.conflicts.queues) == ([], {})


def test_the_reservations_of_a_session_are_limited():
    leader = Leader()
    puts = [leader.put(encode_key(key)) for key in range(SESSION_RESERVATIONS_MAX)]
    admitted = [leader.admits(put, leader.alice, prepares=True) for put in puts]
    assert all(admitted[:-1]) and not admitted[-1]
    assert leader.admits(leader.put(OTHER), prepares=True)


def test_waiting_commands_and_one_prepare_share_the_entry_of_finish():
    leader = Leader()
    for prepares in (True, True, False):
        assert not leader.admits(leader.put(K), prepares=prepares)
    leader.queue_finish(number=99)
    assert leader.next_entry() == []
    leader.queue_finish()
    entry = leader.next_entry()
    leader.finish()
    assert leader.apply(entry) == {2: Code.OK, 0: Code.OK}


def test_a_read_waits_until_finish_is_applied():
    leader = Leader()
    get, applier = leader.part("map", "GET", K), leader.group.applier
    query = Query(SLOT, EPOCH, leader.ids[get.type], 0, get.type, get.op, 0, 0, get.args, b"")
    assert not leader.conflicts.admit_or_enqueue(
        applier, Request(applier, Origin(1, 1, 0), b"", query), leader.outbox
    )
    leader.queue_finish()
    assert leader.next_entry() == []


AB, BA = encode_value({"a": 1, "b": 2}), encode_value({"b": 2, "a": 1})


def test_a_command_does_not_follow_finish_if_it_needs_its_value_or_meets_another_reservation():
    leader = Leader()
    leader.prepare(leader.put(OTHER))
    assert not leader.admits(leader.part("map", "COMPARE_AND_SET", K, 0, len(AB), body=AB + ONE))
    assert not leader.admits(leader.part("map", "CLEAR"))
    leader.queue_finish()
    assert leader.next_entry() == []


def test_a_prepare_does_not_follow_finish_ahead_of_a_parked_timer():
    leader = Leader()
    leader.send(leader.part("map", "PUT", OTHER, 10, 0, 0, body=ONE))
    leader.prepare(leader.part("map", "GET", OTHER))
    leader.group.advance(20)
    assert not leader.admits(leader.put(OTHER), prepares=True)
    leader.queue_finish(number=2)
    assert leader.next_entry() == []


BY_REVISION = [
    *[
        (name, *step)
        for name in ("map", "sorted_map")
        for step in (
            ("HAS_REVISION", [K], b""),
            ("PUT", [K, 0, 2], TWO),
            ("PUT_FOR", [K, 0, 34], TWO),
            ("REMOVE", [K, 2], b""),
        )
    ],
    ("value", "HAS_REVISION", [], b""),
    ("value", "SET", [0, 1], TWO),
    ("value", "UNSET", [1], b""),
]


@pytest.mark.parametrize(("name", "operation", "args", "body"), BY_REVISION)
def test_prepares_with_outdated_revisions_fail_in_one_entry(name, operation, args, body):
    leader = Leader(name)
    current = leader.finish().revision
    finish = leader.prepare(leader.write)
    for revision in (1, current, current, 1):
        assert not leader.admits(leader.part(name, operation, *args, revision, body=body), prepares=True)
    assert leader.codes() == {}
    finish(False)
    shared = {2: Code.OK} if operation == "HAS_REVISION" else {}
    assert leader.codes() == {0: Code.CONDITION, 3: Code.CONDITION, 1: Code.OK, **shared}


def test_prepares_that_expect_another_value_or_none_fail_in_one_entry():
    leader = Leader(value=AB)
    for old in (AB, BA, ONE):
        step = leader.part("map", "COMPARE_AND_SET", K, 0, len(old), body=old + TWO)
        assert not leader.admits(step, prepares=True)
    assert not leader.admits(leader.part("map", "PUT", K, 0, 1, 0, body=TWO), prepares=True)
    leader.finish()
    assert leader.codes() == {2: Code.CONDITION, 3: Code.CONDITION, 0: Code.OK}


def test_a_prepare_that_only_seems_outdated_is_still_too_old_after_a_long_wait():
    leader = Leader()
    assert not leader.admits(leader.part("map", "REMOVE", K))
    assert not leader.admits(leader.part("map", "HAS_REVISION", K, 0), prepares=True)
    leader.outbox.counts.round_us += STALE_US + 1
    leader.finish()
    assert (leader.released(), leader.conflicts.queues) == ([0], {})


def test_prepares_that_only_seem_outdated_count_towards_the_limit():
    leader = Leader()
    keys = [encode_key(key) for key in range(SESSION_RESERVATIONS_MAX + 2)]
    for key in keys:
        leader.send(leader.put(key))
    assert not leader.admits(leader.part("map", "CLEAR"))
    for key in keys:
        assert not leader.admits(leader.part("map", "HAS_REVISION", key, 0), leader.bob, prepares=True)
    leader.finish()
    leader.released()
    assert len(leader.group.applier.reserved_slots[SLOT].held) == SESSION_RESERVATIONS_MAX


@pytest.mark.parametrize("next_slot", [SLOT - 1, SLOT + 1])
def test_waiting_requests_do_not_evict_the_transaction_that_they_wait_for(next_slot):
    leader = Leader()
    large = leader.put(K)._replace(body=encode_value(bytes(WAITING_BYTES_MAX // 64)))
    for _ in range(70):
        assert not leader.admits(large, prepares=True)
    assert leader.admits(large, leader.bob, prepares=True, slot=next_slot)
    assert not leader.admits(large, leader.alice, prepares=True, slot=next_slot)
    waiting = leader.conflicts.clear()
    assert sum(one.size for one in waiting) <= WAITING_BYTES_MAX
    assert leader.alice.id in [one.session for one in waiting]


def test_a_prepare_that_must_not_wait_joins_no_queue():
    leader = Leader()
    assert not leader.admits(leader.write, prepares=True, waits=False)
    assert not leader.admits(leader.write, leader.bob)
    # Its own data are free, but its session's earlier command waits.
    assert not leader.admits(leader.put(OTHER), leader.bob, prepares=True, waits=False)
    assert leader.admits(leader.put(OTHER), prepares=True, waits=False)
    leader.finish()
    assert leader.released() == [1]
