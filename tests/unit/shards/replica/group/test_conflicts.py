"""The order in which a leader lets requests for reserved data go on."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.host.across.attempts import DEADLINE_MS
from quorate.primitives.host.catalog import CatalogOp
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Type, decode_command
from quorate.primitives.wire.transaction_records import encode_parts
from quorate.shards.replica.group.conflicts import RESERVATIONS_A_SESSION_MAX, STALE_US, Conflicts, Request
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.outbox import Outbox
from tests.helpers.local_group import EPOCH
from tests.unit.primitives.host.test_across import ONE, OTHER, K, Stage


class Leader(Stage):
    """The key ``K`` is reserved. Requests are numbered from 0."""

    def __init__(self):
        super().__init__("map")
        self.finish, self.conflicts, self.count = self.prepare(self.put(K)), Conflicts(), 0
        self.outbox = Outbox(1, 64)

    def put(self, key):
        return self.part("map", "PUT", key, body=ONE)

    def admits(self, part, who=None, *, prepares=False, **rest):
        who = who or self.group.client(str(self.count))
        call = self.ids[part.type], part.op, part.args, part.body
        if prepares:
            call = CATALOG_ID, CatalogOp.PREPARE, [next(self.numbers), EPOCH, 1, 0], encode_parts([part])
        data = self.group.record(who, *call, type=Type.CATALOG if prepares else part.type, **rest)
        request = Request(self.group.applier, Origin(1, 1, self.count), data, decode_command(data))
        self.count += 1
        return self.conflicts.admits(self.group.applier, request, self.outbox)

    def released(self):
        self.conflicts.applied(None)
        requests = self.conflicts.release(self.group.applier, self.outbox, with_prepares=False)
        requests += self.conflicts.release(self.group.applier, self.outbox, with_prepares=True)
        assert all(self.group.one(one.data).code == Code.OK for one in requests)
        return [one.origin.request for one in requests]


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
    assert (leader.released(), leader.conflicts.lines) == ([], {})


def test_the_reservations_of_a_session_are_limited():
    leader = Leader()
    puts = [leader.put(encode_key(key)) for key in range(RESERVATIONS_A_SESSION_MAX)]
    admitted = [leader.admits(put, leader.alice, prepares=True) for put in puts]
    assert all(admitted[:-1]) and not admitted[-1]
    assert leader.admits(leader.put(OTHER), prepares=True)
