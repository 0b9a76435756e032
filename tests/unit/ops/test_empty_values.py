"""An empty value, as of a shell variable that is not set, never stands for everything."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.ops.cli.app import build, run
from quorate.ops.cli.exits import Failure
from quorate.ops.cli.program import App, Command
from quorate.ops.nodes.config import build_settings
from quorate.ops.nodes.options import Options
from quorate.primitives.handles.ranges import Bounds
from quorate.router.addresses import parse_url
from quorate.router.tls.certificates import CertificateError, Tls, with_environment

NARROWING = (
    "--prefix",
    "--type",
    "--name",
    "--url",
    "--context",
    "--token-file",
    "--tls-ca",
    "--tls-cert",
    "--tls-key",
)
"""Options that narrow what a command is about, or tell who connects to whom."""
OTHERS = {"serve", "context add", "snapshot restore"}
"""Commands that check them together with their other settings."""
REMOVALS = "remove-range"
"""It names the command that removes everything."""


@pytest.fixture(autouse=True)
def _nothing_in_reach(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A command that is not refused finds neither a cluster of this computer nor its files."""
    monkeypatch.chdir(tmp_path)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # It does not listen.
        monkeypatch.setenv("QUORATE_URL", f"quorate://127.0.0.1:{closed.getsockname()[1]}")
        yield


def commands(app: App, path: str = "") -> Iterator[Command]:
    for name in app:
        found = app.open(name)
        if isinstance(found, App):
            yield from commands(found, f"{path}{name} ")
        else:
            yield Command(found, f"{path}{name}")


def test_no_command_takes_an_empty_option_for_everything(capsys: pytest.CaptureFixture[str]) -> None:
    checked = 0
    for command in commands(build()):
        for option in NARROWING:
            is_removal = option == "--prefix" and command.path.endswith(REMOVALS)
            has_value = option in command.options and not command.options[option].flag
            if has_value and command.path not in OTHERS and not is_removal:
                needed = [(*argument.choices, "1")[0] for argument in command.arguments if argument.required]
                needed += [
                    f"{name}=1" for name, one in command.options.items() if one.required and name != option
                ]
                assert run([*command.path.split(), *needed, option, ""]) == 2, (command.path, option)
                error = capsys.readouterr().err
                assert f"invalid value for {option}: an empty" in error and "leave" in error
                checked += 1
    assert checked > 100


def test_a_listing_takes_no_empty_prefix(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["primitive", "ls", ""]) == 2
    assert "an empty value would mean everything; leave it out for that" in capsys.readouterr().err


@pytest.mark.parametrize(
    "words",
    [
        ("save", ""),
        ("verify", ""),
        ("restore", "", "data", "--name", "n1"),
        ("restore", "backups", "", "--name", "n1"),
    ],
)
def test_a_backup_without_a_name_is_not_in_the_current_directory(
    capsys: pytest.CaptureFixture[str], words: tuple[str, ...]
) -> None:
    assert run(["snapshot", *words]) == 2
    assert "an empty name is no file or directory; name one, as . for the current" in capsys.readouterr().err


def test_a_backup_for_a_missing_directory_is_not_saved_as_a_file(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["snapshot", "save", "missing/"]) == 2
    assert "there is no directory missing/; create it" in capsys.readouterr().err


@pytest.mark.parametrize(("start", "prefix"), [("", None), (b"", None), (None, ""), (None, b"")])
def test_a_program_cannot_remove_everything_by_an_empty_value(
    start: str | bytes | None, prefix: str | bytes | None
) -> None:
    with pytest.raises(ValueError, match=r"is empty, which means all texts; clear\(\) removes everything"):
        Bounds.for_removal(start, None, prefix)


def test_a_client_does_not_trust_every_authority_because_of_an_empty_name() -> None:
    with pytest.raises(CertificateError, match="the name of the CA's file is empty"):
        with_environment(Tls(ca=""))
    with pytest.raises(ValueError, match="the URL's option 'ca' is empty"):
        parse_url("quorates://10.0.0.1?ca=")


@pytest.mark.parametrize("empty", [("tls_ca",), ("tls_ca", "tls_cert", "tls_key")])
def test_a_node_does_not_leave_out_tls_because_of_empty_names(empty: tuple[str, ...]) -> None:
    options = Options(name="n1", data="data", listen="127.0.0.1:7400", **dict.fromkeys(empty, ""))
    with pytest.raises(Failure, match=r"--tls-ca.* without a file: name it, or leave all three out"):
        build_settings(options)
