"""An overloaded node says when to try again, and clients keep to it."""

from __future__ import annotations

import random

import pytest

from quorate.primitives.errors import Code, Overloaded, add_retry_hint, parse_retry_hint_ms
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import SessionContext, error_of
from quorate.router.session.delivery.registrations import Pace
from quorate.router.session.settings import SessionSettings


def test_an_error_tells_how_long_to_wait() -> None:
    error = error_of(Answer(Code.OVERLOADED, 0, add_retry_hint("the queue is full", 250).encode()))
    assert isinstance(error, Overloaded)
    assert (str(error), error.retry_after) == ("the queue is full; try again in 250 ms", 0.25)
    assert Overloaded("the queue is full").retry_after is None


@pytest.mark.parametrize("text", ["", "try again", "; try again in x ms", "; try again in 5 ms later"])
def test_other_texts_have_no_hint(text: str) -> None:
    assert parse_retry_hint_ms(text) == 0


def test_clients_wait_at_least_as_long_as_they_are_told_and_return_at_different_times() -> None:
    waits = set()
    for seed in range(50):
        pace = Pace(SessionContext(bytes(16), SessionSettings(), random.Random(seed)))
        pace.block(1000, 400)
        waits.add(pace.blocked_until_ms - 1000)
    assert min(waits) >= 400
    assert max(waits) <= 600
    assert len(waits) > 20
