"""Python's column of router/languages/values.json. Go and Java test theirs in their own programs."""

import math
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Any
from uuid import UUID

import pydantic
import pytest

from quorate.primitives.handles.values import codec_of
from tests.languages.language_values import ROWS, STORED


class Color(Enum):
    RED = "RED"


class Level(IntEnum):
    HIGH = 3


class Money(pydantic.BaseModel):
    cents: int

    @pydantic.model_serializer
    def _write(self):
        return self.cents

    @pydantic.model_validator(mode="before")
    @classmethod
    def _read(cls, given):
        return {"cents": given} if isinstance(given, int) else given


@dataclass
class User:
    name: str
    age: int
    tags: list[str]


@dataclass(frozen=True)
class Point:
    x: int
    y: int


@dataclass
class Contact:
    name: str
    phone: str | None


@dataclass
class Line:
    price: Decimal
    color: Color


@dataclass
class Order:
    id: UUID
    due: date
    wait: timedelta
    roles: set[str]
    lines: list[Line]
    buyer: Contact | None


ID = UUID("12345678-1234-5678-1234-567812345678")
MOMENT = datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)
VALUES = {
    "null": None,
    "true": True,
    "false": False,
    "zero": 0,
    "negative": -1000,
    "largest integer": 2**63 - 1,
    "smallest integer": -(2**63),
    "whole float": 1.0,
    "short float": 1.5,
    "long float": 0.1,
    "infinity": math.inf,
    "empty text": "",
    "text": "grüße 😀",
    "short text": "ab",
    "empty bytes": b"",
    "bytes": b"\0\xff",
    "empty list": [],
    "list": [1, "a", None],
    "empty dict": {},
    "record": User("alice", 3, ["a"]),
    "date": MOMENT,
    "date with microseconds": MOMENT.replace(microsecond=123456),
    "date with an offset": MOMENT.replace(tzinfo=timezone(timedelta(hours=2))),
    "uuid": ID,
    "decimal": Decimal("19.95"),
    "long decimal": Decimal("-12345678901234567890.0123456789012345678901"),
    "big integer": 10,
    "day": date(2030, 5, 17),
    "time of day": time(12, 30, 15),
    "date without its zone": MOMENT.replace(tzinfo=None),
    "short duration": timedelta(seconds=1.5),
    "no duration": timedelta(),
    "long duration": timedelta(days=1, seconds=90),
    "negative duration": timedelta(seconds=-90),
    "enum of texts": Color.RED,
    "enum of integers": Level.HIGH,
    "set of texts": {"writer", "admin", "reader", "Zoe", "\uff21", "😀"},
    "set of integers": {100, -3, 17, 2},
    "set of records": {Point(2, 1), Point(1, 30), Point(1, 2)},
    "dict with integer keys": {1: "a", 20: "b"},
    "dict with uuid keys": {ID: 1},
    "optional field": Contact("ann", "110"),
    "empty optional field": Contact("ann", None),
    "own marshaler": Money(cents=1999),
    "nested record": Order(
        ID,
        date(2030, 5, 17),
        timedelta(seconds=30),
        {"b", "a"},
        [Line(Decimal("19.95"), Color.RED)],
        Contact("ann", None),
    ),
}


def codec(name):
    """That of the type in Python's column."""
    return codec_of(eval(ROWS[name]["python"], globals() | {"Any": Any}))


@pytest.mark.parametrize("name", STORED)
def test_python_writes_the_row_and_reads_what_each_language_writes(name):
    row = ROWS[name]
    assert {"go", "java"} <= set(row)
    assert codec(name).encode(VALUES[name]).hex() == row["stored"]
    for form in (row["stored"], *row.get("writes", {}).values()):
        assert codec(name).read(bytes.fromhex(form)) == VALUES[name]
        assert codec(name).make_matcher(bytes.fromhex(row["stored"]))(bytes.fromhex(form))
