"""The four formats of standard output."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from io import BytesIO, TextIOWrapper
from typing import Any

import pytest

from quorate.ops.cli.app import escape_unencodable
from quorate.ops.cli.output import (
    PAGE_ROWS,
    Format,
    Rows,
    write_answer,
    write_record,
    write_result,
    write_rows,
    write_stream,
)
from quorate.ops.cli.tables import TextTable
from quorate.ops.cli.values import show
from quorate.primitives.wire.unreadable import Unreadable

ROWS = [{"key": "a", "value": [1]}, {"key": "b\x1b[31m", "value": "x" * 200}]
FORMATS: list[Format] = ["table", "json", "jsonl", "simple"]


async def stream(rows: list[dict[str, Any]]) -> AsyncIterator[dict[str, Any]]:
    for row in rows:
        yield row


@pytest.mark.parametrize("rows", [ROWS, ROWS[:1], []])
async def test_a_stream_of_rows_is_json_whatever_its_length(
    capsys: pytest.CaptureFixture[str], rows: list[dict[str, Any]]
) -> None:
    assert await write_stream("json", ("key", "value"), stream(rows))
    assert json.loads(capsys.readouterr().out) == rows


async def test_jsonl_is_one_object_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    await write_stream("jsonl", ("key", "value"), stream(ROWS))
    assert [json.loads(line) for line in capsys.readouterr().out.splitlines()] == ROWS


async def test_simple_is_columns_between_tabs(capsys: pytest.CaptureFixture[str]) -> None:
    await write_stream("simple", ("key", "value"), stream(ROWS[:1]))
    assert capsys.readouterr().out == "a\t[1]\n"


@pytest.mark.parametrize("encoding", ["ascii", "latin-1"])
def test_characters_missing_in_the_locale_are_escaped(monkeypatch: pytest.MonkeyPatch, encoding: str) -> None:
    written = BytesIO()
    monkeypatch.setattr("sys.stdout", TextIOWrapper(written, encoding=encoding, write_through=True))
    escape_unencodable()
    write_rows("jsonl", ("key",), [{"key": "é あ 🙂"}])
    assert json.loads(written.getvalue().decode(encoding)) == {"key": "é あ 🙂"}


AWKWARD = ["a\tb", "a\nb", "a\r", '"', '"a"', 'a"b', "back\\slash", "a\u2028b", "\x85", "", "plain", "ä あ"]


def test_every_text_can_be_read_back_from_simple(capsys: pytest.CaptureFixture[str]) -> None:
    write_rows("simple", ("key", "value"), [{"key": text, "value": text} for text in AWKWARD])
    lines = capsys.readouterr().out.splitlines()
    columns = [line.split("\t") for line in lines]
    assert [[json.loads(one) if one[:1] == '"' else one for one in row] for row in columns] == [
        [text, text] for text in AWKWARD
    ]
    assert lines[6:7] == ["back\\slash\tback\\slash"]  # As ever: only what would break a column is quoted.


def test_jsonl_has_no_line_separators_inside_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    write_rows("jsonl", ("key",), [{"key": text} for text in AWKWARD])
    assert [json.loads(line)["key"] for line in capsys.readouterr().out.splitlines()] == AWKWARD


async def test_a_long_table_is_written_while_its_rows_come(capsys: pytest.CaptureFixture[str]) -> None:
    seen: list[str] = []

    async def rows() -> AsyncIterator[dict[str, Any]]:
        for number in range(2 * PAGE_ROWS + 1):
            yield {"key": f"k{number}", "value": "wide" * (number // PAGE_ROWS)}
        seen.append(capsys.readouterr().out)
        yield {"key": "last", "value": ""}

    await write_stream("table", ("key", "value"), rows())
    first, rest = seen[0].splitlines(), capsys.readouterr().out.splitlines()
    assert (len(first), len(rest)) == (2 + 2 * PAGE_ROWS, 2)
    assert first[2 + PAGE_ROWS] == f"k{PAGE_ROWS}   wide"
    assert rest == ["k2000   widewide", "last"]


def test_a_cell_that_is_too_wide_for_the_terminal_is_folded() -> None:
    lines: list[str] = []
    table = TextTable(("key", "value"), lines.append, room=20)
    table.add([("a", "x" * 30), ("b", "あ" * 8)])
    assert lines == [
        "key   value\n",
        "─" * 20 + "\n",
        "a     " + "x" * 14 + "\n",
        "      " + "x" * 14 + "\n",
        "      xx\n",
        "b     " + "あ" * 7 + "\n",
        "      あ\n",
    ]


async def test_undecodable_rows_are_reported_and_the_others_printed(
    capsys: pytest.CaptureFixture[str],
) -> None:
    lost = Unreadable("the value", b"\xff", "it is no CBOR")
    rows = [{"key": "a", "value": 1}, {"key": "b", "value": lost}, {"key": "c", "value": 3}]
    for format in FORMATS:
        assert await write_result(format, Rows(("key", "value"), stream(rows))) == 1
        out, err = capsys.readouterr()
        assert err == "quorate: b: the value cannot be read: it is no CBOR\n"
        assert "a" in out
        assert "c" in out
    with pytest.raises(Unreadable):
        show(lost)


def test_a_table_without_a_terminal_is_not_folded(capsys: pytest.CaptureFixture[str]) -> None:
    write_rows("table", ("key", "value"), ROWS)
    out = capsys.readouterr().out
    assert "x" * 200 in out
    assert "\x1b" not in out
    assert "\\x1b[31m" in out


def test_an_empty_table_still_has_its_header(capsys: pytest.CaptureFixture[str]) -> None:
    write_rows("table", ("key", "value"), [])
    assert "key" in capsys.readouterr().out


@pytest.mark.parametrize("format", FORMATS)
def test_an_answer_is_its_plain_line_or_all_of_it(capsys: pytest.CaptureFixture[str], format: Format) -> None:
    write_answer(format, {"value": 3}, "3")
    out = capsys.readouterr().out
    assert out == "3\n" if format in ("table", "simple") else json.loads(out) == {"value": 3}


def test_an_answer_without_a_plain_line_prints_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    write_answer("table", {"done": True})
    assert capsys.readouterr().out == ""


def test_a_record_prints_its_fields(capsys: pytest.CaptureFixture[str]) -> None:
    write_record("simple", {"name": "nightly", "token": 7})
    assert capsys.readouterr().out == "name\tnightly\ntoken\t7\n"
    write_record("table", {"name": "nightly", "token": 7})
    assert capsys.readouterr().out.split() == ["name", "nightly", "token", "7"]
