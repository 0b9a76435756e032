"""A leader of group 0 with a wrong clock says which tokens have expired, and deletes none."""

from __future__ import annotations

import time
from typing import Any

import pytest
import trio
import trio.testing
from structlog.testing import capture_logs

from quorate.shards.node.maintenance import log_expired_tokens
from quorate.shards.replica.system.access import EXPIRY


class Leader:
    """What a node that leads group 0 knows of the cluster."""

    leads_cluster = True

    def __init__(self, expires_s: float) -> None:
        self.settings = {EXPIRY + "short": int(expires_s)}
        self.logged: list[bytes] = []

    async def log(self, record: bytes) -> int:
        self.logged.append(record)
        return 0


async def test_a_leader_whose_clock_is_wrong_deletes_no_token(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = time.time()
    leader: Any = Leader(now_s + 86_400)
    monkeypatch.setattr(time, "time", lambda: now_s)
    with capture_logs() as said, trio.move_on_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(log_expired_tokens, leader)
            await trio.sleep(10)
            now_s += 365 * 86_400
    assert not leader.logged
    assert [one["token"] for one in said] == ["short"]
