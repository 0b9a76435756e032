"""The schema is a store format: a dump of each format can be migrated or recovered, and read."""

import re
import signal
from contextlib import closing
from importlib import resources

import pytest
import trio

import quorate
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import FORMAT, find_takeover_obstacle, run_blocking
from quorate.shards.storage.database.postgres import PostgresJournal
from tests.compat import everything, types_of_level_3
from tests.fixtures.make_journal import LARGE, OPTIONS
from tests.helpers.databases import a_cluster
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S
from tests.postgres.journals import dump_of, load_dump


def look_at(server, schema):
    with closing(DatabaseConnection(server.url, GUARD_S)) as connection:
        return run_blocking(PostgresJournal(connection, schema).look())


async def read_everything(url):
    with trio.fail_after(GUARD_S):
        async with quorate.connect(url) as client:
            assert await everything.read(client) == everything.WRITTEN
            assert await types_of_level_3.read(client) == types_of_level_3.WRITTEN
            assert [entry[:2] async for entry in client.etcd().range()] == [(b"mode", b"blue")]
            assert await client.map("cleared").size() == 0
            assert await client.value("large").get() == LARGE
            token = await client.value("token").get()
            assert (await client.lock("held lock").holder()).token == token  # Until its session expires.
            async with client.lock("lock") as grant:
                assert grant.token > token


@pytest.mark.cluster
@pytest.mark.long("releases")
@pytest.mark.parametrize("schema", ["quorate", "renamed"])
@pytest.mark.parametrize("number", range(1, FORMAT + 1))
def test_a_dump_of_each_format_is_recovered_with_all_its_contents(server, tmp_path, number, schema):
    load_dump(server, dump_of(number))
    has_turned, has_long_message, writers = server.sql(
        "SELECT min(seq) > 1, bool_or(substr(body, 1, 1) = '\\x01'), "
        "count(DISTINCT writer) FROM quorate.journal"
    ).split("|")
    assert (has_turned, has_long_message, writers) == ("t", "t", "2")
    if schema != "quorate":
        server.sql(f"ALTER SCHEMA quorate RENAME TO {schema}")
    with a_cluster(server.url, tmp_path, *OPTIONS[2:], schema=schema) as cluster:
        if number == FORMAT:
            assert "restored from a dump" in find_takeover_obstacle(look_at(server, schema), is_lossless=True)
        recovered = command("recover", *cluster.place, "--lock-wait=0", "--yes")
        assert recovered.returncode == 0, recovered.stderr
        assert "also raises the cluster from level" in recovered.stderr
        cluster.start(0)
        trio.run(read_everything, cluster.url)


@pytest.mark.cluster
@pytest.mark.long("releases", but_first=True)
@pytest.mark.parametrize("schema", ["renamed", "quorate"])
@pytest.mark.parametrize("number", range(1, FORMAT + 1))
def test_a_journal_of_each_format_is_migrated_at_the_start_with_all_its_contents(
    server, tmp_path, number, schema
):
    load_dump(server, dump_of(number), as_original=True)
    if schema != "quorate":
        server.sql(f"ALTER SCHEMA quorate RENAME TO {schema}")
    with a_cluster(server.url, tmp_path, *OPTIONS[2:], schema=schema) as cluster:
        cluster.start(0)
        cluster.active()
        cluster.start(1)
        cluster.end(0, signal.SIGKILL)
        trio.run(read_everything, cluster.url)


def test_the_dump_of_todays_format_has_todays_functions():
    """A schema keeps the functions that it was created with. So a change of them needs a new ``FORMAT`` and a
    migration once the format is released; before that, run ``tests.fixtures.make_journal``."""
    schema = resources.files("quorate.shards.storage.database").joinpath("schema.sql").read_text()
    bodies, dump = re.findall(r"(?s)\$\$(.*?)\$\$", schema), dump_of(FORMAT)
    assert bodies
    assert [body for body in bodies if body not in dump] == []
