"""No rival gets a lock before the time that its holder was promised. Each rule that keeps this is needed."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate.blocking
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import Api, clock, proxy

pytestmark = pytest.mark.cluster
TIMEOUT_S = 4.25
"""No other session has it."""
PLANTED = "import math\nfrom quorate.shards.frontends.api.sessions import Session as S, trio\n"
BROKEN = {
    "stream_breaks": """
from quorate.shards.frontends.api.service import Service
async def closing(self, exchange, keep=Service._serve_open):
    try:
        await keep(self, exchange)
    finally:
        [session.close() for session in self.sessions.values()]
Service._serve_open = closing""",
    "proxy_stops": "S._end = lambda self, end=S._end: (self.close(), end(self))",
    "program_freezes": (
        "S.on_ping = lambda s, *a, f=S.on_ping: (f(s, *a), setattr(s._lifetime, 'deadline', math.inf))"
    ),
    "lock_is_deleted": "S._wait_until_dropped = staticmethod(lambda dropped: trio.lowlevel.checkpoint())",
}


def stream_breaks(process, api, rival):
    api.socket.close()


def proxy_stops(process, api, rival):
    wait_until(lambda: process.poll() is not None or os.kill(process.pid, signal.SIGTERM))


def program_freezes(process, api, rival):
    """It sends nothing."""


def lock_is_deleted(process, api, rival):
    rival.lock("report").delete(timeout=GUARD_S)


def session_is_ended(process, api, rival):
    found = (rival.admin("sessions", group["group"], 0) for group in rival.admin("groups") if group["group"])
    sessions = (one for page in found for one in page["sessions"] if one["holdings"])
    (id,) = {one["id"] for one in sessions if one["timeout_ms"] == 1000 * TIMEOUT_S}
    rival.admin("session-end", id)
    for _ in range(20):  # A client that writes registers anew.
        api.begin("Counter.Increment", "work", True)


def margin_us(url, fault, planted="", timeout_s=TIMEOUT_S, patience_s=GUARD_S):
    """How long after the promised time a rival gets the lock."""
    with (
        proxy(url, planted) as process,
        Api(process.address) as api,
        quorate.blocking.connect(url) as rival,
        ThreadPoolExecutor(1) as pool,
    ):
        api.call("Lock.Waiting", "report")  # The proxy loads its code before the session's time runs.
        grant = api.open(timeout_s).call("Lock.Acquire", "report")
        (promised,) = api.ping(grant.held).held_until
        assert promised
        done = pool.submit(fault, process, api, rival)
        assert rival.lock("report").acquire(timeout=patience_s).token > grant.token
        margin = clock() - promised
        done.result()
        return margin


@pytest.mark.long("languages", but_first=True)
@pytest.mark.parametrize(
    "fault", [stream_breaks, proxy_stops, program_freezes, lock_is_deleted, session_is_ended]
)
def test_a_rival_gets_the_lock_but_only_after_the_promised_time(quorate_url, fault):
    assert margin_us(quorate_url, fault) > 0


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("fault", [stream_breaks, proxy_stops, lock_is_deleted])
def test_without_its_rule_a_rival_gets_the_lock_too_early(quorate_url, fault):
    assert margin_us(quorate_url, fault, PLANTED + BROKEN[fault.__name__], timeout_s=2 * GUARD_S) < 0


@pytest.mark.long("planted-bugs")
def test_without_its_rule_a_frozen_program_keeps_the_lock(quorate_url):
    with pytest.raises(TimeoutError):
        margin_us(quorate_url, program_freezes, PLANTED + BROKEN["program_freezes"], patience_s=3 * TIMEOUT_S)
