"""TAKE_OVER in a real applier: the cases that ``tests/simulation/test_takeovers_world.py`` does not reach."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.clients import takeovers
from quorate.primitives.host.clients.sessions import ENDED_COUNT_KEPT_MS
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.limits import SESSION_TIMEOUT_MS_MAX
from quorate.primitives.wire.records import (
    Close,
    Register,
    TakeOver,
    decode_answer,
    encode_close,
    encode_entry,
    encode_register,
    encode_take_over,
)
from quorate.primitives.wire.takeovers import TakeoverResult, decode_takeover_result, make_session_id
from quorate.primitives.wire.transaction_records import PartKind
from quorate.router.wire.frames import HEADER_BYTES, decode_answers
from quorate.shards.replica.interfaces.requests import Origin
from tests.helpers.led_group import NODE, Led
from tests.helpers.local_group import Client
from tests.helpers.two_phase_stage import Stage

FIRST, SECOND, THIRD = (make_session_id(b"0123456789", generation) for generation in range(3))
NOTHING = TakeoverResult(0, 0, [])


class Scene(Stage):
    """``alice`` is the first generation of a session."""

    def __init__(self):
        super().__init__("lock", "counter", "group")
        self.alice = Client(FIRST, self.group.register(FIRST).revision)

    def take_over(self, session_id=SECOND):
        return self.group.one(encode_take_over(TakeOver(session_id)))

    def found(self):
        answer = self.take_over()
        assert answer.code == Code.OK
        return decode_takeover_result(answer.result)

    def try_lock(self, who):
        return self.send(self.part("lock", "TRY_ACQUIRE"), who).code

    def close(self):
        return self.group.one(encode_close(Close(FIRST, self.alice.number))).code


def test_the_fence_survives_a_reload_and_the_session_until_its_timer_forgets_it():
    scene = Scene()
    group = scene.group
    assert scene.take_over(THIRD).code == Code.OK
    group.reload()
    assert scene.try_lock(scene.alice) == Code.SESSION_LOST
    assert group.end(Client(THIRD, scene.alice.number)).code == Code.OK
    group.reload()
    group.advance(SESSION_TIMEOUT_MS_MAX + ENDED_COUNT_KEPT_MS - 1)
    assert group.register(FIRST, count=2).code == scene.take_over(SECOND).code == Code.DENIED
    group.advance(1)
    assert not [key for key in group.state() if FIRST[:10] in key]
    assert group.register(FIRST, count=2).code == Code.OK


def test_a_live_session_refuses_earlier_generations_after_the_fence_is_forgotten():
    scene = Scene()
    scene.take_over(THIRD)
    scene.group.advance(SESSION_TIMEOUT_MS_MAX + ENDED_COUNT_KEPT_MS)
    assert scene.group.register(FIRST, count=2).code == scene.take_over(SECOND).code == Code.DENIED


def test_under_an_earlier_id_only_the_leader_can_end_the_session():
    scene = Scene()
    assert scene.try_lock(scene.alice) == Code.OK
    scene.take_over()
    assert scene.group.end(scene.alice).code == Code.SESSION_LOST
    assert scene.try_lock(scene.bob) == Code.CONDITION
    assert scene.close() == Code.OK
    assert scene.group.applier.session_table.list_closing() == [scene.alice.number]
    assert scene.group.expire(scene.alice).code == Code.OK
    scene.group.settle()
    assert scene.try_lock(scene.bob) == Code.OK


def test_a_closing_session_lists_nothing_and_keeps_its_lock():
    scene = Scene()
    scene.try_lock(scene.alice)
    scene.close()
    assert scene.found() == NOTHING
    assert scene.group.register(SECOND).revision > scene.alice.number
    assert scene.try_lock(scene.bob) == Code.CONDITION


@pytest.mark.interpreted
def test_a_session_whose_answer_is_too_large_is_closed_and_keeps_its_lock(monkeypatch):
    scene = Scene()
    scene.try_lock(scene.alice)
    monkeypatch.setattr(takeovers, "TAKEOVER_ANSWER_BYTES_MAX", len(scene.take_over().result) - 1)
    assert scene.found() == NOTHING
    assert (
        scene.group.applier.session_table.list_closing()
        == scene.group.applier.closed_sessions
        == [scene.alice.number]
    )
    assert scene.try_lock(scene.bob) == Code.CONDITION


def test_a_prepared_grant_delays_the_answer_but_not_the_fence():
    scene = Scene()
    finish = scene.prepare(scene.part("lock", "TRY_ACQUIRE")._replace(kind=PartKind.GRANT))
    assert scene.take_over().code == Code.CONDITION
    assert scene.send(scene.part("counter", "ADD", 1), scene.alice).code == Code.SESSION_LOST
    assert finish().code == Code.OK
    (row,) = scene.found().rows
    assert len(row.grants) == 1


def test_a_prepared_write_does_not_delay_the_answer():
    scene = Scene()
    assert scene.prepare(scene.part("counter", "ADD", 1))
    assert scene.found().number == scene.alice.number


def test_put_back_needs_a_membership():
    scene = Scene()
    assert scene.send(scene.part("group", "PUT_BACK", 1)).code == Code.CONDITION


@pytest.mark.interpreted
def test_a_takeover_renews_a_lease_unless_its_expiry_is_proposed():
    led = Led()
    driver, origin, record = led.driver, Origin(NODE, 5, 1), encode_take_over(TakeOver(SECOND))
    driver.applier.apply(encode_entry(0, [encode_register(Register(FIRST, 1, 1000))], LEVEL))
    (session,) = driver.applier.sessions
    driver.leases.on_registered(0, session.number, session.timeout_ms)
    led.outbox.counts.round_us = 500_000
    driver.intake.submit(origin, record, led.outbox)
    assert driver.intake.proposals.clear() == [origin]
    assert driver.leases.pop_expired(1499) == []
    assert driver.leases.pop_expired(1500) == [session.number]
    driver.intake.submit(origin, record, led.outbox)
    assert not driver.intake.proposals
    (frame,) = led.outbox.take().clients[5]
    ((_, answer),) = decode_answers(frame[HEADER_BYTES:])
    assert decode_answer(answer).code == Code.OVERLOADED
