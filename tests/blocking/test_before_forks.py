"""Before uWSGI forks, the client's thread stands still between calls, unless it holds something."""

from __future__ import annotations

import os
import sys
import threading
from types import SimpleNamespace

import pytest

import quorate.blocking
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.fixture
def master(node, monkeypatch):
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=lambda: 0, masterpid=os.getpid))
    with quorate.blocking.connect(node.url) as client:
        yield client


def runs(client, seconds):
    ran = threading.Event()
    client._thread._token.run_sync_soon(ran.set)
    return ran.wait(seconds)


def locked(client):
    with client.lock("resting lock"):
        assert runs(client, GUARD_S)


def cached(client):
    with client.map("resting").cached():
        assert runs(client, GUARD_S)


USES = {
    "read": lambda client: client.map("resting").get("k"),
    "write": lambda client: client.map("resting").put("k", 1),
    "listing": lambda client: list(client.map("resting").items()),
    "lock": locked,
    "cache": cached,
}


@pytest.mark.parametrize("use", USES)
def test_the_thread_rests_after_each_use(master, use):
    for _ in range(2):
        USES[use](master)
        assert not runs(master, 0.1)
