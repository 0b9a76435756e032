"""Values from files and standard input."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

import pytest

from quorate.ops.cli.exits import UsageError
from quorate.ops.cli.program import Verbatim
from quorate.ops.cli.sources import READ_MAX
from quorate.ops.cli.values import parse_element, parse_value, show


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty working directory."""
    monkeypatch.chdir(tmp_path)
    return tmp_path


def pipe(monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))


@pytest.mark.parametrize(
    ("data", "value"),
    [
        (b'{"b": 1, "a": [2]}\n', {"b": 1, "a": [2]}),
        (b"caf\xc3\xa9\n", "café"),
        (b"a\nb\n\n", "a\nb\n"),
        (b"a\r\nb\r\n", "a\r\nb"),
        (b"\xef\xbb\xbf[1]\r\n", [1]),
        ("é\n".encode("utf-16"), "é"),
        (b"\xfe\xff\x007", 7),
        (b"\n", ""),
        (b"x" * 300_000, "x" * 300_000),
    ],
)
def test_a_value_comes_from_a_file_or_a_pipe_as_people_save_it(
    monkeypatch: pytest.MonkeyPatch, here: Path, data: bytes, value: Any
) -> None:
    (here / "saved.txt").write_bytes(data)
    assert parse_value("@saved.txt") == value
    for typed in ("-", "@-"):
        pipe(monkeypatch, data)
        assert parse_value(typed) == value


@pytest.mark.parametrize("value", ["", "a\n", "a b", "\n\n", {"a": [1.5, None]}, "ä\t"])
def test_the_output_of_get_can_be_stored_again(monkeypatch: pytest.MonkeyPatch, value: Any) -> None:
    pipe(monkeypatch, f"{show(value)}\n".encode())
    assert parse_value("-") == value


@pytest.mark.parametrize(
    ("data", "reason"),
    [("{\n 'a': 1}", "line 2, column 2"), ("a: 1", "line 1"), ('{\n"a": NaN}', r"\(NaN is not JSON\)")],
)
def test_a_json_file_must_hold_json(here: Path, data: str, reason: str) -> None:
    (here / "a.json").write_text(data)
    with pytest.raises(UsageError, match=f"a.json is not valid JSON .*{reason}.*--value-as text"):
        parse_value("@a.json")
    assert parse_value("@a.json", value_as="text") == data


def test_a_file_is_text_or_bytes_when_asked_for(here: Path) -> None:
    (here / "a.txt").write_bytes(b"1.10\n")
    assert parse_value("@a.txt", value_as="text") == "1.10"
    assert parse_value("@a.txt", value_as="bytes") == b"1.10\n"
    assert parse_value("ä", value_as="bytes") == "ä".encode()


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"", "a.txt is empty; to store empty text, type ''"),
        (b"caf\xe9", "byte 3 is not UTF-8"),
        (b"\x89PNG", "--value-as bytes"),
        (b"a\0b\0", "zero bytes"),
        (b"x" * (READ_MAX + 1), "1,048,576"),
        ("é".encode("utf-16")[:3], "not UTF-16"),
    ],
)
def test_an_unusable_file_is_rejected_with_the_reason(here: Path, data: bytes, words: str) -> None:
    (here / "a.txt").write_bytes(data)
    with pytest.raises(UsageError, match=words):
        parse_value("@a.txt")


def test_an_empty_pipe_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    pipe(monkeypatch, b"")
    with pytest.raises(UsageError, match="standard input is empty"):
        parse_value("-")


@pytest.mark.parametrize("typed", ["@cert.pem", "@/no/such", "@.", "@a/b", "@alice", "@every 1.5h"])
def test_a_missing_file_is_an_error_that_suggests_text(typed: str) -> None:
    with pytest.raises(UsageError, match=f"to store the text {typed}, add --text"):
        parse_value(typed)
    with pytest.raises(UsageError, match="add --text"):
        parse_element(typed)


def test_a_file_needs_no_extension(here: Path) -> None:
    (here / "Makefile").write_text("all:")
    assert (parse_value("@Makefile"), parse_value("@")) == ("all:", "@")


def test_text_is_literal_with_the_flag_or_after_two_dashes(here: Path) -> None:
    (here / "a.txt").write_text("x")
    for typed in ("-", "@-", "@a.txt", "@no.txt"):
        assert parse_value(typed, as_text=True) == typed
        assert parse_value(Verbatim(typed)) == typed
        assert parse_element(Verbatim(typed)) == typed
        assert type(parse_value(Verbatim(typed))) is str
