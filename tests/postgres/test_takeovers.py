"""Standbys take over from a process that is killed, stopped or frozen, and programs go on."""

import inspect
import shutil
import signal
import subprocess
import sys
import time
import urllib.request

import pytest

import quorate.blocking
from quorate import StateMachine, command, query
from quorate.bench.verify.workloads.machine import Tally
from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.shards.storage.database.roles import FORGET_MS
from tests.helpers.databases import a_cluster
from tests.helpers.devprocess import environment, free_port
from tests.helpers.hanging_disks import hanging_while
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def test_a_program_keeps_its_lock_and_its_watch_through_a_kill_a_stop_and_a_freeze(cluster):
    cluster.start(0)
    cluster.start(1)
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        counts = client.map("counts")
        counts.put("takeovers", 0)
        with client.lock("nightly") as grant, counts.watch() as changes:
            for count, how in enumerate((signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP), start=1):
                active = cluster.active()
                if how == signal.SIGSTOP:
                    cluster.running[active].process.send_signal(how)
                else:
                    assert cluster.end(active, how) == (0 if how == signal.SIGTERM else -how)
                counts.put("takeovers", count)
                assert next(changes).value == count
                assert client.status()["database"]["name"] == f"p{1 - active}"
                if how != signal.SIGSTOP:
                    cluster.start(active)
            cluster.running[active].process.send_signal(signal.SIGCONT)
            cluster.wait_for_log(active, "another process has taken over")
            wait_until(lambda: cluster.running[active].last_line().startswith("standby:"))
            with quorate.blocking.connect(cluster.url) as other:
                assert other.lock("nightly").try_acquire() is None
        with client.lock("nightly") as later:
            assert later.token > grant.token


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("hung", ["writes", "syncs"])
def test_a_program_moves_to_the_standby_when_the_disk_of_the_cache_hangs(cluster, tmp_path, hung):
    switch = tmp_path / "hang"
    with pytest.MonkeyPatch.context() as patch:
        for name, value in hanging_while(switch, writes=hung == "writes").items():
            patch.setenv(name, value)
        cluster.start(0)
    cluster.start(1)
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client, client.lock("kept"):
        switch.touch()
        try:
            for _ in range(400):  # More than the store's write buffers hold.
                client.value("large").set(bytes(500_000), timeout=GUARD_S)
                if client.status()["database"]["name"] == "p1":
                    break
            assert client.status()["database"]["name"] == "p1"
        finally:
            switch.unlink()


def test_a_process_that_stops_hands_over_without_a_wait(server, tmp_path):
    with a_cluster(server.url, tmp_path, "--takeover", "1h") as cluster:
        cluster.start(0)
        cluster.start(1)
        with quorate.blocking.connect(cluster.url) as client:
            client.counter("visits").add(1)
            assert cluster.end(0) == 0
            assert client.counter("visits").add(1) == 2

            def is_listed_alone():
                listed = client.status()["database"]["processes"]  # As of p1's last report.
                assert all(one["silent_s"] < FORGET_MS / 2000 for one in listed), "p0 is taken for dead"
                return [one["name"] for one in listed] == ["p1"]

            wait_until(is_listed_alone)


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_a_standby_that_lacks_a_machine_leaves_the_takeover_to_one_that_has_it(cluster, how):
    machine = "--machine", Tally.__module__
    cluster.start(0, *machine)
    cluster.start(2, *machine, "--takeover", "3s")  # Without its precedence, it would be too late.
    cluster.launch(1)
    cluster.wait_for_log(1, "lacks the machine")
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        tally = client.machine("tally", kind=Tally)
        tally.call("add", 3)
        wait_until(lambda: client.status()["database"]["standbys"] == 1)
        cluster.end(0, how)
        assert tally.call("add", 4) == 7
        assert client.status()["database"]["name"] == "p2"


@pytest.mark.long("scenarios")
def test_processes_that_start_together_found_one_cluster(cluster):
    for number in range(3):
        cluster.launch(number)
    lines = [cluster.running[number].wait_until_ready().partition(":")[0] for number in range(3)]
    assert sorted(lines) == ["ready", "standby", "standby"]


@pytest.mark.long("faults")
def test_a_time_to_live_goes_on_at_the_process_that_takes_over(cluster):
    cluster.start(0)
    cluster.start(1)
    with quorate.blocking.connect(cluster.url) as client:
        entries = client.map("entries", partitions=1)
        entries.put("brief", 1, ttl=3600)
        wait_until(lambda: entries.ttl("brief") < 3596)
        cluster.end(0)
        assert entries.ttl("brief") < 3597


@pytest.mark.long("scenarios")
def test_a_killed_process_leaves_no_temporary_cache_behind_for_good(cluster, tmp_path):
    cluster.start(0)
    cluster.end(0, signal.SIGKILL)
    [left] = tmp_path.glob("quorate-cache-*")
    cluster.start(0)
    assert not left.exists()
    cluster.end(0)
    assert not list(tmp_path.glob("quorate-cache-*"))


