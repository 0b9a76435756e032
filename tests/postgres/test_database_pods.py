"""A pod on a database serves only the cluster that its config map records."""

import contextlib
import subprocess

import pytest
import trio

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api
from quorate.ops.kubernetes.database_pod import DatabasePod
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.ops.nodes.host_processes import Plan
from quorate.ops.nodes.options import Options
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import Record, Report, run_blocking
from quorate.shards.storage.database.postgres import PostgresJournal
from tests.helpers.devprocess import COMMAND, environment, free_port, quorate
from tests.helpers.fake_kubernetes import FakeKubernetes, Refused
from tests.helpers.fake_pods import NAMESPACE, path
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]
RECORD, STATEFUL_SET = path("configmaps", "shop-founding", "api/v1"), path("statefulsets", "shop")
HOSTS = "127.0.0.1{ordinal}"
PREDECESSOR, OWN, SUCCESSOR = (bytes(15) + bytes([number]) for number in (1, 2, 3))
OTHER = b"\1" * 16
SIBLING, STRANGER = "127.0.0.11:7400", "127.0.1.11:7400"


@pytest.fixture
def api(server):
    server.sql("DROP SCHEMA IF EXISTS quorate CASCADE")
    with FakeKubernetes().serving() as api:
        for name in (RECORD, STATEFUL_SET):
            api.put(name, {"metadata": {}})
        yield api


def recorded(api):
    return api.get(RECORD).get("data", {}).get("cluster")


def fill(server, cluster, *addresses):
    """Creates a journal in the default schema, with a report from each address."""
    with contextlib.closing(DatabaseConnection(server.url, GUARD_S)) as connection:
        journal = PostgresJournal(connection, "quorate")
        run_blocking(journal.create(Record(1, bytes(16), cluster, 1, 1)))
        for number, address in enumerate(addresses):
            report = Report(number.to_bytes(16), "shop-1", address, "standby", "", 16, cluster, 0, 0)
            run_blocking(journal.look(report))


def pod(api, server, schema=None):
    plan = Plan(Options(listen="127.0.0.10:7400", database=server.url, database_schema=schema))
    return DatabasePod(Api(api.url), NAMESPACE, PodIdentity("shop-0", HOSTS), plan)


def refused(reason):
    return pytest.raises(Failure, match=reason) if reason else contextlib.nullcontext()


@pytest.mark.parametrize(
    ("found", "reason"),
    [
        (OWN, ""),
        (SUCCESSOR, ""),
        (PREDECESSOR, "the pods have served cluster"),
        (OTHER, "the pods have served cluster"),
        (None, "has no journal, but the cluster has run before"),
    ],
)
async def test_a_pod_accepts_only_the_recorded_cluster_or_its_successor(api, server, found, reason):
    api.put(RECORD, {"data": {"founded": "true", "cluster": OWN.hex()}})
    if found:
        fill(server, found)
    with refused(reason):
        await pod(api, server).check()
    assert recorded(api) == (OWN if reason else found).hex()


async def test_a_pod_starts_no_cluster_beside_a_ready_pod_even_if_the_record_is_empty(api, server):
    await pod(api, server).check()
    api.set_status(STATEFUL_SET, {"readyReplicas": 1})
    with refused("has run before"):
        await pod(api, server).check()


@pytest.mark.parametrize(
    ("schema", "addresses", "is_accepted"),
    [
        (None, [SIBLING], True),
        (None, [STRANGER], False),
        (None, [SIBLING, STRANGER], False),
        (None, [], False),
        ("quorate", [STRANGER], True),
        ("quorate", [], True),
    ],
)
async def test_a_new_release_joins_a_cluster_in_the_default_schema_only_if_asked(
    api, server, schema, addresses, is_accepted
):
    fill(server, OWN, *addresses)
    with refused("" if is_accepted else "its own database.schema"):
        await pod(api, server, schema).check()
    assert recorded(api) == (OWN.hex() if is_accepted else None)


async def test_a_pod_stops_if_another_release_has_started_in_the_default_schema_at_the_same_time(api, server):
    starting = pod(api, server)
    await starting.check()
    fill(server, OTHER, STRANGER)
    with trio.fail_after(GUARD_S), refused("its own database.schema"):
        await starting.keep_recorded()


def test_the_first_pod_records_its_cluster_and_its_container_restarts_without_the_api_server(
    api, server, tmp_path
):
    def refuse(method, path):
        raise Refused(401, "Unauthorized", "not now")

    address, config = f"127.0.0.1:{free_port(1)}", tmp_path / "quorate.toml"
    config.write_text(f'listen = "{address}"\ngroups = 2\n')
    flags = "--pod=shop-1", "--hosts=127.0.0.{ordinal}", f"--server={api.url}", f"--namespace={NAMESPACE}"
    command = [*COMMAND, "kubernetes", "serve", *flags, f"--config={config}", f"--data={tmp_path}/cache"]
    for count in (1, 2):
        with subprocess.Popen(command, env=environment(QUORATE_DATABASE=server.url)) as process:
            try:
                wait_until(lambda: recorded(api))
                wait_until(lambda: quorate("status", url=f"quorate://{address}").returncode == 0)
                assert (
                    quorate("counter", "add", "starts", "1", url=f"quorate://{address}").stdout
                    == f"{count}\n"
                )
            finally:
                process.terminate()
        assert process.returncode == 0
        api.before = refuse
