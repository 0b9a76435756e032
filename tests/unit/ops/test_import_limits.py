"""An import refuses a line that is past a limit before it spends memory on it."""

from __future__ import annotations

import json
import tracemalloc
from base64 import b64encode
from io import BytesIO

import pytest

from quorate.ops.cli.exits import Failure
from quorate.ops.transfer import checking
from quorate.ops.transfer.checking import CheckedFile
from quorate.ops.transfer.lines import Fields, value_field
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.limits import VALUE_BYTES_MAX

UNREADABLE = {
    "empty": b"",
    "truncated list": encode_value([1, "text"])[:-5],
    "truncated text": encode_value("text")[:-1],
    "bytes behind it": b"\1\1",
    "deep": b"\x81" * 500_000 + b"\0",
    "deep and indefinite": b"\x9f" * 250_000 + b"\xff" * 250_000,
    "no CBOR": b"\xff",
}


def export_of(entry: str) -> BytesIO:
    header = '{"format": "quorate-export", "version": 1}\n{"primitive": "m", "type": "map"}'
    return BytesIO(f'{header}\n{{"key": 1, {entry}}}\n{{"end": true}}\n'.encode())


def check(export: BytesIO) -> None:
    CheckedFile(BytesIO()).read(export, "file")


@pytest.mark.slow
@pytest.mark.parametrize("item", ["[]", "{}", "0.5", '"ab"', '{"key":1}'])
def test_a_line_of_too_many_items_is_refused_unparsed(item: str) -> None:
    export = export_of(f'"value": [{f"{item}," * 3 * VALUE_BYTES_MAX}0]')
    tracemalloc.start()
    try:
        with pytest.raises(Failure, match=r"line 3: a value .* is too large"):
            check(export)
        assert tracemalloc.get_traced_memory()[1] < 6 * len(export.getvalue())
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("field", ["value_cbor", "value_unreadable", 'value": 1, "exact'])
def test_an_encoded_value_that_is_too_large_is_refused_undecoded(field: str) -> None:
    encoded = b64encode(b"\x9f" + b"\x80" * VALUE_BYTES_MAX + b"\xff").decode()
    with pytest.raises(Failure, match=f"has {VALUE_BYTES_MAX + 2} bytes"):
        check(export_of(f'"{field}": "{encoded}"'))


@pytest.mark.slow
def test_the_value_with_the_most_items_is_accepted() -> None:
    check(export_of(f'"value": {json.dumps([[]] * (VALUE_BYTES_MAX - 5))}'))


def test_the_members_of_an_entry_have_no_such_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checking, "_SEPARATORS_MAX", 10)
    members = [{"key": -1}, {"key_integer": "5"}, {"key_base64": "AA=="}, {"key": '"}],[{' * 20}]
    check(export_of(f'"value": 9, "members": {json.dumps(members)}'))


@pytest.mark.parametrize("name", UNREADABLE)
def test_unreadable_bytes_are_refused_as_cbor_but_return_from_an_export(name: str) -> None:
    stored = UNREADABLE[name]
    with pytest.raises(Failure, match=r'line 3: "value_cbor" is not a valid value'):
        check(export_of(f'"value_cbor": "{b64encode(stored).decode()}"'))
    assert Fields(value_field(stored)).value() == stored


def test_a_task_keeps_its_line_in_the_spool() -> None:
    """The import sends the tasks of one line in order, and all others concurrently."""
    lines = [
        {"format": "quorate-export", "version": 1},
        {"primitive": "jobs", "type": "work_queue"},
        {"id": 1, "value": 1, "sequence": "orders"},
        {"id": 2, "value": 2},
        {"end": True},
    ]
    checked = CheckedFile(BytesIO())
    checked.read(BytesIO("\n".join(map(json.dumps, lines)).encode()), "file")
    (batch,) = checked.batches(checked.plans["jobs"])
    assert [entry.line for entry in batch] == [b"orders", b""]


@pytest.mark.parametrize("repeated", [1, 1024, 2**40])
def test_a_task_whose_id_repeats_is_refused_with_its_line(repeated: int) -> None:
    header = [{"format": "quorate-export", "version": 1}, {"primitive": "jobs", "type": "work_queue"}]
    tasks = [{"id": id, "value": 0} for id in (1, 1024, 1025, 2**40, repeated)]
    with pytest.raises(Failure, match=f"line 7: an earlier task has the id {repeated}:"):
        check(BytesIO("\n".join(map(json.dumps, [*header, *tasks, {"end": True}])).encode()))