def test_a_node_without_a_database_loads_none_of_it():
    program = (
        "import sys, quorate.ops.commands.cluster.start, quorate.ops.nodes.serve, "
        "quorate.shards.frontends.monitoring.http_port; "
        "print([name for name in sys.modules if 'psycopg' in name or 'shards.database' in name])"
    )
    done = subprocess.run(
        [sys.executable, "-P", "-c", program], env=environment(), capture_output=True, text=True, check=True
    )
    assert done.stdout == "[]\n"


@pytest.mark.long("faults")
def test_a_standby_whose_cache_is_deleted_ends_at_once_and_not_at_its_takeover(cluster, tmp_path):
    cluster.start(0)
    standby = cluster.start(1, "--data", str(tmp_path / "cache"))
    (tmp_path / "cache").rename(tmp_path / "deleted")
    assert standby.process.wait(GUARD_S) == 1
    assert "was deleted" in standby.said()


@pytest.mark.long("faults")
def test_a_server_that_takes_backslashes_for_escapes_keeps_a_journal(cluster, server):
    url = f"{server.url}?options=-c%20standard_conforming_strings%3Doff"
    cluster.start(0, database=url)
    cluster.start(1, database=url)
    with quorate.blocking.connect(cluster.url) as client:
        cluster.end(0, signal.SIGKILL)
        assert client.counter("visits").add(1) == 1
        assert client.status()["database"]["errors"] == 0


@pytest.mark.long("faults")
def test_files_that_have_become_unusable_stop_neither_a_takeover_nor_a_return(
    cluster, server, tmp_path, monkeypatch
):
    own = tmp_path / "own"
    create_ca(own, 100)
    create_node(own, "app", ["127.0.0.1"], 100)
    imports = "from quorate import StateMachine, StateTable, command, query\n"
    (own / "tally.py").write_text(imports + inspect.getsource(Tally))
    monkeypatch.chdir(own)
    files = {"tls-ca": "ca.crt", "tls-cert": "app.crt", "tls-key": "app.key", "audit": "audit"}
    flags = "--machine=tally", *(f"--{flag}={own / name}" for flag, name in files.items())
    admin = f"127.0.0.1:{free_port(1)}"
    cluster.start(0, *flags)
    cluster.start(1, *flags, "--admin", admin)
    create_node(own, "app", ["127.0.0.1"], 100, force=True)
    cluster.wait_for_log(1, "certificates reloaded")
    kept = shutil.move(own, tmp_path / "kept")
    cluster.wait_for_log(1, "new certificate files are not used")
    with urllib.request.urlopen(f"http://{admin}/metrics", timeout=GUARD_S) as answer:
        metrics = answer.read().decode()
    assert "quorate_certificate_refused 1" in metrics
    assert "quorate_certificate_expires_timestamp_seconds{" in metrics
    url = cluster.url.replace("quorate:", "quorates:")
    tls = quorate.Tls(kept / "ca.crt", kept / "app.crt", kept / "app.key")
    with quorate.blocking.connect(url, tls=tls, session_timeout=GUARD_S) as client:
        tally = client.machine("tally", kind=Tally)
        cluster.end(0)
        assert tally.call("add", 3, timeout=GUARD_S) == 3
        server.stop(signal.SIGINT)
        try:
            cluster.wait_for_log(1, "the node stops serving")
        finally:
            server.start()
        assert tally.call("add", 4, timeout=GUARD_S) == 7


@pytest.mark.slow
def test_a_standby_with_an_edited_class_takes_over_and_changes_only_later_calls(
    cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    source = "from quorate import StateMachine, StateTable, command, query\n" + inspect.getsource(Tally)
    (tmp_path / "tally.py").write_text(source)
    cluster.start(0, "--machine=tally")
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        tally = client.machine("tally", kind=Tally)
        assert tally.call("add", 1) == 1
        (tmp_path / "tally.py").write_text(source.replace("+ n\n", "+ 100 * n\n"))
        cluster.start(1, "--machine=tally")
        assert tally.call("add", 1) == 2
        cluster.end(0, signal.SIGKILL)
        assert cluster.active() == 1
        assert tally.call("add", 1) == 102


class Sleeper(StateMachine, version=1):
    @command
    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    @query
    def doze(self, seconds: float) -> None:
        time.sleep(seconds)


@pytest.mark.long("scenarios")
@pytest.mark.parametrize(("method", "name"), [("call", "sleep"), ("ask", "doze")])
def test_the_journal_gets_records_while_a_call_of_a_state_machine_waits(
    cluster, server, tmp_path, monkeypatch, method, name
):
    """Silence would make a standby take over."""
    monkeypatch.chdir(tmp_path)
    imports = "import time\nfrom quorate import StateMachine, command, query\n"
    (tmp_path / "sleeper.py").write_text(imports + inspect.getsource(Sleeper))
    cluster.start(0, "--machine=sleeper")
    empty_records = f"SELECT count(*) FROM {cluster.schema}.journal WHERE body = ''"
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        sleeper = client.machine("sleeper", kind=Sleeper)
        sleeper.call("sleep", 0)
        before = int(server.sql(empty_records))
        with pytest.raises(quorate.QuorateError):
            getattr(sleeper, method)(name, GUARD_S)
    assert int(server.sql(empty_records)) > before + 1
