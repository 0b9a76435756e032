"""Where a client finds its token, and where it sends it."""

from __future__ import annotations

import os
import traceback
from pathlib import Path

import pytest

import quorate
import quorate.blocking
from quorate.ops.cli.app import run
from quorate.primitives.errors import PermissionDenied
from quorate.router.tokens import PLAINTEXT, TOKEN, TOKEN_FILE, find_token, is_loopback, split_token
from tests.helpers.devprocess import free_port
from tests.helpers.malformed_tokens import MALFORMED, SECRET, WELL_FORMED

ONE, OTHER = "quorate_abcd_2345", "quorate_efgh_6789"
FAR, HERE = "192.0.2.1:7400", "127.0.0.1:7400"


@pytest.fixture(autouse=True)
def without_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (TOKEN, TOKEN_FILE, PLAINTEXT):
        monkeypatch.delenv(name, raising=False)


def test_a_token_has_an_id_and_a_secret() -> None:
    assert split_token(ONE) == ("abcd", "2345")
    assert split_token("hunter2") == split_token("quorate_abcd") == split_token("") == ("", "")


def test_a_token_does_not_leave_the_machine_in_plaintext(monkeypatch: pytest.MonkeyPatch) -> None:
    plain = find_token(ONE, has_tls=False)
    assert plain is not None and plain.token_for(HERE) == plain.token_for("localhost:1") == ONE
    with pytest.raises(PermissionDenied, match=r"192\.0\.2\.1:7400 in plaintext"):
        plain.token_for(FAR)
    with pytest.raises(ValueError, match="in plaintext: connect with TLS"):
        quorate.connect(f"quorate://{FAR}", token=ONE)
    secured = find_token(ONE, has_tls=True)
    assert secured is not None and secured.token_for(FAR) == ONE
    quorate.connect(f"quorate://{FAR}", token=ONE, plaintext_token=True)
    monkeypatch.setenv(PLAINTEXT, "1")
    quorate.connect(f"quorate://{FAR}", token=ONE)


def test_only_addresses_of_this_machine_are_loopback() -> None:
    assert is_loopback("[::1]:7400") and is_loopback("127.1:7400")
    assert not any(map(is_loopback, ("0.0.0.0:7400", "localhost.example:7400", "nonsense")))


def test_a_file_is_read_again_for_each_connection(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text(f"{ONE}\n")
    source = find_token(file, has_tls=False)
    assert source is not None and source.token_for(HERE) == ONE
    file.write_text(OTHER)
    assert source.token_for(HERE) == OTHER
    file.unlink()
    with pytest.raises(PermissionDenied, match="cannot read the token file"):
        source.token_for(HERE)


def test_a_token_from_a_pipe_serves_all_connections() -> None:
    """As in ``--token-file <(command)``."""
    reader, writer = os.pipe()
    try:
        os.write(writer, ONE.encode())
        os.close(writer)
        source = find_token(Path(f"/dev/fd/{reader}"), has_tls=False)
        assert source is not None and source.token_for(HERE) == source.token_for(HERE) == ONE
    finally:
        os.close(reader)


def test_a_pipe_in_the_place_of_a_token_file_is_refused_at_once(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text(ONE)
    source = find_token(file, has_tls=False)
    assert source is not None
    file.unlink()
    os.mkfifo(file)
    with pytest.raises(PermissionDenied, match="token: it is a pipe; put a regular file there"):
        source.token_for(HERE)


def test_an_argument_wins_over_variables(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    assert find_token(None, has_tls=False) is None
    (tmp_path / "token").write_text(OTHER)
    monkeypatch.setenv(TOKEN_FILE, str(tmp_path / "token"))
    found = [find_token(None, has_tls=False)]
    monkeypatch.setenv(TOKEN, ONE)
    found += [find_token(None, has_tls=False), find_token(OTHER, has_tls=False)]
    assert [source and source.token_for(HERE) for source in found] == [OTHER, ONE, OTHER]


@pytest.mark.parametrize("case", [*MALFORMED, "in place of its file"])
def test_each_client_refuses_a_malformed_token_and_does_not_show_it(
    case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    url, file = f"quorate://127.0.0.1:{free_port(1)}", tmp_path / WELL_FORMED
    tokens: list[str | Path] = [file]
    if case in MALFORMED:
        file = tmp_path / "token"
        file.write_text(MALFORMED[case], "utf-8")
        tokens = [file, MALFORMED[case]]
    for connect in (quorate.connect, quorate.blocking.connect):
        for token in tokens:
            with pytest.raises(ValueError, match=r"is no token|cannot read the token file") as refused:
                connect(url, token=token)
            assert SECRET not in "".join(traceback.format_exception(refused.value))
    assert run(["status", "--url", url, "--token-file", str(file)]) == 2
    monkeypatch.setenv(*((TOKEN, MALFORMED[case]) if case in MALFORMED else (TOKEN_FILE, str(file))))
    assert run(["status", "--url", url]) == 2
    assert SECRET not in "".join(capsys.readouterr())


@pytest.mark.parametrize("case", MALFORMED)
def test_a_file_that_becomes_malformed_opens_no_connection(case: str, tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text(WELL_FORMED)
    source = find_token(file, has_tls=False)
    assert source is not None
    file.write_text(MALFORMED[case], "utf-8")
    with pytest.raises(PermissionDenied, match="is no token") as refused:
        source.token_for(HERE)
    assert SECRET not in "".join(traceback.format_exception(refused.value))
