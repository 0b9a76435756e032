"""Reads that a blocking client makes in the calling thread."""

from __future__ import annotations

from quorate.router.blocking import direct
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import wait_until

MANY = 3 * direct.WARMUP_READS


def port(client):
    return client._sessions.thread._direct


def directly(client, read):
    """Repeats a read until the calling thread has made it, and returns that result."""

    def attempt():
        for _ in range(MANY):
            before, result = port(client).answered_count, read()
            if port(client).answered_count > before:
                return [result]
        return None

    return wait_until(attempt)[0]


def run(cluster, *words):
    done = command(*map(str, words), url=cluster.url)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()
