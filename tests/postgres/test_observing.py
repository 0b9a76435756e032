"""What operators see of processes on a database: status, metrics, the dashboard, and never a password."""

import json
import re
import signal
import socket
import tarfile
import urllib.error
import urllib.request
from http.client import IncompleteRead

import pytest
from prometheus_client.parser import text_string_to_metric_families

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.verify.postgres.server import OWNER, PASSWORD
from quorate.ops.cli import app
from quorate.primitives.errors import ProtocolError
from quorate.primitives.levels import LEVEL
from quorate.primitives.version import VERSION
from quorate.router.client.client import connect
from tests.helpers.browser import browser, missing
from tests.helpers.databases import a_cluster, a_server, new_schema
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.postgres.restored_databases import DiskSnapshot, next_token

pytestmark = pytest.mark.cluster
EVIL = "<img src=x onerror=document.title=1>\x1b[2J"


class Admin:
    """The port for operators of one process."""

    def __init__(self):
        self.address = f"127.0.0.1:{free_port(1)}"
        self.flags = "--admin", self.address

    def open(self, path):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return opener.open(f"http://{self.address}{path}", timeout=GUARD_S)

    def page(self, path):
        """Empty while the port is closed, as it is for a moment when the role changes."""
        try:
            with self.open(path) as answer:
                return answer.read().decode()
        except urllib.error.HTTPError as refusal:
            with refusal:
                return refusal.read().decode()
        except urllib.error.URLError, ConnectionError, IncompleteRead:
            return ""

    def metrics(self):
        """The values by name, with the values of their labels: ``database_role active``."""
        return {
            " ".join([sample.name.removeprefix("quorate_"), *sample.labels.values()]): sample.value
            for family in text_string_to_metric_families(self.page("/metrics"))
            for sample in family.samples
        }

    def wait_for(self, wanted):
        wait_until(lambda: wanted.items() <= self.metrics().items(), state=self.metrics)

    def first_event(self):
        """All that the dashboard shows when it is opened."""
        with self.open("/api/live") as stream:
            return next(line for line in stream if line.startswith(b"data: ")).decode()


def start_two(cluster):
    """Starts an active process and a standby, and waits until the first knows the second."""
    admins = Admin(), Admin()
    for number, admin in enumerate(admins):
        cluster.start(number, *admin.flags)
    admins[0].wait_for({"database_standbys": 1})
    return admins


@pytest.fixture(scope="module")
def pair(server, tmp_path_factory):
    """For tests that change nothing. The long takeover keeps the roles on a busy computer."""
    with a_cluster(server.url, tmp_path_factory.mktemp("pair"), "--takeover", f"{GUARD_S:g}s") as cluster:
        cluster.admins = start_two(cluster)
        yield cluster


@pytest.fixture
def run(capsys):
    def run(url, *words, code=0):
        found = app.run([*words, "--url", url])
        said = capsys.readouterr()
        assert found == code, said
        return said.out + said.err

    return run


def rows(text, kind):
    return [line.split("\t")[1:] for line in text.splitlines() if line.startswith(f"{kind}\t")]


