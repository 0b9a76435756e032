"""What a process on a database refuses, with the reason, and without showing a password."""

import pytest

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.verify.postgres.server import OWNER, PASSWORD
from quorate.ops.cli import app
from quorate.primitives.levels import LEVEL
from quorate.shards.storage.database import steps
from quorate.shards.storage.database.journal import FORMAT
from quorate.shards.storage.database.url import BadUrl, parse_url
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import free_port
from tests.helpers.nodeprocess import refused
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster
URL = "postgresql://app:s3cret@127.0.0.1:1/app"


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        (["--database", URL, "--join", "127.0.0.1:1"], "--join is for Raft nodes"),
        (["--database", URL, "--cluster", "n1=127.0.0.1:1"], "--cluster is for Raft nodes"),
        (["--database", URL, "--peer", "127.0.0.1:1"], "--peer is for Raft nodes"),
        (["--database", URL, "--spare"], "--spare is for Raft nodes"),
        (["--database", URL, "--replicas", "3"], "--replicas is for Raft nodes"),
        (["--database", URL, "--takeover", "200ms"], "--takeover 200ms: expected at least 1s"),
        (["--database", URL, "--database-schema", 'a"; DROP'], "expected up to 63 letters"),
        (["--database", ""], "--database is empty"),
        (
            ["--database", "mysql://app:s3cret@db/app"],
            "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE",
        ),
        (["--database", f"{URL}?sslmod=require"], "parameter number 1 is unknown: did you mean sslmode?"),
        (["--name", "n1", "--data", "n1", "--takeover", "3"], "--takeover needs --database"),
        ([URL], "unexpected argument"),
        ([f"--databse={URL}"], "--databse"),
    ],
)
def test_options_that_do_not_fit_a_database_are_refused(flags, reason, capsys):
    assert app.run(["serve", "--listen", "127.0.0.1:1", *flags]) == 2
    said = capsys.readouterr().err
    assert reason in said
    assert "s3cret" not in said


@pytest.mark.parametrize("command", ["recover", "check data", "snapshot verify", "status --url"])
def test_a_url_in_the_place_of_another_argument_does_not_show_its_password(command, capsys):
    assert app.run([*command.split(), URL]) != 0
    assert "s3cret" not in capsys.readouterr().err


def test_a_database_that_a_file_gives_as_a_table_does_not_show_its_password(tmp_path, capsys):
    (tmp_path / "node.toml").write_text('[database]\npassword = "s3cret"\n')
    assert app.run(["serve", "--config", str(tmp_path / "node.toml")]) == 1
    assert "database = …: expected text in quotes" in capsys.readouterr().err


@pytest.mark.parametrize(
    "password",
    [
        "left@right",
        "left/right",
        "12/right",
        "left?right",
        "left%right",
        "left right",
        "l@e/f?t=right",
        "left:right@",
        "[left/right",
    ],
)
def test_a_password_that_breaks_its_url_appears_in_no_message(password):
    try:
        shown = {**parse_url(f"postgresql://app:{password}@db/app"), "password": ""}
    except BadUrl as error:
        shown = error
    assert "left" not in str(shown)
    assert "right" not in str(shown)


@pytest.mark.parametrize(
    "url",
    [
        "postgres://db/app",
        "POSTGRESQL://db/app",
        "postgresql+psycopg://db/app",
        "jdbc:postgresql://db/app",
        " postgresql://db/app\r\n",
        "host=db dbname=app",
    ],
)
def test_the_usual_forms_of_a_url_name_the_same_database(url):
    assert parse_url(url) == {"host": "db", "dbname": "app"}


def test_a_wrong_password_is_refused_and_not_shown(cluster, server):
    said = refused(cluster.launch(0, database=server.url.replace(PASSWORD, "wr0ng-one")))
    cluster.running.clear()
    assert "password authentication failed" in said
    assert "wr0ng-one" not in said


@pytest.mark.long("scenarios")
def test_variables_and_a_password_file_work_as_with_psql(server, tmp_path, monkeypatch):
    (tmp_path / "pgpass").write_text(f"127.0.0.1:{server.port}:{OWNER}:{OWNER}:{PASSWORD}\n")
    (tmp_path / "pgpass").chmod(0o600)
    variables = {
        "QUORATE_DATABASE": "postgresql://",
        "PGHOST": "127.0.0.1",
        "PGPORT": server.port,
        "PGUSER": OWNER,
        "PGPASSFILE": tmp_path / "pgpass",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, str(value))
    process = NodeProcess(["--listen", f"127.0.0.1:{free_port(1)}", "--groups", "1"], tmp_path / "log")
    try:
        assert process.wait_until_ready().startswith("ready:")
    finally:
        assert process.end() == 0
    assert server.sql("SELECT tableowner FROM pg_tables WHERE schemaname = 'quorate' GROUP BY 1") == OWNER


@pytest.mark.long("scenarios")
def test_a_role_that_cannot_create_schemas_can_use_one_that_it_owns(cluster, server):
    server.sql(f"CREATE ROLE humble LOGIN PASSWORD '{PASSWORD}'")
    url = server.url.replace(f"//{OWNER}:", "//humble:")
    assert "the role must own the schema" in refused(cluster.launch(0, database=url))
    server.sql(f"CREATE SCHEMA {cluster.schema} AUTHORIZATION humble")
    assert cluster.start(0, database=url).last_line().startswith("ready:")


