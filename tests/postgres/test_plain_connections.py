"""A URL that names another host must say how the connection is protected. No test here connects to one."""

import pytest

from quorate.ops.cli import app
from quorate.ops.cli.exits import Failure
from quorate.ops.nodes.database import check_url
from tests.helpers.devprocess import free_port

REMOTE = "postgresql://app:s3cret@db.invalid/app"
UNUSUAL_LOOPBACK = "127.1"
"""The check takes this for the name of another host, but the resolver makes it 127.0.0.1."""
REFUSAL = "names no sslmode"


@pytest.fixture(autouse=True)
def no_variables(monkeypatch):
    for name in ("HOST", "HOSTADDR", "SERVICE", "SSLMODE", "SSLROOTCERT", "GSSENCMODE"):
        monkeypatch.delenv(f"PG{name}", raising=False)


def is_refused(url):
    try:
        check_url(url)
    except Failure as error:
        assert REFUSAL in str(error)
        return True
    return False


@pytest.mark.parametrize(
    ("url", "variables", "refused"),
    [
        (REMOTE, {}, True),
        (f"{REMOTE}?sslmode=", {}, True),
        (f"{REMOTE}?sslrootcert=ca.crt", {}, True),
        ("postgresql://127.0.0.1,192.0.2.1/app", {}, True),
        ("host=localhost hostaddr=192.0.2.1", {}, True),
        ("postgresql:///app", {"PGHOST": "db.invalid"}, True),
        (f"{REMOTE}?sslmode=verify-full", {}, False),
        (f"{REMOTE}?sslmode=prefer", {}, False),
        (f"{REMOTE}?sslrootcert=system", {}, False),
        (f"{REMOTE}?gssencmode=require", {}, False),
        (REMOTE, {"PGSSLMODE": "require"}, False),
        ("postgresql://localhost,127.0.0.2,[::1]/app", {}, False),
        ("host=db.invalid hostaddr=127.0.0.1", {}, False),
        ("postgresql:///app", {}, False),
        ("postgresql:///app?host=/run/postgresql", {}, False),
    ],
)
def test_only_a_url_of_another_host_needs_an_sslmode(url, variables, refused, monkeypatch):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert is_refused(url) == refused


@pytest.mark.parametrize(("line", "refused"), [("", True), ("sslmode=require", False)])
def test_a_service_file_counts_like_the_url(line, refused, tmp_path, monkeypatch):
    (tmp_path / "services").write_text(f"[app]\nhost={UNUSUAL_LOOPBACK}\nport={free_port(1)}\n{line}\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    assert is_refused("service=app") == refused


@pytest.mark.parametrize(
    "words", ["serve --listen ADDRESS", "recover --yes", "snapshot restore FILE", "check perf"]
)
def test_each_command_refuses_a_url_without_an_sslmode(words, tmp_path, capsys):
    (tmp_path / "backup").touch()
    port = free_port(2)
    words = words.replace("FILE", str(tmp_path / "backup")).replace("ADDRESS", f"127.0.0.1:{port}")
    url = REMOTE.replace("db.invalid", f"{UNUSUAL_LOOPBACK}:{port + 1}")
    assert app.run([*words.split(), "--database", url]) == 2
    said = capsys.readouterr().err
    assert REFUSAL in said
    assert "s3cret" not in said


def test_allow_plaintext_covers_the_database():
    assert check_url(REMOTE, allows_plaintext=True) == REMOTE
