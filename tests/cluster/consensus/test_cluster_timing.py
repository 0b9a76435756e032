"""Clients follow the cluster's election timeout."""

import os
import signal
import time

import pytest
import trio

import quorate
from quorate.ops.cli import app
from quorate.testing import cluster
from tests.cluster.computers import computers_of
from tests.helpers.devprocess import free_port
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


async def test_new_clients_get_a_longer_session_timeout_and_running_ones_only_more_patience(capsys):
    async def command(*words):
        code = await trio.to_thread.run_sync(app.run, ["cluster", "timing", *words, "--url", running.url])
        printed = capsys.readouterr()
        return code, (printed.out + printed.err).strip()

    async def registered_ms(client, name):
        await client.lock(name).acquire()
        return {one["timeout_ms"] for one in await client.admin("session", client.session.id)}

    async with cluster(nodes=1) as running, quorate.connect(running.url, session_timeout=30) as early:
        with trio.fail_after(GUARD_S):
            usual = "election timeout 500ms, heartbeat 100ms, shortest session timeout 500ms"
            assert await command() == (0, usual)
            assert await registered_ms(early, "first") == {30_000}
            raised = "election timeout 10s, heartbeat 100ms, shortest session timeout 40s"
            code, printed = await command("--election", "10s")
            answer, notice = printed.splitlines()
            assert (code, answer) == await command() == (0, raised)
            assert "restart those with less than 40s" in notice
            assert (await command("--heartbeat", "3s"))[0] == 1

            await early.shard_map()
            settings = early.driver.core.settings
            assert (settings.probe_ms, settings.timeout_ms) == (10_000, 30_000)
            for asked_s, expected_ms in ((1, 40_000), (50, 50_000)):
                async with quorate.connect(running.url, session_timeout=asked_s) as late:
                    assert await registered_ms(late, f"lock {asked_s}") == {expected_ms}


@pytest.mark.long("scenarios")
def test_nodes_with_a_minimum_outwait_a_silence_that_the_clusters_timeout_would_not(tmp_path):
    def terms():
        listed = computers.run("group", "ls", "-w", "simple").stdout
        return [line.split("\t")[3] for line in listed.splitlines()]

    with computers_of(tmp_path, 3, 1, "--election-min", "10s", "--leaders", "together") as computers:
        assert computers.run("pause").returncode == 0
        assert computers.add_to_all() == 1
        before = terms()
        os.kill(computers.running[1].process.pid, signal.SIGSTOP)
        time.sleep(2)  # The silence, of four usual timeouts.
        os.kill(computers.running[1].process.pid, signal.SIGCONT)
        assert computers.add_to_all() == 2
        assert (len(before), terms()) == (7, before)


def test_a_minimum_that_no_cluster_could_have_is_refused(tmp_path, capsys):
    flags = "--name", "n1", "--data", str(tmp_path), "--listen", "127.0.0.1:1", "--election-min", "1m"
    assert app.run(["serve", *flags]) == 2
    assert "--election-min 1m: an election timeout is 0.5 to 10 s" in capsys.readouterr().err


@pytest.mark.long("scenarios")
def test_the_first_lease_of_etcd_after_a_change_is_as_long_as_the_shortest_session(tmp_path):
    address = f"127.0.0.1:{free_port(1)}"
    with computers_of(tmp_path, 1, 1, "--etcd", address) as computers, EtcdClient(address, GUARD_S) as client:
        assert computers.run("cluster", "timing", "--election", "2s").returncode == 0
        assert client.ask("LeaseGrant", TTL=2)["TTL"] == 8
