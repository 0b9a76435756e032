"""A command that a message advises acts on the cluster that the message is about."""

import ast
import re

import pytest

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.databases import new_schema
from tests.helpers.devprocess import ROOT
from tests.helpers.devprocess import quorate as command
from tests.postgres.restored_databases import done

WITHOUT_SCHEMA = re.compile(
    r"quorate (recover|serve|snapshot restore) --database\b(?! URL --database-schema)"
)


def advised(text, verb, url):
    """The arguments of the last such command in a message."""
    return re.findall(rf"`quorate ({verb} [^`]*)`", text)[-1].replace("URL", url).split()


def test_no_message_of_a_node_advises_a_command_for_a_database_without_its_schema():
    found = []
    for path in (ROOT / "shards").rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        nodes = list(ast.walk(ast.parse(source))) if "--database" in source else []
        docstrings = {one.value for one in nodes if isinstance(one, ast.Expr)}
        texts = [one.value for one in nodes if isinstance(one, ast.Constant) and one not in docstrings]
        found += [(path.name, text) for text in texts if WITHOUT_SCHEMA.search(str(text))]
    assert not found


@pytest.mark.cluster
@pytest.mark.long("scenarios")
@pytest.mark.parametrize("adviser", ["restore", "member add", "member replace"])
def test_a_printed_serve_command_serves_the_same_data(cluster, server, tmp_path, adviser):
    cluster.start(0)
    done("map", "put", "users", "saved", "1", url=cluster.url)
    if adviser == "restore":
        done("snapshot", "save", str(tmp_path / "backup"), url=cluster.url)
        place = "--database", server.url, "--database-schema", new_schema()
        said = done("snapshot", "restore", "--lock-wait=0", str(tmp_path / "backup"), *place).stderr
    else:
        said = command(*adviser.split(), "p1", url=cluster.url).stderr
    cluster.stop()
    flags = advised(said.replace("HOST:PORT", cluster.addresses[0]), "serve", server.url)[1:]
    cluster.running[0] = NodeProcess(flags, tmp_path / "advised.log")
    cluster.running[0].wait_until_ready()
    done("map", "get", "users", "saved", url=cluster.url)


@pytest.mark.cluster
@pytest.mark.long("scenarios")
def test_the_command_that_a_process_logs_recovers_its_own_schema(cluster, server):
    cluster.start(0)
    with quorate.blocking.connect(cluster.url) as client:
        client.map("users").put("early", 1)
    cluster.stop()
    dump = server.run("pg_dump", *server.as_superuser, "-n", cluster.schema, "app")
    server.sql(f"DROP SCHEMA {cluster.schema} CASCADE;\n{dump}")
    process = cluster.launch(0)
    cluster.wait_for_log(0, "raises the fencing tokens")
    assert "--database-schema NAME" not in process.said()
    done(*advised(process.said(), "recover", server.url), "--lock-wait=0", "--yes")
    with quorate.blocking.connect(cluster.url) as client:
        assert client.map("users").get("early") == 1
