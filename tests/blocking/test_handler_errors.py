"""The error of a signal's handler reaches a program that reads in its own thread, whatever its kind."""

from __future__ import annotations

import errno
import gc
import random
import signal
import struct
import sys
from datetime import UTC, datetime
from itertools import count

import pytest

from quorate.router.blocking import direct
from tests.blocking.direct_reads import directly, port

pytestmark = pytest.mark.cluster

VALUE = [{"id": number, "at": datetime(2026, 1, 1, tzinfo=UTC)} for number in range(2)]


class SoftLimit(Exception):
    pass


ERRORS = [
    SoftLimit(),
    KeyboardInterrupt(),
    SystemExit(),
    ValueError("handler"),
    TypeError("handler"),
    OverflowError(),
    IndexError(),
    KeyError(),
    struct.error(),
    TimeoutError(errno.ETIMEDOUT, "handler"),
    BlockingIOError(errno.EAGAIN, "handler"),
    ConnectionResetError(errno.ECONNRESET, "handler"),
]


@pytest.fixture(autouse=True)
def no_collections():
    """Python drops an error that is raised in a finalizer, and a collection runs those of earlier tests."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture(params=["installed", pytest.param("plain", marks=pytest.mark.interpreted)])
def orders(client, monkeypatch):
    """A map whose reads are direct again at once after an error."""
    monkeypatch.setattr(direct, "DIRECT_READ_SECONDS", 1.0)
    monkeypatch.setattr(direct, "WARMUP_READS", 1)
    monkeypatch.setattr(direct, "_REDIAL_SECONDS", 0)
    orders = client.map("handler errors")
    orders.put("ann", VALUE)
    return orders


def raised_at(place, error, read):
    """Raises ``error`` at one of the places where Python runs handlers: when a function begins, and after a
    built-in one. Returns what leaves ``read``, or None if that has no such place."""
    places = count()

    def interrupt(frame, event, _):
        if event in ("call", "c_return") and next(places) == place:
            raise error

    try:
        sys.setprofile(interrupt)
        result = read()
    except BaseException as caught:
        return caught
    finally:
        sys.setprofile(None)
    return None if next(places) <= place else result


@pytest.mark.parametrize("error", ERRORS, ids=repr)
def test_an_error_at_any_place_of_a_read_arrives_unchanged(client, orders, error):
    for place in count():
        assert directly(client, lambda: orders.get("ann")) == VALUE
        before = port(client).answered_count
        caught = raised_at(place, error, lambda: orders.entry("ann"))
        if caught is None:
            break
        assert caught is error, place
    assert place > 20
    assert port(client).answered_count == before + 1


# The signal may come between the making of a coroutine and its first step.
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("error", ERRORS, ids=repr)
def test_the_error_of_a_real_signal_arrives_unchanged(client, orders, error):
    fired, chance = [], random.Random(1)

    def handler(*_):
        fired.append(True)
        raise error

    def read_until_fired():
        signal.setitimer(signal.ITIMER_VIRTUAL, chance.uniform(0.0001, 0.002))
        while not fired:
            orders.entry("ann")

    orders.put("ann", 50 * VALUE)
    previous = signal.signal(signal.SIGVTALRM, handler)
    try:
        for _ in range(20):
            directly(client, lambda: orders.contains("ann"))
            fired.clear()
            with pytest.raises(type(error)) as caught:
                read_until_fired()
            assert caught.value is error
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)
