"""Requests that wait for a group are answered exactly once, and never with more than is known."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import decode_answer, encode_answer, encode_entry, encode_register
from quorate.raftgroup.types import Entry, EntryKind, Index, Term
from quorate.router.wire.frames import HEADER_BYTES, decode_answers
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.requests import Origin, ProposedEntry
from quorate.shards.replica.messages.outbox import Outbox
from tests.helpers.led_group import GROUP, NODE, REGISTER, Led


@pytest.mark.interpreted
def test_a_request_whose_entry_was_replaced_is_answered_as_lost() -> None:
    led = Led()
    assert led.commit(1, 3, proposed_in=3) == (Code.OK, 1)
    assert led.commit(2, 3, proposed_in=2) == (Code.LOST, 0)


@pytest.mark.interpreted
def test_a_lease_is_not_confirmed_after_its_expiry_was_proposed() -> None:
    led = Led()
    led.driver.leases.on_elected(0, [])
    _, number = led.commit(1, 3, proposed_in=3)
    assert led.keepalive(number) == [[[GROUP, number, 1]], []]
    assert led.driver.leases.pop_expired(999) == []
    assert led.driver.leases.pop_expired(1000) == [number]
    assert led.keepalive(number) == [[], []]


@pytest.mark.interpreted
def test_a_keepalive_for_an_unknown_session_reports_it_gone() -> None:
    led = Led()
    assert led.keepalive(9) == [[], [[GROUP, 9]]]


@pytest.mark.interpreted
def test_a_keepalive_with_slots_is_answered_with_slots() -> None:
    led = Led()
    _, number = led.commit(1, 3, proposed_in=3)
    assert led.keepalive(number, map_version=1) == [[[GROUP, number, 1, GROUP_SLOT]], []]
    assert led.keepalive(9, map_version=1) == [[], [[GROUP, 9, GROUP_SLOT]]]
    assert led.keepalive(number, slot=5, map_version=1) == [[], [], [[GROUP, number, 5]]], "not its slot"


@pytest.mark.interpreted
def test_an_empty_record_is_refused() -> None:
    led = Led()
    led.driver.intake.submit(Origin(NODE, 5, 9), b"", led.outbox)
    [frame] = led.outbox.take().clients[5]
    [(request, answer)] = decode_answers(frame[HEADER_BYTES:])
    assert (request, decode_answer(answer).code) == (9, Code.BAD_REQUEST)


@pytest.mark.interpreted
def test_many_answers_leave_between_entries_each_once() -> None:
    led = Led()
    led.outbox = Outbox(NODE, 3)
    early: list[Effects] = []
    led.outbox.send = early.append
    entries = []
    for index in range(1, 6):  # Two registrations of one session in each of five entries.
        origins = Origin(NODE, 5, 2 * index), Origin(NODE, 6, 2 * index + 1)
        led.driver.applying.waiters.add(Index(index), ProposedEntry(Term(3), (REGISTER, REGISTER), origins))
        data = encode_entry(0, [encode_register(REGISTER)] * 2)
        entries.append(Entry(Term(3), Index(index), EntryKind.NORMAL, data))
    led.driver.applying.take(entries)
    led.driver.apply(0, led.outbox, 1 << 20, WorkBudget())
    sent = [_requests(effects) for effects in early]
    assert sent == [[2, 4, 3, 5], [6, 8, 7, 9]]
    assert _requests(led.outbox.take()) == [10, 11]


def test_answers_wait_for_the_end_of_the_round_without_an_early_sender() -> None:
    outbox = Outbox(NODE, 1)
    outbox.answer(Origin(NODE, 5, 1), encode_answer(Code.OK, 1))
    outbox.answer_early()
    assert _requests(outbox.take()) == [1]


def _requests(effects: Effects) -> list[int]:
    assert not effects.peers
    frames = [frame for given in effects.clients.values() for frame in given]
    return [request for frame in frames for request, _ in decode_answers(frame[HEADER_BYTES:])]


@pytest.mark.interpreted
def test_a_replica_replaced_by_a_snapshot_asks_for_no_more_rounds() -> None:
    driver = Led().driver
    driver.reads.follower.has_leftover = True
    assert driver.has_more_work(0)
    driver.halt()
    assert not driver.has_more_work(0)