def test_status_top_and_member_ls_show_the_processes_and_the_database(pair, server, run):
    place = f"127.0.0.1:{server.port}/{OWNER}"
    table = run(pair.url, "status", "--replicas")
    assert table.startswith("The cluster is healthy: p0 is active, 1 standby ready, 3 of 3 groups")
    assert "groups, as p0 sees them" in table
    assert "spare" not in table
    assert re.search(
        rf"^p1 .* {re.escape(VERSION)} +{LEVEL}\n\nlevel\n(.*\n)? *{LEVEL}$", table, re.MULTILINE
    )
    top = run(pair.url, "top", "--count", "1")
    assert "active p0   standbys 1" in top
    for text in (table, top, run(pair.url, "member", "ls")):
        assert re.search(rf"^p0 +{pair.addresses[0]} +active +- ", text, re.MULTILINE), text
        assert re.search(rf"^p1 +{pair.addresses[1]} +standby +[\d.]+m?s ", text, re.MULTILINE), text
    for text in (table, top):
        assert re.search(rf"^{place} +{pair.schema} +[\d.]+ [KM]iB +- +[\d.]+m?s ", text, re.MULTILINE), text
    for words in (["status"], ["top", "--count", "1"]):
        simple = run(pair.url, *words, "-w", "simple")
        assert [row[::2][:2] for row in rows(simple, "process")] == [["p0", "active"], ["p1", "standby"]]
        assert [row[:2] for row in rows(simple, "database")] == [[place, pair.schema]]
    database = json.loads(run(pair.url, "status", "-w", "json"))["database"]
    assert 0 < database["journal_bytes"] < database["journal_bound_bytes"]
    assert 0 < database["commit_ms"] <= database["commit_p99_ms"]


@pytest.mark.parametrize("words", [["ls"], ["show", "1"]])
def test_tables_of_groups_name_the_active_process(pair, run, words):
    table = run(pair.url, "group", *words)
    assert ("p0" in table, "database" in table) == (True, False), table


def test_every_process_has_the_metrics_of_the_manual_and_a_standby_none_of_a_node(pair):
    page = (
        (ROOT / "docs" / "reference" / "metrics.generated.md")
        .read_text(encoding="utf-8")
        .partition("## On PostgreSQL")[2]
    )
    entries = re.findall(r"^- \*\*`(quorate_\w+)`\*\* \((\w+)", page, re.MULTILINE)
    documented = {name.removesuffix("_total"): type_ for name, type_ in entries}
    for admin in pair.admins:
        families = text_string_to_metric_families(admin.page("/metrics"))
        assert {one.name: one.type for one in families if "_database_" in one.name} == documented
    active, standby = (admin.metrics() for admin in pair.admins)
    assert active["database_role active"] == active["database_usable"] == active["ready"] == 1
    assert active["database_commit_duration_seconds_count"] > 0
    assert standby["database_role standby"] == standby["database_usable"] == 1
    assert standby["database_role active"] == standby["database_takeovers_total"] == 0
    assert "database_lag_seconds" in standby.keys() - active.keys()
    assert {"ready", "database_standbys"}.isdisjoint(standby)
    [first], [second] = ([key for key in one if key.startswith("node_info")] for one in (active, standby))
    assert first.replace(" p0 ", " p1 ") == second != first


def test_a_standby_says_which_process_is_active(pair):
    text = pair.admins[1].page("/")
    assert "It is a standby" in text
    assert f"p0 ({pair.addresses[0]}) is active" in text


@pytest.mark.parametrize(
    ("command", "remedy"),
    [
        ("member add", "quorate serve --database"),
        ("member remove p1", "stop it with TERM"),
        ("member remove database --background", "stop it with TERM"),
        ("member replace p1", "quorate serve --database"),
        ("member spare-after", "--takeover"),
        ("member spare-after 1m", "--takeover"),
        ("member copy-after 1m", "no replicas to copy"),
        ("cluster replicas 3", "own replication"),
        ("group move-leader 1 p1", "a standby takes over"),
    ],
)
def test_a_command_for_raft_nodes_is_refused_with_what_to_do_instead(pair, run, command, remedy):
    said = run(pair.url, *command.split(), code=1)
    assert "keeps its data in a database" in said
    assert remedy in said


async def test_the_node_itself_refuses_changes_of_members(pair):
    async with connect(pair.url) as client:
        for request in (("member-remove", 1, False), ("member-replace", 1, 0), ("spare-after", 60.0)):
            with pytest.raises(ProtocolError, match="keeps its data in a database"):
                await client.admin(*request)


