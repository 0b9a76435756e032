"""An append is acknowledged only once it is durable, whatever the role's settings are."""

import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.shards.storage.database.journal import JournalError, Refused
from tests.helpers.databases import a_server
from tests.helpers.waiting import wait_until
from tests.postgres.journals import Journals

WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


@pytest.fixture(scope="module")
def without_its_replica():
    """A server whose synchronous replica is away. Only commits that ask for it wait."""
    with a_server(synchronous_standby_names="away", synchronous_commit="local") as running:
        yield running


@pytest.mark.parametrize("ending", ["pg_cancel_backend", "pg_terminate_backend"])
@pytest.mark.parametrize(
    "setting",
    [
        "synchronous_commit = on",
        "synchronous_commit = off",
        "synchronous_commit = local",
        "client_min_messages = error",
    ],
)
def test_a_commit_whose_wait_for_the_replica_is_cancelled_is_not_acknowledged(
    without_its_replica, setting, ending
):
    with ThreadPoolExecutor(1) as pool, Journals(without_its_replica) as journals:
        pen, operator = journals.pen(), journals.session()
        journals.set_for_the_role(setting)
        appended = pool.submit(pen.append)
        wait_until(lambda: appended.done() or operator.execute(f"SELECT {ending}(pid) {WAITING}").rowcount)
        with pytest.raises(JournalError):
            appended.result()
        wait_until(lambda: pen.seqs() == [1, 2])  # The row is visible, though no replica has it.


@pytest.mark.long("faults")
def test_retries_do_not_pile_up_behind_a_commit_that_waits_for_the_replica(without_its_replica):
    with Journals(without_its_replica) as journals:
        operator = journals.session()
        with ThreadPoolExecutor(1) as pool:
            first = pool.submit(journals.pen().append)
            wait_until(lambda: operator.execute(f"SELECT {WAITING}").rowcount)
            for _ in range(3):
                with pytest.raises(JournalError):
                    journals.pen(patience_s=0.1).append()
            backends = "SELECT FROM pg_stat_activity WHERE application_name = 'quorate'"
            try:
                wait_until(lambda: operator.execute(backends).rowcount == 1)
            finally:
                operator.execute(f"SELECT pg_cancel_backend(pid) {WAITING}")
            with pytest.raises(JournalError, match="canceling wait for synchronous replication"):
                first.result()


@pytest.mark.long("faults")
def test_a_crash_loses_no_append_of_a_role_without_synchronous_commits():
    with a_server(synchronous_commit="off", wal_writer_delay="10s") as server, Journals(server) as journals:
        pen = journals.pen()
        for _ in range(3):
            pen.copy()
        last = pen.append()
        server.stop(signal.SIGQUIT)
        server.start()
        state = journals.pen().look()
        assert (state.head.seq, state.is_copy) == (last, False)


@pytest.mark.long("faults")
def test_verify_full_accepts_only_the_right_certificate_for_the_right_host(server, tmp_path):
    for name in ("ours", "foreign"):
        create_ca(tmp_path / name, 2)
    create_node(tmp_path / "ours", "db", ("127.0.0.1",), 2)
    owner = server.data.stat()
    for kind in ("crt", "key"):
        copy = shutil.copy(tmp_path / f"ours/db.{kind}", server.data / f"server.{kind}")
        os.chown(copy, owner.st_uid, owner.st_gid)

    with Journals(server) as journals:

        def pen(authority, more=""):
            trusted = tmp_path / authority / "ca.crt"
            return journals.pen(f"{server.url}?sslmode=verify-full&sslrootcert={trusted}{more}")

        with pytest.raises(Refused, match="SSL was required"):
            pen("ours").look()
        server.stop()
        server.settings["ssl"] = "on"
        server.start()
        trusting = pen("ours")
        trusting.append(bytes(1 << 20))
        assert trusting.records()[-1].body == bytes(1 << 20)
        assert trusting.sql("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == [[b"t"]]
        with pytest.raises(Refused, match="certificate verify failed"):
            pen("foreign").look()
        with pytest.raises(Refused, match="does not match host name"):
            pen("ours", "&host=another.invalid&hostaddr=127.0.0.1").look()
