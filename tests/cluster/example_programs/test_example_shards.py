"""The workers of ``examples/share_shards.py`` share evenly, and move only the shards that must move."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack

import pytest

import quorate.blocking
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import EXPIRY_S, wait_until

pytestmark = pytest.mark.cluster


def read_changes(log, verb):
    """Returns the words of each line in which a worker starts, or stops, a shard."""
    return [line.split() for line in log.read_text().split("\n")[:-1] if line.startswith(verb)]


def read_shards(log):
    """Returns the shards that a worker processes now, each with its fencing token."""
    shards = {}
    for verb, shard, *rest in read_changes(log, ("starts", "stops")):
        if verb == "starts":
            shards[int(shard)] = int(rest[-1])
        else:
            del shards[int(shard)]
    return shards


def test_a_new_worker_gets_only_its_share_and_a_dead_one_moves_only_its_own(quorate_url, tmp_path):
    workers = {}

    def start(name):
        command = [sys.executable, ROOT / "examples" / "share_shards.py", "--url", quorate_url]
        command += ["--session-timeout", str(EXPIRY_S)]
        with (tmp_path / name).open("w") as log:
            workers[tmp_path / name] = worker = subprocess.Popen(command, stdout=log, env=environment())
        stack.enter_context(worker)
        stack.callback(worker.kill)

    def settle(shares):
        """Waits for these shares, and returns how many shards each worker has ever started and stopped."""
        wait_until(
            lambda: [len(read_shards(log)) for log in workers] == shares,
            state=lambda: [log.read_text() for log in workers],
        )
        tokens = sorted(pair for log in workers for pair in read_shards(log).items())
        assert tokens == [(shard, client.lock(f"shard {shard}").holder().token) for shard in range(64)]
        return [(len(read_changes(log, "starts")), len(read_changes(log, "stops"))) for log in workers]

    with quorate.blocking.connect(quorate_url) as client, ExitStack() as stack:
        start("a")
        assert settle([64]) == [(64, 0)]
        start("b")
        assert settle([32, 32]) == [(64, 32), (32, 0)]
        start("c")
        assert settle([22, 21, 21]) == [(64, 42), (32, 11), (21, 0)]
        workers.pop(tmp_path / "a").kill()
        assert settle([32, 32]) == [(43, 11), (32, 0)]
