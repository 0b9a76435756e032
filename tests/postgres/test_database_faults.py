"""Real processes lose nothing and serve nothing outdated when they freeze, or when their database fails."""

import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

import quorate.blocking
from quorate.bench.verify.postgres.processes import LINGERS
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import url_of
from quorate.bench.verify.postgres.site import start_replica
from tests.compat.small_client import MAP_TYPE, SmallClient
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.small_disks import NEEDS_ROOT, a_disk, fill
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
RECOVER = "run `quorate recover --database URL --database-schema "
LARGE = bytes(1_000_000)


def connect(cluster):
    return quorate.blocking.connect(cluster.url, session_timeout=GUARD_S)


def address(cluster, number):
    host, port = cluster.addresses[number].split(":")
    return host, int(port)


@pytest.mark.long("faults")
@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_process_that_wakes_with_a_read_in_its_socket_does_not_answer_it(cluster, server, is_cut_off):
    with closing(Relay(server.port)) as relay:
        frozen = cluster.start(0, database=url_of(relay.port)).process
        cluster.start(1)
        with closing(SmallClient([address(cluster, 0), address(cluster, 1)], 60_000)) as reader:
            entries = reader.create("entries", MAP_TYPE, 1)
            reader.put(entries, "key", "old")
            assert reader.get(entries, "key") == "old"
            frozen.send_signal(signal.SIGSTOP)
            if is_cut_off:
                relay.hold()
            cluster.active(besides=0)
            with quorate.blocking.connect(f"quorate://{cluster.addresses[1]}") as writer:
                writer.map("entries").put("key", "new")
            send = reader.send

            def send_and_wake(*frame):
                send(*frame)
                frozen.send_signal(signal.SIGCONT)

            reader.send = send_and_wake
            assert reader.get(entries, "key") == "new"


@pytest.mark.long("faults")
@pytest.mark.parametrize("frozen", [0, 1], ids=["active", "standby"])
def test_a_process_that_wakes_after_its_records_were_deleted_loads_the_store_again(cluster, server, frozen):
    def record(which):
        return int(server.sql(f"SELECT {which}(seq) FROM {cluster.schema}.journal"))

    cluster.start(0)
    cluster.start(1)
    with connect(cluster) as client:
        entries = client.map("entries", partitions=1)
        entries.put_many({"deleted": 1, "kept": 1, "changed": 1})
        cluster.running[frozen].process.send_signal(signal.SIGSTOP)
        entries.remove("deleted")
        entries.put("changed", 2)
        known = record("max")
        wait_until(lambda: [entries.put("large", LARGE) for _ in range(10)] and record("min") > known)
        cluster.running[frozen].process.send_signal(signal.SIGCONT)
        if frozen == 0:
            cluster.wait_for_log(0, "another process has taken over")
        cluster.end(1 - frozen)
        assert dict(entries.items()) == {"kept": 1, "changed": 2, "large": LARGE}


@contextmanager
def a_lagging_replica(folder):
    """Yields processes whose URL names two servers, a function that stops the replication, and one that fails
    over."""
    with ExitStack() as stack:
        primary = stack.enter_context(a_server())
        link = stack.enter_context(closing(Relay(primary.port)))
        replica = stack.enter_context(
            closing(start_replica(primary, free_port(1), link, is_synchronous=False))
        )

        def lag():
            written = primary.sql("SELECT pg_current_wal_flush_lsn()")
            wait_until(lambda: replica.sql(f"SELECT pg_last_wal_receive_lsn() >= '{written}'") == "t")
            link.hold()

        def fail_over():
            primary.stop(signal.SIGQUIT)
            link.drop()
            replica.promote()

        yield stack.enter_context(a_cluster(url_of(primary.port, replica.port), folder)), lag, fail_over


def next_token(client):
    with client.lock("nightly") as grant:
        return grant.token


@pytest.mark.long("faults")
def test_the_active_process_finds_the_new_primary_and_sends_it_what_is_lost(tmp_path):
    with a_lagging_replica(tmp_path) as (cluster, lag, fail_over):
        cluster.start(0)
        cluster.start(1)
        with connect(cluster) as client:
            lag()
            client.map("entries").put("late", 1)
            with client.lock("nightly") as grant:
                fail_over()
                client.map("entries").put("later", 1)
                cluster.wait_for_log(0, "they were sent again")
                cluster.end(0, signal.SIGKILL)
                assert dict(client.map("entries").items()) == {"late": 1, "later": 1}
                assert client.lock("nightly").holder().token == grant.token


