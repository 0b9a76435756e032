"""A typed row keeps the fields that its class does not know, as after a rollback."""

from __future__ import annotations

from copy import copy, deepcopy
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
def test_unknown_fields_stay_with_their_records(kind):
    def edit(shop):
        order = shop.orders[1]
        order.paid = True
        order.by_shelf[7].count = order.lines[1].count = 5
        order.lines.reverse()

    changed = {
        "paid": True,
        "lines": [{"count": 5, "colour": "blue"}, LINES[0]],
        "by_shelf": {"7": {"count": 5, "colour": "green"}},
    }
    assert change(kind, NEWER, edit) == [NEWER | changed]


@each_kind
def test_an_object_keeps_its_unknown_fields_wherever_it_moves(kind):
    def edit(shop):
        order = shop.orders[1]
        order.by_shelf[7], order.lines[0] = order.lines[0], order.by_shelf[7]
        shop.archive[1] = kind(paid=True, lines=[order.lines.pop()], by_shelf={})

    assert change(kind, NEWER, edit) == [
        NEWER | {"lines": [NEWER["by_shelf"]["7"]], "by_shelf": {"7": LINES[0]}},
        {"paid": True, "lines": LINES[1:], "by_shelf": {}},
    ]


def replace_an_item(shop):
    shop.orders[1].lines[1] = type(shop.orders[1].lines[1])(count=5)


def archive_a_copy(shop):
    shop.archive[1] = deepcopy(shop.orders.pop(1))


def shelve_a_copy(shop):
    shop.orders[1].by_shelf[8] = copy(shop.orders[1].by_shelf.pop(7))


@each_kind
@pytest.mark.parametrize("edit", [replace_an_item, archive_a_copy, shelve_a_copy])
def test_a_command_fails_if_a_copy_could_lose_unknown_fields(kind, edit):
    with pytest.raises(quorate.QuorateError, match="delete their row, and assign a deep copy"):
        change(kind, NEWER, edit)


@each_kind
def test_a_deep_copy_in_the_place_of_its_deleted_row_drops_unknown_fields(kind):
    def edit(shop):
        shop.orders[1] = deepcopy(shop.orders.pop(1))

    lines, by_shelf = [{"count": 1}, {"count": 2}], {"7": {"count": 3}}
    assert change(kind, NEWER, edit) == [{"paid": False, "lines": lines, "by_shelf": by_shelf}]


class Sorted(OrderModel):
    @pydantic.field_validator("lines")
    @classmethod
    def sort(cls, lines):
        return sorted(lines, key=lambda line: -line.count)


class Filtered(OrderModel):
    @pydantic.field_validator("lines")
    @classmethod
    def keep_large(cls, lines):
        return [line for line in lines if line.count > 1]


@pytest.mark.parametrize(("kind", "kept"), [(Sorted, LINES[::-1]), (Filtered, LINES[1:])])
def test_items_that_a_validator_moves_never_get_other_unknown_fields(kind, kept):
    def edit(shop):
        shop.orders[1].paid = True

    assert change(kind, NEWER | {"lines": kept}, edit) == [NEWER | {"paid": True, "lines": kept}]
    with pytest.raises(quorate.QuorateError, match="could lose them"):
        change(kind, NEWER, edit)


@dataclass
class Summed:
    counts: list[int]

    def __post_init__(self):
        self.total, self.guard = sum(self.counts), object()


def test_an_attribute_that_the_class_computes_fails_a_command_only_if_that_sets_it():
    row = {"counts": [1]}
    assert change(Summed, row, lambda shop: shop.orders[1].counts.append(2)) == [{"counts": [1, 2]}]
    with pytest.raises(quorate.QuorateError, match=r"total.* would be lost"):
        change(Summed, row, lambda shop: setattr(shop.orders[1], "total", 9))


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


class Aliased(pydantic.BaseModel):
    count: int = pydantic.Field(validation_alias=pydantic.AliasChoices("number", "n"))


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
        (Aliased, {"n": 1, "colour": "red"}, {"count": 5, "colour": "red"}),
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
