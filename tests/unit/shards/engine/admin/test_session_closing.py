"""A session that an administrator ends: no leader renews its lease, and it expires a full timeout later."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.registry import machines
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import (
    Close,
    Register,
    decode_answer,
    encode_close,
    encode_entry,
    encode_register,
)
from quorate.raftgroup.types import Entry, EntryKind, Index, Term
from quorate.shards.replica.group.leases import LeaderLeases
from quorate.shards.replica.group.linearizable_reads import LeaseCheck
from tests.helpers.led_group import NODE, SESSION_ID, Led
from tests.helpers.local_group import Group, Session


def test_a_closing_lease_is_not_renewed_by_keepalives_or_repeated_requests() -> None:
    leases = LeaderLeases()
    leases.on_elected(0, [(7, b"s", 1000), (8, b"t", 1000)])
    leases.on_keepalive(400, 7)
    leases.mark_closing(500, 7)
    assert leases.is_expiring(7)
    leases.on_keepalive(900, 7)
    leases.on_keepalive(900, 8)
    assert leases.heard_ms(7) == 500
    assert leases.pop_expired(1499) == []
    assert leases.pop_expired(1500) == [7]


def test_a_closing_session_is_replicated_and_lives_until_it_expires() -> None:
    group = Group()
    who = Session(group)
    (answer,) = group.apply(encode_close(Close(who.id, who.number)))
    assert answer is not None
    assert decode_answer(answer).code == Code.OK
    assert group.applier.closed_sessions == [who.number]
    group.apply(encode_close(Close(who.id, who.number)))
    assert group.applier.closed_sessions == [who.number], "again it does nothing"
    group.applier.flush(group.rows)
    again = Applier(GroupId(1), group.rows, machines())
    assert again.session_table.list_closing() == [who.number]
    assert again.session(who.number) is not None
    (answer,) = group.apply(encode_register(Register(who.id, 1, 10_000)))
    assert answer is not None
    assert decode_answer(answer).code == Code.SESSION_LOST, "a registration again is no renewal"
    (answer,) = group.apply(encode_close(Close(who.id, 99)))
    assert answer is not None
    assert decode_answer(answer).code == Code.SESSION_LOST


@pytest.mark.interpreted
def test_a_leader_tells_a_closing_session_that_it_is_gone_and_keeps_what_it_holds() -> None:
    led = Led()
    led.driver.leases.on_elected(0, [])
    _, number = led.commit(1, 3, proposed_in=3)
    assert led.keepalive(number) == [[[1, number, 1]], []]
    data = encode_entry(0, [encode_close(Close(SESSION_ID, number))])
    led.driver.applying.take([Entry(Term(3), Index(2), EntryKind.NORMAL, data)])
    led.driver.apply(700, led.outbox, 1 << 20, WorkBudget())
    led.driver.reads.confirm(LeaseCheck(NODE, 5, 77, SESSION_ID, number), 800)
    assert led.keepalive(number) == [[], [[1, number]]]
    assert led.driver.leases.pop_expired(1699) == []
    assert led.driver.leases.pop_expired(1700) == [number]


@pytest.mark.interpreted
def test_a_new_leader_knows_the_closing_sessions() -> None:
    led = Led()
    _, number = led.commit(1, 3, proposed_in=3)
    led.driver.applier.apply(encode_entry(0, [encode_close(Close(SESSION_ID, number))]))
    assert led.driver.applier.session_table.list_closing() == [number]