@pytest.mark.long("scenarios")
def test_a_killed_process_is_never_shown_as_a_second_active_one(cluster, run):
    _, second = start_two(cluster)
    cluster.end(0, signal.SIGKILL)
    assert cluster.active() == 1

    def is_silent():
        status = json.loads(run(cluster.url, "status", "-w", "json"))
        former, present = (one["state"] for one in status["database"]["processes"])
        assert (former in ("deposed", "silent"), present) == (True, "active")
        return former == "silent"

    wait_until(is_silent)
    said = run(cluster.url, "status", "--replicas", code=5)
    assert "needs attention: p1 is active, no standby ready" in said
    assert "p0 has not reported for" in said
    second.wait_for({"database_role active": 1, "database_standbys": 0, "database_takeovers_total": 1})


@pytest.mark.long("scenarios")
def test_processes_tell_of_an_outage_and_of_a_restore_while_none_serves(tmp_path):
    with a_server() as server, a_cluster(server.url, tmp_path) as cluster:
        first, second = start_two(cluster)
        dump = server.run("pg_dump", *server.as_superuser, "-n", cluster.schema, OWNER)
        server.stop()
        wait_until(lambda: "It cannot serve at present: database 127.0.0.1" in first.page("/"))
        for admin in (first, second):
            admin.wait_for({"database_usable": 0, "database_needs_recover": 0})
            found = admin.metrics()
            assert found["database_errors_total"] > 0
            assert {"ready", "database_standbys", "database_lag_seconds"}.isdisjoint(found)
        assert f"p0 ({cluster.addresses[0]}) was active" in second.page("/")

        cluster.stop()
        server.start()
        server.sql(f"DROP SCHEMA {cluster.schema} CASCADE;\n{dump}")
        cluster.launch(0, *first.flags)
        first.wait_for({"database_usable": 0, "database_needs_recover": 1})
        assert f"run `quorate recover --database URL --database-schema {cluster.schema}`" in first.page("/")


@pytest.mark.long("scenarios")
def test_status_and_metrics_show_lost_writes_and_a_bundle_does_not_name_the_client(tmp_path, run):
    admin = Admin()
    with a_server() as server, a_cluster(server.url, tmp_path) as cluster:
        cluster.start(0)
        with quorate.blocking.connect(cluster.url, name="payroll", session_timeout=GUARD_S) as client:
            next_token(client)
            cluster.end(0)
            snapshot = DiskSnapshot(server)
            cluster.start(0)
            for _ in range(5):
                next_token(client)
            cluster.end(0)
            snapshot.restore()
            cluster.start(0, *admin.flags)
            admin.wait_for({"database_lost_writes": 1})
            shown = _all_outputs(cluster.url, admin, tmp_path, run)
    assert "- The database has lost writes. The client 'payroll' has seen" in shown["status"]
    assert json.loads(shown["bundle/nodes/database/status.json"])["database"]["lost_writes"]
    assert [name for name, text in shown.items() if name.startswith("bundle") and "payroll" in text] == []