@pytest.mark.long("scenarios")
def test_a_role_with_the_rights_that_the_refusal_names_serves_and_deletes_old_records(cluster, server):
    cluster.start(0)
    cluster.end(0)
    server.sql(
        f"CREATE ROLE worker LOGIN PASSWORD '{PASSWORD}'; "
        f"REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA {cluster.schema} FROM PUBLIC; "
        f"ALTER TABLE {cluster.schema}.processes ENABLE ROW LEVEL SECURITY"
    )
    url = server.url.replace(f"//{OWNER}:", "//worker:")
    remedy = refused(cluster.launch(0, database=url)).rpartition("as its owner, run: ")[2]
    assert f"GRANT SELECT, INSERT, UPDATE, DELETE ON {cluster.schema}.journal TO worker" in remedy
    server.sql(f"SET ROLE {OWNER}; {remedy}")
    cluster.start(0, database=url)
    with quorate.blocking.connect(cluster.url) as client:
        oldest = f"SELECT min(seq) FROM {cluster.schema}.journal"
        large = client.value("large")
        wait_until(lambda: [large.set(bytes(1_000_000)) for _ in range(10)] and server.sql(oldest) != "1")
        assert client.status()["database"]["errors"] == 0


@pytest.mark.long("scenarios")
def test_a_server_that_withholds_its_timeline_is_refused_with_the_reason(tmp_path):
    with a_server() as server, a_cluster(server.url, tmp_path) as cluster:
        server.sql("REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn, pg_walfile_name FROM PUBLIC")
        assert "Quorate calls pg_walfile_name()" in refused(cluster.launch(0))
        server.sql("GRANT EXECUTE ON FUNCTION pg_walfile_name TO PUBLIC")
        assert cluster.start(0).last_line().startswith("ready:")


@pytest.mark.long("scenarios")
def test_a_read_only_server_is_refused(cluster, server):
    with a_server(server) as replica:
        serializable = f"{replica.url}?options=-c%20default_transaction_isolation%3Dserializable"
        assert "read-only" in refused(cluster.launch(0, database=serializable))
        assert "read-only" in refused(cluster.launch(0, database=replica.url))
        assert "read-only" in refused(cluster.launch(0, database=f"{replica.url}?target_session_attrs=any"))
    cluster.running.clear()


def test_tables_of_another_program_stay_as_they_are(cluster, server):
    server.sql(f"CREATE SCHEMA {cluster.schema}; CREATE TABLE {cluster.schema}.journal ()")
    assert "has tables of another program" in refused(cluster.launch(0))
    cluster.running.clear()


@pytest.mark.long("scenarios")
def test_a_later_release_is_refused_before_a_takeover(cluster, server):
    cluster.start(0)
    cluster.end(0)
    [body] = steps.encode_message([steps.encode(steps.Identity(bytes(16), LEVEL + 1))])
    journal = f"{cluster.schema}.journal"
    server.sql(
        f"INSERT INTO {journal} (seq, base, timeline, writer, cluster, body) SELECT seq + 1, base, "
        f"timeline, writer, cluster, '\\x{body.hex()}' FROM {journal} ORDER BY seq DESC LIMIT 1"
    )
    newest = server.sql(f"SELECT max(seq) FROM {journal}")
    assert f"the cluster has level {LEVEL + 1}" in refused(cluster.launch(0))
    function = f"{cluster.schema}.journal_format()"
    server.sql(f"CREATE OR REPLACE FUNCTION {function} RETURNS integer LANGUAGE sql AS 'SELECT {FORMAT + 1}'")
    assert f"has format {FORMAT + 1}" in refused(cluster.launch(0))
    cluster.running.clear()
    assert server.sql(f"SELECT max(seq) FROM {journal}") == newest


@pytest.mark.long("scenarios")
def test_a_cache_serves_only_its_own_cluster(cluster, server, tmp_path):
    cache = "--data", str(tmp_path / "cache")
    cluster.start(0, *cache)
    assert "is in use by process" in refused(cluster.launch(1, *cache))
    del cluster.running[1]
    cluster.end(0)
    with a_cluster(server.url, tmp_path) as other:
        assert "has no journal, but this process's cache belongs to" in refused(other.launch(0, *cache))
        assert not server.sql(f"SELECT 1 FROM pg_namespace WHERE nspname = '{other.schema}'")
        other.start(0)
        assert "the schema belongs to cluster" in refused(other.launch(1, *cache))
        del other.running[1]
    raft = NodeProcess(["--name", "n1", *cache, "--listen", cluster.addresses[0]], tmp_path / "log")
    assert "is only the cache" in refused(raft)
    assert cluster.start(0, *cache).last_line().startswith("ready:")


def test_the_directory_of_a_raft_node_is_never_taken_for_a_cache(cluster, tmp_path):
    data = tmp_path / "n1"
    flags = ["--name", "n1", "--data", str(data), "--listen", cluster.addresses[0]]
    raft = NodeProcess(flags, tmp_path / "log")
    raft.wait_until_ready()
    raft.end()
    before = {path: path.stat().st_mtime_ns for path in data.rglob("*")}
    assert "is the data directory of a Raft node" in refused(cluster.launch(0, "--data", str(data)))
    assert "has other files" in refused(cluster.launch(0, "--data", str(tmp_path)))
    cluster.running.clear()
    assert {path: path.stat().st_mtime_ns for path in data.rglob("*")} == before


@pytest.mark.long("scenarios")
def test_a_bad_value_in_the_url_is_refused(cluster, server):
    url = f"{server.url}?connect_timeout=soon"
    assert "connect_timeout: 'soon'" in refused(cluster.launch(0, database=url))
    cluster.running.clear()
