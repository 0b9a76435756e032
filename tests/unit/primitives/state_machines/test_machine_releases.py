"""Two releases of a state machine's class use the same rows, as in a rolling deployment or a rollback."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import field, make_dataclass

import msgspec
import pytest
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, create_model, model_validator

import quorate
import quorate.testing
from quorate.primitives.types.machine.parameters import Parameters
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.typed_codec import get_typed_codec, to_faithful_form

pytestmark = pytest.mark.slow  # `make test` does not install pydantic.


class Raw(quorate.StateMachine, version=1):
    rows = quorate.StateTable()


class Releases:
    """One state machine, whose table each command reads as the type of another release."""

    def __init__(self, argument_kind=int):
        releases = self

        def take(self, argument):
            releases.edit(releases.table.__get__(self, Shop), argument)

        take.__annotations__["argument"] = argument_kind

        class Shop(quorate.StateMachine, version=1):
            accept = quorate.command(take)

            @quorate.command
            def run(self):
                releases.result = releases.edit(releases.table.__get__(self, Shop))

            @quorate.query
            def stored(self):
                return Raw.rows.__get__(self, Raw)[1]

        self.machine = quorate.testing.machine(Shop)

    def run(self, kind, edit, *arguments):
        self.table, self.edit, self.result = quorate.StateTable(type=kind), edit, None
        self.table.__set_name__(Raw, "rows")
        self.machine.call("accept" if arguments else "run", *arguments)
        return self.result

    def put(self, kind, value):
        self.run(kind, lambda rows: rows.update({1: value}))

    def get(self, kind):
        return self.run(kind, lambda rows: rows[1])


def model(config=None, **fields):
    return create_model("Bid", __config__=config, **fields)


def add_to(name, amount):
    return lambda rows: setattr(rows[1], name, getattr(rows[1], name) + amount)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (0, Field(0, alias="credit")),
        (0, Field(0, validation_alias=AliasChoices("balance", "credit"))),
        (Field(0, alias="amount"), Field(0, alias="amount")),
    ],
)
def test_each_release_finds_a_field_that_was_renamed_with_an_alias(before, after):
    old, new, shop = model(credit=(int, before)), model(balance=(int, after)), Releases()
    shop.put(old, old())
    shop.run(old, add_to("credit", 100))
    shop.run(new, add_to("balance", 1))
    shop.run(old, add_to("credit", 5))
    assert shop.get(new).balance == shop.get(model(balance=(int, 0))).balance == 106
    assert list(shop.machine.ask("stored").values()) == [106]


@pytest.mark.parametrize("config", [None, ConfigDict(populate_by_name=True)])
def test_an_older_client_finds_a_renamed_field_in_a_result(config):
    new = model(config, balance=(int, Field(0, validation_alias=AliasChoices("balance", "credit"))))
    sent = encode_value(to_faithful_form(get_typed_codec(new, False), new(balance=98), is_result=True))
    assert get_typed_codec(model(credit=(int, 0)), False).read(sent).credit == 98


def make_model(**defaults):
    return model(who=(str, ...), **{name: (type(one), one) for name, one in defaults.items()})


def make_record(**defaults):
    fields = [(name, type(one), field(default=one)) for name, one in defaults.items()]
    return make_dataclass("Bid", [("who", str), *fields])


def make_struct(**defaults):
    return msgspec.defstruct(
        "Bid", [("who", str), *((name, type(one), one) for name, one in defaults.items())]
    )


each_maker = pytest.mark.parametrize("make", [make_model, make_record, make_struct])


@contextmanager
def refused_if(is_refused):
    if is_refused:
        with pytest.raises(quorate.QuorateError, match="use the newer class"):
            yield
    else:
        yield


@each_maker
@pytest.mark.parametrize("is_open", [True, False])
def test_only_a_new_field_that_has_left_its_default_stops_older_code(make, is_open):
    old, new, shop = make(), make(is_open=True), Releases()
    shop.put(list[new], [new(who="ann", is_open=is_open)])
    with refused_if(not is_open):
        shop.run(list[old], lambda rows: rows.update({1: [*rows[1], old(who="bob")][-1:]}))
    assert shop.get(list[new]) == [new(who="bob") if is_open else new(who="ann", is_open=False)]


@each_maker
@pytest.mark.parametrize("card", ["", "ann's"])
def test_an_argument_inherits_no_unknown_field(make, card):
    old, new = make(), make(card="")
    shop = Releases(old)
    shop.put(new, new(who="ann", card=card))
    with refused_if(card):
        shop.run(old, lambda rows, bid: rows[1] and rows.update({1: bid}), {"who": "bob"})
    shop.run(old, lambda rows, bid: rows.pop(1) and rows.update({1: bid}), {"who": "bob"})
    assert shop.get(new) == new(who="bob")


class InCents(BaseModel):
    cents: int

    @model_validator(mode="before")
    @classmethod
    def convert(cls, row):
        return row if "cents" in row else {"cents": row["price"] * 100}


def test_a_field_that_a_validator_has_converted_is_dropped():
    old, shop = model(price=(int, ...), colour=(str, ...)), Releases()
    shop.put(list[old], [old(price=1, colour="red")])
    shop.run(list[InCents], lambda rows: rows.update({1: rows[1]}))
    assert shop.machine.ask("stored") == [{"cents": 100, "colour": "red"}]


@pytest.mark.parametrize("config", [None, ConfigDict(extra="forbid")])
def test_an_older_node_ignores_only_the_new_fields_that_a_client_has_not_set(config):
    def fit(kind, value):
        def method(bid): ...

        method.__annotations__["bid"] = kind
        plain = to_faithful_form(get_typed_codec(type(value), False), value, is_result=False)
        return Parameters(method, False).fit([plain], {})[0][0]

    old, new = model(config, currency=(str, "USD")), model(config, currency=(str, "EUR"), note=(str, "none"))
    bid = fit(old, new())
    assert (bid.currency, bid.model_fields_set) == ("EUR", set())
    with pytest.raises(TypeError, match="note"):
        fit(old, new(note="none"))


def test_a_patch_may_leave_a_field_at_a_none_that_its_type_refuses():
    patch = model(email=(str, None), phone=(str, None))
    codec = get_typed_codec(patch, False)
    for is_result in (True, False):
        assert "email" not in to_faithful_form(codec, patch(phone="1"), is_result=is_result)
