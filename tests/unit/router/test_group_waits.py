"""The client names the groups that its calls wait for, and logs only long waits."""

import pytest

from quorate.router.client import outages
from quorate.router.session.waits import WAIT_EXPIRY_MS, WARN_MS, WARN_REPEAT_MS, GroupWaits, no_leader_reason


def refused(waits, group, first_ms, last_ms):
    for now_ms in range(first_ms, last_ms + 1, 1000):
        waits.note(now_ms, no_leader_reason(group))


@pytest.mark.interpreted
def test_elections_are_not_logged_and_an_outage_once_a_minute(monkeypatch):
    waits = GroupWaits()
    refused(waits, 3, 0, 2000)
    refused(waits, 3, 10_000, 12_000)
    assert not waits.warnings
    refused(waits, 3, 20_000, 20_000 + WARN_MS + WARN_REPEAT_MS)
    logged = []
    monkeypatch.setattr(outages, "warn", logged.append)
    outages.Outages(outages.log_outage).log_long_waits(waits.warnings)
    outages.Outages(None).log_long_waits(waits.warnings)
    assert logged == ["calls wait because no leader of group 3 answers: see `quorate status`"] * 2


def test_a_wait_ends_when_its_group_serves_or_its_calls_are_gone():
    waits = GroupWaits()
    refused(waits, 1, 0, 0)
    refused(waits, 2, 0, 0)
    assert waits.format_reasons(1) == "no leader of group 1 answers, and no leader of group 2 answers"
    waits.on_served(1, 1)
    assert waits.format_reasons(1) == "no leader of group 2 answers"
    assert not waits.describe(WAIT_EXPIRY_MS)
