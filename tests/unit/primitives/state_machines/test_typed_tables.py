"""Tables with ``type=``, and typed arguments, results and events."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from decimal import Decimal
from uuid import UUID, uuid4

import pytest

import quorate
import quorate.testing
from quorate.primitives.wire.typed_codec import TypedCodec


class State(enum.Enum):
    OPEN = "open"
    PAID = "paid"


@dataclass
class Order:
    price: Decimal
    state: State = State.OPEN
    notes: list[str] = field(default_factory=list)


@dataclass
class TaggedOrder(Order):
    tag: UUID = field(default_factory=uuid4)


@dataclass
class OrderInCents:
    cents: int


NO_NOTES: list[str] = []


class Shop(quorate.StateMachine, version=1):
    orders = quorate.StateTable(type=Order)
    plain = quorate.StateTable()

    @quorate.command
    def place(self, number, price):
        self.orders[number] = Order(Decimal(price), notes=NO_NOTES)
        self.orders[number].notes.append(f"placed {number}")

    @quorate.command
    def pay_all(self):
        for order in self.orders.values():
            order.state = State.PAID
        self.emit("paid", self.orders[1])
        return self.orders.values()

    @quorate.command
    def read(self, number):
        return self.orders[number]

    @quorate.command
    def spoil(self, number):
        self.orders[number].price = "free"

    @quorate.command
    def store_untyped(self):
        self.plain[1] = Order(Decimal(1))

    @quorate.query
    def echo(self, *arguments):
        return list(arguments)


@pytest.fixture
def shop():
    shop = quorate.testing.machine(Shop)
    shop.call("place", 1, "1.50")
    return shop


def test_typed_rows_write_back_and_leave_in_their_plain_form(shop):
    shop.call("place", 2, "3")
    first = {"price": "1.50", "state": "paid", "notes": ["placed 1"]}
    assert shop.call("pay_all") == [first, {"price": "3", "state": "paid", "notes": ["placed 2"]}]
    assert shop.events == [("paid", first)]
    assert shop.call("read", 1) == first


def test_arguments_arrive_in_their_plain_form(shop):
    assert shop.ask("echo", Order(Decimal(2)), UUID(int=0), {2, 1}, State.PAID) == [
        {"price": "2", "state": "open", "notes": []},
        str(UUID(int=0)),
        [1, 2],
        "paid",
    ]


def test_a_row_that_no_longer_fits_its_type_fails_the_call(shop):
    with pytest.raises(
        quorate.QuorateError, match=r"in self\.orders\[1\], the value cannot be stored: .*\$\."
    ):
        shop.call("spoil", 1)
    assert shop.call("read", 1)["price"] == "1.50"


def test_a_table_without_a_type_names_that_remedy(shop):
    with pytest.raises(quorate.QuorateError, match="declare its table with type="):
        shop.call("store_untyped")


def test_a_row_that_was_only_read_is_not_stored_with_a_new_field(shop):
    @dataclass
    class RankedOrder(Order):
        rank: int = 1

    class Ranked(Shop, version=2):
        orders = quorate.StateTable(type=RankedOrder)

        def from_1(self):
            pass

        @quorate.query
        def stored(self):
            return Raw.orders.__get__(self, Raw)[1]

    class Raw(quorate.StateMachine, version=1):
        orders = quorate.StateTable()

    shop.kind = Ranked
    assert shop.call("read", 1)["rank"] == 1
    assert "rank" not in shop.ask("stored")


def test_a_random_default_that_a_command_has_seen_stays(shop, monkeypatch):
    monkeypatch.setattr(shop, "_watchdog", None)  # On a slow host, so many rows exceed the limit of CPU time.

    class Tagged(Shop, version=2):
        orders = quorate.StateTable(type=TaggedOrder)

        def from_1(self):
            pass

        @quorate.command
        def tags(self):
            return [order.tag for order in self.orders.values()]

        @quorate.command
        def fill(self, first):
            for number in range(first, first + 600):
                super().orders[number] = Order(Decimal(1))

    shop.kind = Tagged
    shop.call("fill", 1000)
    shop.call("fill", 2000)
    assert shop.call("tags") == shop.call("tags"), "these writes do not count against the limit of rows"


@dataclass(slots=True)
class Plan:
    credits: int
    roles: set[str]


PLANS = {"free": Plan(3, {"read"})}
SEEN = Plan(0, set())


class Users(quorate.StateMachine, version=1):
    users = quorate.StateTable(type=Plan)

    @quorate.command
    def use(self, who, fails):
        SEEN.credits += 1
        SEEN.roles.add(who)
        user = self.users.setdefault(who, PLANS["free"])
        user.credits -= 1
        user.roles.add(who)
        if fails:
            raise quorate.CommandRefused("no")
        return user


def test_a_constant_record_or_set_is_restored_only_if_a_row_shares_it():
    users, before = quorate.testing.machine(Users), SEEN.credits
    assert users.call("use", "ann", False) == {"credits": 2, "roles": ["ann", "read"]}
    with pytest.raises(quorate.CommandRefused):
        users.call("use", "bob", True)
    assert users.call("use", "cat", False) == {"credits": 2, "roles": ["cat", "read"]}
    assert Plan(before + 3, {"ann", "bob", "cat"}) == SEEN


def test_a_conversion_reads_the_previous_type_and_never_stores_it_over_its_own_writes(shop):
    class InCents(Shop, version=2):
        orders = quorate.StateTable(type=OrderInCents)
        plain = quorate.StateTable(type=OrderInCents)

        def from_1(self):
            for number, order in super().orders.items():
                order.price *= 100
                self.orders[number] = OrderInCents(int(order.price))
                order.notes.clear()
            super().orders[3] = Order(Decimal(3))
            super().orders[3].notes.append("removed")
            del self.orders[3]
            super().plain[1] = {"cents": 1}
            self.plain[1].cents = 3

        @quorate.query
        def all(self):
            return [list(self.orders.items()), self.plain[1]]

    shop.kind = InCents
    shop.upgrade()
    assert shop.ask("all") == [[[1, {"cents": 150}]], {"cents": 3}]


@dataclass
class Priced:
    cents: int = 0
    tax: int = 0


class Prices(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def fill(self):
        self.rows[1] = {"euros": 80}


def convert(steps):
    """Returns the row after a conversion that calls ``steps`` with the untyped and the typed table."""

    class Typed(Prices, version=2):
        rows = quorate.StateTable(type=Priced)

        def from_1(self):
            steps(super().rows, self.rows)

        @quorate.query
        def row(self):
            return self.rows[1]

    prices = quorate.testing.machine(Prices)
    prices.call("fill")
    prices.kind = Typed
    prices.upgrade()
    return prices.ask("row")


def change_old(old, new):
    old[1].update(cents=old[1].pop("euros") * 100, tax=800)


def change_old_and_assign_new(old, new):
    change_old(old, new)
    new[1] = Priced(**old[1])


def change_new_by_reading_old(old, new):
    new[1].cents = old[1]["euros"] * 100
    new[1].tax = old[1]["euros"] * 10


def assign_old_and_change_new(old, new):
    row = old[1]
    row["cents"] = row.pop("euros") * 100
    old[1] = row
    new[1].tax = new[1].cents // 10


@pytest.mark.parametrize(
    "steps", [change_old, change_old_and_assign_new, change_new_by_reading_old, assign_old_and_change_new]
)
def test_a_conversion_may_change_a_row_through_one_type_at_a_time(steps):
    assert convert(steps) == {"cents": 8000, "tax": 800}


USES = {
    "read": lambda new: new[1],
    "scan": lambda new: list(new.values()),
    "change": lambda new: setattr(new[1], "tax", 1),
    "write back": lambda new: new.update({1: new[1]}),
    "move": lambda new: new.update({2: new.pop(1)}),
}


@pytest.mark.parametrize("reads_first", [False, True])
@pytest.mark.parametrize("use", USES)
def test_a_conversion_fails_if_it_uses_a_row_that_it_has_changed_as_the_previous_type(use, reads_first):
    def steps(old, new):
        if reads_first:
            assert new[1] == Priced()
        change_old(old, new)
        USES[use](new)

    with pytest.raises(quorate.QuorateError, match=r"super\(\)\.rows\[1\] in place and uses self.*assign"):
        convert(steps)


def test_a_row_of_another_form_is_named_with_the_remedy(shop):
    class Unconverted(Shop, version=2):
        orders = quorate.StateTable(type=OrderInCents)

        def from_1(self):
            pass

    shop.kind = Unconverted
    with pytest.raises(quorate.QuorateError, match=r"self\.orders\[1\] cannot be read.*cents.*a default"):
        shop.call("read", 1)


@pytest.mark.slow
def test_pydantic_models_write_back():
    import pydantic

    class User(pydantic.BaseModel):
        id: UUID = pydantic.Field(default_factory=uuid4)
        roles: set[str] = set()

    class Staff(quorate.StateMachine, version=1):
        users = quorate.StateTable(type=User)

        @quorate.command
        def grant(self, fields, role):
            user = self.users.setdefault(fields["id"], User.model_validate(fields))
            user.roles.add(role)
            return user

    users, ann = quorate.testing.machine(Staff), User()
    users.call("grant", ann, "b")
    assert users.call("grant", ann, "a") == {"id": str(ann.id), "roles": ["a", "b"]}


@pytest.mark.slow
@pytest.mark.parametrize("config", [{}, {"populate_by_name": True}, {"serialize_by_alias": True}])
def test_a_model_with_aliases_arrives_in_the_form_that_it_reads(shop, config):
    import pydantic
    from pydantic import AliasChoices, AliasPath, Field

    @pydantic.dataclasses.dataclass
    class Note:
        is_open: bool = Field(default=False, alias="isOpen")

    class Line(pydantic.BaseModel):
        model_config = config
        gift_wrap: bool = Field(False, alias="giftWrap")
        read: int = Field(0, validation_alias=AliasChoices("first", "second"))
        written: int = Field(0, serialization_alias="out")
        city: str = Field("", validation_alias=AliasPath("address", "city"))

    cart = pydantic.create_model(
        "Cart", all_lines=(list[Line], Field([], alias="allLines")), note=(Note, ...)
    )
    line = {"giftWrap": True, "second": 1, "written": 2, "address": {"city": "Ulm"}}
    sent = cart.model_validate({"allLines": [line], "note": {"isOpen": True}})
    fields, note = shop.ask("echo", sent, sent.note)
    assert cart.model_validate(fields) == sent
    assert Note(**note) == sent.note


@pytest.mark.slow
def test_an_argument_that_would_lose_a_field_is_refused(shop):
    import pydantic

    visit = pydantic.create_model("Visit", pin=(str, pydantic.Field("", exclude=True)))
    with pytest.raises(TypeError, match="pin"):
        shop.ask("echo", [visit(pin="1")])


def test_a_growing_cache_is_no_longer_compared_after_each_call():
    squares = {}

    class Squares(quorate.StateMachine, version=1):
        @quorate.command
        def learn(self, count):
            squares.update((number, number * number) for number in range(count))

    machine = quorate.testing.machine(Squares)
    assert any(one is squares for one in Squares._quorate_constants.containers)
    machine.call("learn", 2000)
    assert len(squares) == 2000
    assert not any(one is squares for one in Squares._quorate_constants.containers)


def test_another_class_cannot_give_a_table_a_second_name():
    with pytest.raises(TypeError, match=r"Renamed\.sales is a second name for the table Shop\.orders"):

        class Renamed(Shop, version=2):
            sales = Shop.orders

            def from_1(self):
                pass

    assert Shop.orders.name == "orders"


def test_two_names_in_one_class_still_share_their_rows():
    class Twice(quorate.StateMachine, version=1):
        first = second = quorate.StateTable()

        @quorate.command
        def copy(self):
            self.first["a"] = 1
            return self.second["a"]

    assert quorate.testing.machine(Twice).call("copy") == 1


class Counting(quorate.StateMachine, version=1):
    orders = quorate.StateTable(type=Order)

    @quorate.command
    def place(self, note):
        order = self.orders[1] = Order(Decimal(1))
        if note:
            order.notes.append(note)

    @quorate.query
    def notes(self):
        return self.orders[1].notes


@pytest.mark.parametrize(("note", "encodings"), [("", 1), ("late", 2)])
def test_an_assigned_row_is_encoded_again_only_if_it_has_changed(monkeypatch, note, encodings):
    values, encode = [], TypedCodec._encode_and_verify

    def count(codec, value, normal):
        values.append(value)
        return encode(codec, value, normal)

    orders = quorate.testing.machine(Counting)
    monkeypatch.setattr(TypedCodec, "_encode_and_verify", count)
    orders.call("place", note)
    assert len(values) == encodings
    assert orders.ask("notes") == ([note] if note else [])
