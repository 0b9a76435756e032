"""Names for clusters: the file, and what it means for a command."""

from __future__ import annotations

import json
import stat
from pathlib import Path

import pytest

from quorate.ops.cli.app import run
from quorate.ops.cli.common import URL_DEFAULT, CommonOptions
from quorate.ops.cli.contexts import contexts_file, read_contexts
from quorate.ops.cli.exits import Failure, UsageError


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A user without contexts and variables."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("QUORATE_URL", raising=False)
    monkeypatch.delenv("QUORATE_CONTEXT", raising=False)
    return tmp_path


def write(content: bytes) -> None:
    contexts_file().parent.mkdir(exist_ok=True)
    contexts_file().write_bytes(content)


def test_contexts_are_added_listed_used_and_removed(capsys: pytest.CaptureFixture[str]) -> None:
    assert CommonOptions().address == URL_DEFAULT
    assert run(["context", "add", "production", "quorate://a:1,b:2/shop", "--tls-ca", "/ca.pem"]) == 0
    assert run(["context", "add", "Test", "quorate://c:3"]) == 0
    assert stat.S_IMODE(contexts_file().stat().st_mode) == 0o600
    assert CommonOptions().address == "quorate://a:1,b:2/shop"
    assert run(["context", "use", "test"]) == 0
    assert CommonOptions().address == "quorate://c:3"
    capsys.readouterr()
    run(["context", "ls", "-w", "json"])
    assert [(one["name"], one["current"]) for one in json.loads(capsys.readouterr().out)] == [
        ("production", False),
        ("Test", True),
    ]
    assert read_contexts().get("production").tls_ca == "/ca.pem"
    assert run(["context", "remove", "TEST"]) == 0
    assert CommonOptions().address == URL_DEFAULT
    assert run(["context", "remove", "test"]) == 3


def test_an_option_beats_a_variable_and_a_variable_beats_the_context_in_use(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in ("one", "two", "three"):
        run(["context", "add", name, f"quorate://{name}:1"])
    assert CommonOptions().address == "quorate://one:1"
    monkeypatch.setenv("QUORATE_CONTEXT", "two")
    assert CommonOptions().address == "quorate://two:1"
    monkeypatch.setenv("QUORATE_URL", "quorate://variable:1")
    assert CommonOptions().address == "quorate://variable:1"
    assert CommonOptions(context="three").address == "quorate://three:1"
    assert CommonOptions(url="quorate://option:1").address == "quorate://option:1"
    with pytest.raises(UsageError, match="cannot be used together"):
        _ = CommonOptions(url="quorate://option:1", context="three").address


EDITED = """Current = " PRODUCTION "\n\n[Contexts.Production]\nURL = "quorate://é:1 "\nTLS_CA = '/ca.pem'\n"""


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_edited_by_hand_works_like_a_clean_one(end: str, encoding: str) -> None:
    write(EDITED.replace("\n", end).encode(encoding))
    assert CommonOptions().address == "quorate://é:1"
    assert run(["context", "add", "more", "quorate://m:1"]) == 0
    assert CommonOptions().address == "quorate://é:1"
    assert read_contexts().get("production").tls_ca == "/ca.pem"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("[contexts.a]\n", "url"),
        ("[contexts.a]\nurl = 3\n", "expected text in quotes"),
        ("[contexts.a]\nurl = 'quorate://a'\nport = 3\n", "unknown key 'port'"),
        ("contexts = 3\n", "expected current"),
        ("[contexts.a\n", "is not TOML"),
    ],
)
def test_a_mistake_in_the_file_is_named_and_nothing_is_lost(text: str, error: str) -> None:
    write(text.encode())
    with pytest.raises(Failure, match=error):
        read_contexts()
    assert run(["context", "add", "b", "quorate://b:1"]) == 1
    assert contexts_file().read_text() == text
    assert CommonOptions(url="quorate://option:1").address == "quorate://option:1"


def test_an_unknown_context_is_an_error_and_never_another_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    run(["context", "add", "one", "quorate://one:1"])
    monkeypatch.setenv("QUORATE_CONTEXT", "tow")
    with pytest.raises(Failure, match="the contexts are one"):
        _ = CommonOptions().address


@pytest.mark.parametrize(
    ("arguments", "code"),
    [(["a b", "quorate://a"], 2), (["a", "http://a"], 2), (["one", "quorate://other:1"], 1)],
)
def test_a_wrong_context_is_not_added(arguments: list[str], code: int) -> None:
    run(["context", "add", "one", "quorate://one:1"])
    before = contexts_file().read_text()
    assert run(["context", "add", *arguments]) == code
    assert contexts_file().read_text() == before


def test_the_files_of_a_context_are_used_unless_an_option_names_others(tmp_path: Path) -> None:
    write(b"current = 'a'\n[contexts.a]\nurl = 'quorate://a'\ntls-ca = 'ca.pem'\n")
    with pytest.raises(ValueError, match=r"quorate/ca\.pem"):
        CommonOptions().credentials()
    with pytest.raises(ValueError, match=r"other\.pem"):
        CommonOptions(tls_ca="other.pem").credentials()


def test_a_link_to_the_file_stays_a_link(folder: Path) -> None:
    real = folder / "dotfiles.toml"
    real.write_text("")
    contexts_file().parent.mkdir()
    contexts_file().symlink_to(real)
    run(["context", "add", "one", "quorate://one:1"])
    assert contexts_file().is_symlink()
    assert "quorate://one:1" in real.read_text()
