"""However a URL is misspelt, nothing that Quorate shows has its password."""

import random
import re
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import closing
from urllib.parse import quote

import pytest

from quorate.ops.cli import app
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import JournalError
from quorate.shards.storage.database.url import BadUrl, format_location, parse_url
from tests.helpers.chance import SEED
from tests.helpers.databases import a_cluster
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S

HALVES = "Zebra7", "Lantern9"
FORMS = (
    "postgresql://app:{password}@127.0.0.1:{port}/app",
    "postgresql://app:{password}@127.0.0.1:{port}/app?sslmode=prefer",
    "jdbc:postgresql://127.0.0.1:{port}/app?user=app&password={password}",
    "postgresql://app@127.0.0.1:{port}/app?sslmode=prefer&password={password}&connect_timeout=5",
    "postgresql://127.0.0.1:{port}?user=app&password={password}",
    "host=127.0.0.1 port={port} user=app dbname=app password={password}",
)
MARKS = ":@/?&=;, #%"


def misspelt(port, count):
    """URLs in which separators are replaced, doubled or escaped, and passwords that lack their escapes."""
    chance = random.Random(SEED)
    for _ in range(count):
        url = chance.choice(FORMS)
        places = [found.start() for found in re.finditer(r"[:@/?&= ]", url)]
        for at in sorted(chance.sample(places, chance.randint(0, 2)), reverse=True):
            url = url[:at] + chance.choice([*MARKS, url[at] * 2, quote(url[at], safe="")]) + url[at + 1 :]
        url = url.format(password=chance.choice(["", "", *MARKS]).join(HALVES), port=port)
        # Here a correct URL names a host that is spelt like the password.
        if not re.match(r"postgresql://[^@/]*(@|,)(Zebra7,?)?(Lantern9)?,1|[^@]*app,Zebra7,", url):
            yield url


def shows_password(text):
    return any(half.lower() in text.lower() for half in HALVES)


def is_at(url, port):
    """Whether a URL names only the test's own server. Tests dial no other."""
    parameters = parse_url(url)
    return (parameters.get("host"), parameters.get("port")) == ("127.0.0.1", str(port))


def test_neither_a_refusal_nor_the_name_of_the_place_has_the_password():
    for url in misspelt(5432, 5000):
        try:
            with closing(DatabaseConnection(url, GUARD_S)) as connection:
                shown = connection.place
        except BadUrl as error:
            shown = str(error)
        assert not shows_password(shown), url


def test_each_host_is_named_with_its_own_port():
    assert format_location(parse_url("postgresql://app@a:1,b:2/app")) == "a:1,b:2/app"


def test_no_error_of_a_server_shows_the_password(server):
    failed = 0
    for url in set(misspelt(server.port, 300)):
        try:
            if is_at(url, server.port):
                with closing(DatabaseConnection(url, GUARD_S)) as connection:
                    connection.run(b"SELECT")
        except (BadUrl, JournalError) as error:
            failed += isinstance(error, JournalError)
            assert not shows_password(str(error)), url
    assert failed > 10


@pytest.mark.parametrize("words", ["serve", "serve --databse", "snapshot verify", "status --url"])
def test_a_url_in_the_place_of_another_argument_is_not_shown(words, capsys):
    for url in misspelt(1, 40):
        if re.match(r"(jdbc:)?postgresql://", url):
            assert app.run([*words.split(), url]) != 0
            assert not shows_password(capsys.readouterr().err), url


@pytest.mark.parametrize(
    "argument",
    ["host=db password='Zebra7 Lantern9'", "password = Zebra7", "sslpassword=Zebra7", "PGPASSWORD=Zebra7"],
)
def test_a_list_of_parameters_in_the_place_of_another_argument_is_not_shown(argument, capsys):
    assert app.run(["serve", argument]) != 0
    assert not shows_password(capsys.readouterr().err)


def page(address, path):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://{address}{path}") as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()


@pytest.mark.cluster
@pytest.mark.long("scenarios")
@pytest.mark.parametrize("rest", ["app@{}/app;Zebra7Lantern9", "app;Zebra7Lantern9@{}/app"])
def test_a_process_that_waits_shows_the_password_at_no_port_and_in_no_command(rest, tmp_path):
    port = free_port(3)
    database, health, admin = (f"127.0.0.1:{port + offset}" for offset in range(3))
    url = f"postgresql://{rest.format(database)}"
    with a_cluster(url, tmp_path) as cluster:
        process = cluster.launch(0, "--health", health, "--admin", admin)
        cluster.wait_for_log(0, "refused")
        shown = [page(health, "/readyz"), page(admin, "/readyz"), page(admin, "/"), page(admin, "/metrics")]
        assert "refused" in shown[0]
        shown.append(process.said())
    for words in ("check perf", "recover --yes"):
        command = [sys.executable, "-P", "-m", "quorate", *words.split(), "--database", url]
        done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
        shown.append(done.stderr)
    assert [text for text in shown if not text or shows_password(text)] == []
