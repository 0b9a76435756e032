"""A node converts exactly the arguments whose types are not plain, and refuses a class if it could not."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from functools import wraps
from typing import Any, Literal, NewType, TypedDict

import pytest

from quorate.primitives.types.machine.annotations import find_codec
from quorate.primitives.types.machine.loading import BadMachine
from quorate.primitives.types.machine.parameters import Parameters
from tests.helpers.machine_modules import module as module

Name = NewType("Name", str)
type Json = int | str | list[Json] | dict[str, Json] | None
type Many[T] = list[T]


class Fields(TypedDict):
    count: int


PLAIN = [Any, object, None, bytes, float | None, list, dict, Json, Many[str], Name, Literal[True]]
PLAIN += [dict[Name, list[int]], Mapping[str, Any], Iterable[str], Sequence[float]]
CONVERTED = [
    Decimal,
    datetime,
    Fields,
    Literal["a", 1],
    Decimal | None,
    Many[Decimal],
    dict[int, int],
    set[str],
    tuple[int, int],
]


@pytest.mark.parametrize("kind", PLAIN + CONVERTED, ids=str)
def test_a_type_has_a_codec_unless_its_values_arrive_as_they_were_sent(kind):
    def method(self, value): ...

    method.__annotations__ = {"value": kind}
    assert (find_codec(method, "value") is None) == (kind in PLAIN)


def test_a_decorator_with_parameters_of_its_own_decides_what_a_call_passes():
    def method(self, row: dict, price: Decimal): ...

    @wraps(method)
    def wrapper(self, price): ...

    assert Parameters(wrapper, True).fit(["5"], {}) == ([Decimal(5)], {})


@pytest.mark.parametrize("head", ["", "from __future__ import annotations\n"])
@pytest.mark.parametrize(
    ("annotation", "text"),
    [
        ("Decimal", "cannot be read: name 'Decimal'"),
        ("list[Decimal]", "cannot be read"),
        ("slice", "cannot be used"),
    ],
)
def test_a_class_is_refused_if_an_argument_could_not_be_converted(module, head, annotation, text):
    methods = f"@quorate.command\ndef charge(self, price: {annotation}): ..."
    with pytest.raises(BadMachine, match=f"price in Shop.charge {text}"):
        module("shop", methods, first=head)


def test_a_result_and_a_helper_may_have_types_that_only_checkers_import(module):
    methods = (
        "@quorate.query\ndef total(self: Unknown) -> Decimal: ...\ndef helper(self, price: Decimal): ..."
    )
    assert module("shop", methods) == ["Shop"]
