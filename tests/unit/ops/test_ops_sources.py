"""Values from files and standard input, and the notices for values that are not stored as typed."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

import pytest

from quorate.ops.cli.exits import UsageError
from quorate.ops.cli.program import Verbatim
from quorate.ops.cli.sources import READ_MAX
from quorate.ops.cli.values import parse_element, parse_value, show, to_json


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
    ("name", "data", "warning"),
    [
        ("a.json", "{\n 'a': 1}", "line 2"),
        ("a.txt", '{"a": 1,}\n', "a.txt is not valid JSON"),
        ("a.txt", "[x", "line 1"),
        ("a.txt", "a: 1", ""),
        ("a.json", '{\n"a": NaN}', "a.json is not valid JSON (NaN is not JSON) and"),
        ("a.json", "-Infinity", "(-Infinity is not JSON)"),
    ],
)
def test_a_file_with_broken_json_causes_a_warning(
    capsys: pytest.CaptureFixture[str], here: Path, name: str, data: str, warning: str
) -> None:
    (here / name).write_text(data)
    assert parse_value(f"@{name}") == data.rstrip("\n")
    err = capsys.readouterr().err
    assert warning in err
    assert (err == "") == (warning == "")


@pytest.mark.parametrize(
    ("text", "warns"),
    [
        ("NaN", True),
        ('{"a": NaN}', True),
        ('// port\n{"a": 1}', True),
        ('/* port */ {"a": 1}', True),
        ('# port\n{"a": 1}', True),
        ('```json\n{"a": 1}\n```', True),
        ("# Title\n[link](a)", False),
        ("```\nls\n```", False),
        ("NaN is text", False),
        ("/**/ " * 10_000, False),
    ],
)
def test_almost_json_causes_the_same_warning_from_a_file_and_from_a_pipe(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], here: Path, text: str, warns: bool
) -> None:
    (here / "a.txt").write_text(text)
    pipe(monkeypatch, text.encode())
    warnings = []
    for typed, name in (("@a.txt", "a.txt"), ("-", "standard input")):
        assert parse_value(typed) == text
        warnings.append(capsys.readouterr().err.replace(name, "it"))
    assert warnings[0] == warnings[1]
    assert ("it is not valid JSON" in warnings[0]) == warns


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


@pytest.mark.parametrize("typed", ["@cert.pem", "@/no/such", "@.", "@a/b"])
def test_a_missing_file_is_an_error_that_suggests_text(typed: str) -> None:
    with pytest.raises(UsageError, match=f"to store the text {typed}, add --text"):
        parse_value(typed)


@pytest.mark.parametrize("typed", ["@alice", "@every 1.5h", "@", "@a\0b", "@" + "x" * 1000])
def test_a_text_without_a_matching_file_stays_text(capsys: pytest.CaptureFixture[str], typed: str) -> None:
    assert parse_value(typed) == typed
    assert parse_element(typed) == typed
    assert capsys.readouterr().err.count("--text") == 2 * (typed != "@")


def test_reading_a_file_by_chance_causes_a_notice(capsys: pytest.CaptureFixture[str], here: Path) -> None:
    (here / "alice").write_text("her file")
    assert parse_value("@alice") == "her file"
    assert "to store the text '@alice', add --text" in capsys.readouterr().err


def test_text_is_literal_with_the_flag_or_after_two_dashes(here: Path) -> None:
    (here / "a.txt").write_text("x")
    for typed in ("-", "@-", "@a.txt", "@no.txt"):
        assert parse_value(typed, as_text=True) == typed
        assert parse_value(Verbatim(typed)) == typed
        assert parse_element(Verbatim(typed)) == typed
        assert type(parse_value(Verbatim(typed))) is str


@pytest.mark.parametrize(
    ("typed", "value", "notice"),
    [
        ("1.10", 1.1, "1.10 is read as the number 1.1; to keep"),
        ("1e3", 1000.0, "the number 1000.0"),
        ("-0", 0, "-0 is read as the number 0"),
        ("12345678901234567.5", 12345678901234568.0, "--text"),
        ('{"v": 1.10}', {"v": 1.1}, "1.10 is read"),
        ("[1.10, 2.0, 2.20]", [1.1, 2.0, 2.2], "and 1 more"),
        ('{"a": 1, "a": 2}', {"a": 2}, "the last one wins"),
    ],
)
def test_a_value_that_prints_differently_causes_a_notice(
    capsys: pytest.CaptureFixture[str], typed: str, value: Any, notice: str
) -> None:
    assert parse_value(typed) == value
    err = capsys.readouterr().err
    assert (err.count("\n"), notice in err) == (1, True)


@pytest.mark.parametrize("typed", ["1.1", "-3", "1000.0", "v1.10", "01", '"1.10"', '{"a":1}', "1e+22"])
def test_a_value_that_prints_as_typed_causes_no_notice(
    capsys: pytest.CaptureFixture[str], typed: str
) -> None:
    to_json(parse_value(typed))
    assert capsys.readouterr().err == ""