@pytest.mark.long("scenarios")
def test_the_dashboard_and_the_status_show_text_from_the_database_as_text(
    cluster, server, tmp_path, run, monkeypatch
):
    if reason := missing():
        pytest.skip(reason)
    first, _ = start_two(cluster)
    server.sql(
        f"INSERT INTO {cluster.schema}.processes SELECT 'evil', '{EVIL}', '{EVIL}', 'standby', '{EVIL}', "
        f"level, cluster, 0, 0, '90 s', now() + '1 h' FROM {cluster.schema}.processes LIMIT 1"
    )
    monkeypatch.delenv("TMPDIR")  # That of the cluster is too long for the path of Chromium's socket.
    with browser(tmp_path) as window:
        window.show(1280)
        window.open(f"http://{first.address}/")
        for text in ("p0 is active · 1 standby ready", "\\u001b[2J is 90 s behind", cluster.schema):
            window.wait_for(text)
        window.run("location.hash = '#/nodes'")
        window.wait_for("3 processes")
        assert "<img src=x" in window.text()
        assert window.run("return document.querySelectorAll('img').length") == 0
        assert window.errors() == []
    for words in (["status"], ["status", "-w", "simple"], ["top", "--count", "1"], ["member", "ls"]):
        said = run(cluster.url, *words)
        assert "<img" in said
        assert "\x1b" not in said


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("place", ["URL", "parameter", "PGPASSWORD", "QUORATE_DATABASE", "config file"])
def test_no_output_has_the_password_even_after_failed_connections(server, place, tmp_path, monkeypatch, run):
    role, schema = new_schema(), new_schema()
    server.sql(f"CREATE ROLE {role} LOGIN PASSWORD '{PASSWORD}'; CREATE SCHEMA {schema} AUTHORIZATION {role}")
    # Nothing listens at the first host, so each error of a connection has several parts.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        hosts = f"127.0.0.1:{closed.getsockname()[1]},127.0.0.1:{server.port}/{OWNER}"
        url, bare = f"postgresql://{role}:{PASSWORD}@{hosts}", f"postgresql://{role}@{hosts}"
        (tmp_path / "node.toml").write_text(f'database = "{url}"\n')
        flags, variables = {
            "URL": (["--database", url], {}),
            "parameter": (["--database", f"{bare}?password={PASSWORD}"], {}),
            "PGPASSWORD": (["--database", bare], {"PGPASSWORD": PASSWORD}),
            "QUORATE_DATABASE": ([], {"QUORATE_DATABASE": url}),
            "config file": (["--config", str(tmp_path / "node.toml")], {}),
        }[place]
        for name, value in {**variables, "TMPDIR": str(tmp_path)}.items():
            monkeypatch.setenv(name, value)
        admin, address = Admin(), f"127.0.0.1:{free_port(1)}"
        flags += [
            "--database-schema",
            schema,
            "--listen",
            address,
            "--groups",
            "1",
            "--takeover",
            "1s",
            "--audit",
            str(tmp_path / "audit"),
            *admin.flags,
        ]
        process = NodeProcess(flags, tmp_path / "log", log_level="debug")
        try:
            process.wait_until_ready()
            server.sql(
                f"ALTER ROLE {role} PASSWORD 'another';"
                f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"
            )
            wait_until(lambda: re.search("cannot serve .* authentication failed", admin.page("/")))
            shown = {f"{path} without a node": admin.page(path) for path in ("/", "/metrics", "/readyz")}
            server.sql(f"ALTER ROLE {role} PASSWORD '{PASSWORD}'")
            admin.wait_for({"ready": 1, "database_usable": 1})
            shown |= _all_outputs(f"quorate://{address}", admin, tmp_path, run)
        finally:
            process.end()
    shown |= {"log": process.said(), "audit": (tmp_path / "audit").read_text()}
    for name in ("log", "/ without a node", "/readyz without a node"):
        assert "authentication failed" in shown[name]
    for name in ("status -w json", "dashboard", "bundle/nodes/database/status.json"):
        assert f"127.0.0.1:{server.port}/{OWNER}" in shown[name]
    assert "quorate_database_errors_total" in shown["bundle/nodes/database/metrics.txt"]
    assert [name for name, text in shown.items() if PASSWORD in text] == []


def _all_outputs(url, admin, folder, run):
    with quorate.blocking.connect(url) as client:
        client.counter("visits").add(1)
    commands = "status", "status -w json", "top --count 1 -w jsonl", "member ls -w json"
    shown = {command: run(url, *command.split()) for command in commands}
    run(url, "support-bundle", str(folder / "bundle.tar.gz"))
    with tarfile.open(folder / "bundle.tar.gz") as archive:
        shown |= {member.name: archive.extractfile(member).read().decode() for member in archive}
    return {**shown, "metrics": admin.page("/metrics"), "dashboard": admin.first_event()}
