"""A typed row keeps the fields that its class does not know, as after a rollback."""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass

import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

import quorate
import quorate.testing

pytestmark = pytest.mark.slow  # `make test` does not install pydantic.


@dataclass
class Line:
    count: int


@dataclass
class Order:
    paid: bool
    lines: list[Line]
    by_shelf: dict[int, Line]


class LineModel(pydantic.BaseModel):
    count: int


class OrderModel(pydantic.BaseModel):
    paid: bool
    lines: list[LineModel]
    by_shelf: dict[int, LineModel]


class LineStruct(msgspec.Struct):
    count: int


class OrderStruct(msgspec.Struct):
    paid: bool
    lines: list[LineStruct]
    by_shelf: dict[int, LineStruct]


class Raw(quorate.StateMachine, version=1):
    orders = quorate.StateTable()
    archive = quorate.StateTable()


def change(kind, row, edit):
    """Stores ``row``, and lets a class that reads it as ``kind`` edit it. Returns the rows of both tables."""

    class Shop(quorate.StateMachine, version=1):
        orders = quorate.StateTable(type=kind)
        archive = quorate.StateTable(type=kind)

        @quorate.command
        def store(self):
            Raw.orders.__get__(self, Raw)[1] = row

        @quorate.command
        def run(self):
            edit(self)

        @quorate.query
        def stored(self):
            return [*Raw.orders.__get__(self, Raw).values(), *Raw.archive.__get__(self, Raw).values()]

    shop = quorate.testing.machine(Shop)
    shop.call("store")
    shop.call("run")
    return shop.ask("stored")


LINES = [{"count": 1, "colour": "red"}, {"count": 2, "colour": "blue"}]
NEWER = {"paid": False, "coupon": "X", "lines": LINES, "by_shelf": {"7": {"count": 3, "colour": "green"}}}
each_kind = pytest.mark.parametrize("kind", [Order, OrderModel, OrderStruct])


@each_kind
def test_unknown_fields_follow_the_objects_that_a_command_changes(kind):
    def edit(shop):
        order = shop.orders[1]
        order.paid = True
        order.lines[1].count = 5
        order.lines[0] = type(order.lines[0])(count=1)
        order.lines.reverse()

    lines = [{"count": 5, "colour": "blue"}, {"count": 1}]
    assert change(kind, NEWER, edit) == [NEWER | {"paid": True, "lines": lines}]


@each_kind
def test_a_row_that_is_replaced_with_a_copy_keeps_its_unknown_fields(kind):
    def edit(shop):
        for paid in (False, True):
            order = copy(shop.orders[1])
            order.paid = paid
            shop.orders[1] = order

    assert change(kind, NEWER, edit) == [NEWER | {"paid": True}]


@each_kind
def test_a_row_takes_its_unknown_fields_to_another_table(kind):
    def edit(shop):
        shop.archive[2] = shop.orders.pop(1)

    assert change(kind, NEWER, edit) == [NEWER]


@each_kind
def test_a_new_row_inherits_nothing_from_a_removed_one(kind):
    def edit(shop):
        shop.orders.pop(1)
        shop.orders[1] = kind(paid=False, lines=[], by_shelf={})
        shop.orders[1].paid = True

    assert change(kind, NEWER, edit) == [{"paid": True, "lines": [], "by_shelf": {}}]


class Counted(TypedDict):
    count: int


class Packed(msgspec.Struct, array_like=True, tag="packed"):
    count: int


class Renamed(msgspec.Struct, rename="upper", tag="renamed"):
    count: int


class InCents(pydantic.BaseModel):
    count: int

    @pydantic.model_validator(mode="before")
    @classmethod
    def convert(cls, row):
        return {"count": row["euros"] * 100} if "euros" in row else row


@pytest.mark.parametrize(
    ("kind", "before", "after"),
    [
        (Counted, {"count": 1, "colour": "red"}, {"count": 5, "colour": "red"}),
        (Packed, ["packed", 1, "red", "big"], ["packed", 5, "red", "big"]),
        (Renamed, {"type": "renamed", "COUNT": 1, "X": 2}, {"type": "renamed", "COUNT": 5, "X": 2}),
        (InCents, {"euros": 1, "colour": "red"}, {"count": 5, "colour": "red"}),
    ],
)
def test_each_form_keeps_unknown_fields_but_none_that_would_undo_the_change(kind, before, after):
    def edit(shop):
        if kind is Counted:
            shop.orders[1]["count"] = 5
        else:
            shop.orders[1].count = 5

    assert change(kind, before, edit) == [after]
