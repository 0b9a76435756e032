"""A state machine's failed timers are in the database."""

import signal

import pytest

import quorate.blocking
from tests.helpers.failing_timers import Chime, Chime2
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.mark.long("scenarios")
def test_a_failed_timer_is_reported_and_retried_after_a_takeover(cluster):
    for number in range(2):
        cluster.start(number, "--machine", Chime.__module__)
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        client.machine("porch", kind=Chime).call("set", "a")
        fixed = client.machine("porch", kind=Chime2)
        (failed,) = wait_until(lambda: list(fixed.failed()))
        cluster.end(0, signal.SIGKILL)
        assert list(fixed.failed()) == [failed]
        wait_until(lambda: client.status()["failed_calls"])
        assert fixed.retry(failed.id)
        assert (fixed.ask("bells"), client.status()["failed_calls"]) == (["a"], [])