@pytest.mark.long("faults")
@pytest.mark.parametrize("why", ["it has died", "too much is lost"])
def test_a_failover_that_the_active_process_cannot_repair_blocks_until_recover(tmp_path, why):
    with a_lagging_replica(tmp_path) as (cluster, lag, fail_over):
        cluster.start(0)
        with connect(cluster) as client:
            client.map("entries").put("early", 1)
            lag()
            token = max(next_token(client) for _ in range(5))
            for _ in range(40 if why == "too much is lost" else 1):
                client.map("entries").put("late", LARGE)
        if why == "it has died":
            cluster.end(0, signal.SIGKILL)
        fail_over()
        if why == "too much is lost":
            cluster.wait_for_log(0, "lost more records than this process has kept")
        cluster.launch(1, "--takeover", "1s")  # It has seen nothing itself.
        cluster.wait_for_log(1, RECOVER)
        # It refuses while any process writes, and watches for longer than a takeover would take.
        assert not cluster.running[1].last_line(), "it must not call itself a standby"
        recovered = command("recover", *cluster.place, "--lock-wait=0", "--yes")
        assert recovered.returncode == 0, recovered.stderr
        with quorate.blocking.connect(cluster.url) as client:
            assert dict(client.map("entries").items()) == {"early": 1}
            assert next_token(client) > token


def wait_until_listed(cluster, count):
    with connect(cluster) as client:
        wait_until(lambda: len(client.status()["database"]["processes"]) == count)
        client.counter("visits").add(1)


@pytest.mark.long("faults")
def test_the_active_process_waits_for_a_standby_that_has_died_in_a_failover_until_recover(tmp_path):
    with a_lagging_replica(tmp_path) as (cluster, lag, fail_over):
        active = cluster.start(0).process
        cluster.start(1, "--takeover", "1h")
        wait_until_listed(cluster, 2)
        lag()
        active.send_signal(signal.SIGSTOP)  # It must not notice the death before the outage.
        cluster.end(1, signal.SIGKILL)
        fail_over()
        active.send_signal(signal.SIGCONT)
        cluster.wait_for_log(0, "the node stops serving")
        cluster.wait_for_log(0, "this process waits for p1")
        assert RECOVER in cluster.running[0].said()
        recovered = command("recover", *cluster.place, "--lock-wait=0", "--yes")
        assert recovered.returncode == 0, recovered.stderr
        with connect(cluster) as client:
            assert client.counter("visits").add(1, timeout=GUARD_S) == 2


@pytest.mark.long("faults")
@pytest.mark.parametrize("drained", [0, 1], ids=["active", "standby"])
def test_a_process_that_stops_during_a_switchover_lets_the_other_one_continue(tmp_path, drained):
    with (
        a_server() as primary,
        a_server(primary) as replica,
        a_cluster(url_of(primary.port, replica.port), tmp_path) as cluster,
    ):
        cluster.start(0)
        cluster.start(1, "--takeover", f"{GUARD_S:.0f}s")
        wait_until_listed(cluster, 2)
        wait_until(lambda: primary.sql("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"))
        primary.stop(signal.SIGINT)
        cluster.running[drained].process.terminate()
        cluster.wait_for_log(drained, LINGERS)
        replica.promote()
        assert cluster.end(drained) == 0
        with connect(cluster) as client:
            assert client.counter("visits").add(1, timeout=GUARD_S) == 2


@pytest.mark.long("faults")
@NEEDS_ROOT
@pytest.mark.parametrize(("on_it", "ends"), [({0}, 0), ({1}, 1), ({0, 1}, 1)], ids=str)
def test_a_process_whose_cache_has_no_space_ends_if_another_one_can_serve(cluster, server, on_it, ends):
    with a_disk(cluster.folder / "disk", 48) as disk, ExitStack() as stack:
        stack.callback(cluster.stop)
        for number in range(2):
            cluster.start(number, "--data", str((disk if number in on_it else cluster.folder) / f"c{number}"))
        client = stack.enter_context(connect(cluster))
        client.counter("visits").add(1)
        fill(disk, left=8 << 20)
        assert cluster.running[ends].process.wait(GUARD_S) == 1
        assert "MiB free" in cluster.running[ends].said()
        assert client.counter("visits").get() == 1
        if len(on_it) == 1:
            client.map("entries").put("key", LARGE)


@pytest.mark.long("faults")
@NEEDS_ROOT
def test_a_full_tablespace_stops_writes_until_there_is_space_and_loses_none(tmp_path):
    with (
        a_server() as server,
        a_disk(server.folder / "disk", 48) as disk,
        a_cluster(server.url, tmp_path) as cluster,
    ):
        shutil.chown(disk, server.data.owner())
        server.sql(f"CREATE TABLESPACE small OWNER app LOCATION '{disk}'")
        server.sql("ALTER ROLE app SET default_tablespace = small")
        cluster.start(0)
        cluster.start(1)
        with connect(cluster) as client, ThreadPoolExecutor(1) as pool:
            entries = client.map("entries")
            written = pool.submit(lambda: [entries.put(key, LARGE) for key in range(30)])
            try:
                cluster.wait_for_log(0, "No space left on device")
                cluster.wait_for_log(0, "the node stops serving")
                assert not written.done()
            finally:
                subprocess.run(["mount", "-o", "remount,size=1g", disk], check=True)
            written.result()
            cluster.end(cluster.active(), signal.SIGKILL)
            assert dict(entries.items()) == dict.fromkeys(range(30), LARGE)
