"""Numbers that would keep a node busy for minutes in one step of a user's machine. Each gets its usual result
at once, or stops the call. A call that older releases finished keeps its result."""

from __future__ import annotations

import ast
from itertools import product

import pytest

from quorate.primitives.types.machine.legacy import steps as machine_steps
from quorate.primitives.types.machine.legacy.rewriting import counting

_HEAD = """
import enum, fractions, math
from decimal import Decimal
from fractions import Fraction
from math import factorial as orders

class Side(enum.IntEnum):
    BUY = 3

class Any:
    def __eq__(self, other): return True

HUGE = range(1, 10**15)
"""


def _outcome(expression: str, *, is_counted: bool = True) -> str:
    tree = ast.parse(f"{_HEAD}value = {expression}")
    names = {"__name__": __name__, "__steps__": machine_steps}
    machine_steps.begin()
    try:
        exec(compile(counting(tree) if is_counted else tree, "<source>", "exec", dont_inherit=True), names)
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    return repr(names["value"])


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("9.99 not in range(1, 10**12)", True),
        ("[one in HUGE for one in ('5', b'5', None, [5], {}, math.nan, math.inf, -1.0)]", [False] * 8),
        ("[one in HUGE for one in (1e14, Decimal('1e14'), Fraction(10**14))]", [True] * 3),
        ("[one in HUGE for one in (Decimal('1e9999999'), Decimal('1e-9999999'))]", [False] * 2),
        ("Side.BUY in HUGE[::-1]", True),
        ("HUGE.count(0.5), HUGE.count(1e14), HUGE.index(1e14)", (0, 1, 10**14 - 1)),
        ("round(5, -10**9), round(-5, ndigits=-10**18)", (0, 0)),
    ],
)
def test_a_long_search_or_rounding_has_its_result_at_once(expression: str, value: object) -> None:
    assert _outcome(expression) == repr(value)


@pytest.mark.parametrize(
    "expression",
    [
        *(f"{name}(Decimal('1e9999999'))" for name in ("int", "round", "math.floor", "math.ceil")),
        "math.trunc(Decimal('-1e9999999'))",
        "Fraction('1e99999999')",
        "fractions.Fraction(' 1.5E-99_999_999 ')",
        "Fraction(Decimal('1e-99999999'))",
        "round(Fraction(1, 3), ndigits=10**9)",
        "Fraction(105, 100) ** 10**9",
        "pow(Fraction(1, 3), -10**9)",
        "math.factorial(10**7)",
        "orders(2**63 - 1)",
        "math.perm(10**7)",
        "math.perm(10**30, 10**7)",
        "math.comb(10**9, 10**8)",
    ],
)
def test_a_number_that_takes_minutes_stops_the_call(expression: str) -> None:
    assert _outcome(expression).startswith("BrokeRule: a step would compute a number of over ")


def test_a_search_in_a_range_has_its_usual_result() -> None:
    items = ["3", "True", "3.0", "3.5", "4.0", "-0.0", "math.nan", "'3'", "None", "[3]", "3+0j", "Side.BUY"]
    items += ["Any()", "Fraction(6, 2)", *(f"Decimal('{text}')" for text in ("3.0", "NaN", "sNaN", "Inf"))]
    ranges = ["range(0)", "range(5)", "range(9, -1, -3)"]
    for form, item, of in product(["{} in {}", "{1}.count({0})", "{1}.index({0})"], items, ranges):
        expression = form.format(item, of)
        assert _outcome(expression) == _outcome(expression, is_counted=False), expression


def test_what_finishes_without_the_guards_keeps_its_result_or_error() -> None:
    for expression in (
        "[round(one, -digits) for one in (0, 1, 5, 6, -15, 999, True) for digits in range(-1, 12)]",
        "round(2.5), round(2.5, -10**9), round(Fraction(1, 3), 2), round(number=Decimal('2.5'))",
        "round(Decimal('1e9999999'), 2)",
        "round(5, -99, number=5)",
        "round(5, digits=-99)",
        "round(*5)",
        "int(), int('ff', base=16), int('7', 8), int(Decimal('0e9999999')), int(Decimal('1e-9999999'))",
        "int(Decimal('1e999999999999999999'))",
        "int(Decimal('1e9999999'), 10)",
        "int(number=Decimal('1e9999999'))",
        "int(Decimal('Inf'))",
        "Fraction('1e3'), Fraction(1, 2), Fraction(numerator=3), Fraction(Decimal('0.5'))",
        "Fraction('one99999999')",
        "Fraction('1e 99999999')",
        "Fraction('1e99999999', 2)",
        "Fraction(-1) ** 10**9, Fraction(0) ** 10**9, Fraction(2, 3) ** -2",
        "(Fraction(2) ** 2_000_000).numerator.bit_length()",
        "math.comb(10**9, 10**9 - 1), math.comb(5, 10**9), math.perm(5, 10**9), math.perm(10**9, 2)",
        "math.factorial(2**63)",
        "math.factorial(1e7)",
        "math.comb(10**40, 10**20)",
        "math.comb(-1, 10**9)",
        "math.comb(10**400, 0.5)",
        "math.comb(10**9, Decimal('sNaN'))",
        "(lambda int: int(1, 2))(max)",
        "range(3).index()",
        "'abc'.count('b', 1), [1, 2].index(2), 1 in [1] in [[1]], 1 in range(2) == range(2)",
        "1 in 5",
    ):
        assert _outcome(expression) == _outcome(expression, is_counted=False), expression
