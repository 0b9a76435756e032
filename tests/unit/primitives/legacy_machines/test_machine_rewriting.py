"""What a node makes of a machine's source gives the same as the source itself. Sets are an exception; see
``test_checked_copies.py``."""

from __future__ import annotations

import ast

import pytest

from quorate.primitives.types.machine.legacy import steps as machine_steps
from quorate.primitives.types.machine.legacy.rewriting import counting

_HEAD = """
import collections, dataclasses, datetime, decimal, enum, functools, itertools

class Ends:
    '''An iterator that starts anew after its end.'''
    number = 0
    def __iter__(self): return self
    def __next__(self):
        self.number += 1
        if self.number % 4 == 0: raise StopIteration
        return self.number

class Named:
    def __getattr__(self, name): return lambda *given, **named: (name, given, named)
    def __mod__(self, other): return "mod", other
    def __mul__(self, other): return "mul", other
    def __iadd__(self, other): return "iadd", other

class Stack(list):
    def pop(self): return super().pop() * 2
    def extend(self, items): super().extend(items); return self

def down(number):
    while number:
        number -= (yield number) or 1
    return "end"

def result_of(function):
    try: return function()
    except Exception as error: return f"{type(error).__name__}: {error}"
"""


@pytest.mark.parametrize(
    "expression",
    [
        "list(Ends()), sum(Ends()), tuple(Ends()), [*Ends()], max(Ends()), any(Ends())",
        "[Named().pop(), Named().join({1}), Named().extend(1, b=2), Named().format(1, a=2), "
        "Named().update(3)]",
        "[Named() % 'a', Named() * 2, 'a' * 2, -2 ** 2, 2 ** 3 ** 2, 2 ** -1, 1 << 4, 7.5 % 2, -17 % 5]",
        "[Stack([1, 2]).pop(), Stack([1]).extend([5])]",
        "[list(down(3)), [*down(2)], (lambda steps: [next(steps), steps.send(3), steps.close()])(down(9))]",
        "[f'{3.14159:{8}.{3}}', f'{7:05d}', f'{\"x\":*^9}', f'{None!r:>6}', f'{datetime.date(2020, 1, "
        "2):%d.%m.}']",
        "['%5.1f|%-4s|%x%%' % (2.25, 'a', 255), '%(a)s' % {'a': (1,)}, '%s' % None, b'%d' % 5, "
        "'%*d' % (4, 1)]",
        "['{0[a]:>{w}} {1!r}'.format({'a': 1}, 'b', w=4), '{:{}}'.format('x', 3), format(5, '>4'), "
        "str(b'a', 'ascii')]",
        "['{owner} {name}'.format(owner=1, name=2), '{self:{named}}'.format(self='a', named=3)]",
        "['a-b-c'.replace('-', '+', 1), 'a\\tb'.expandtabs(4), (5).to_bytes(2, 'big'), ','.join(map(str, "
        "range(3)))]",
        "[result_of(one) for one in (lambda: '%d' % 'a', lambda: '%s %s' % 'a', lambda: '%s' % (1, 2), "
        "lambda: '%' % 1)]",
        "[result_of(one) for one in (lambda: '{} {}'.format(1), lambda: '{:{}}'.format(1), lambda: "
        "f\"{1:{'z'}}\")]",
        "[result_of(one) for one in (lambda: ','.join(5), lambda: ','.join([1]), lambda: 'a'.replace(1, 2))]",
        "[result_of(one) for one in (lambda: [].extend(5), lambda: {}.update(5), lambda: dict([1]), lambda: "
        "list(5))]",
        "[result_of(one) for one in (lambda: 'a' * 'b', lambda: 1 << -1, lambda: 0 ** -1, lambda: [].pop(), "
        "max)]",
        "[dict(zip('ab', itertools.count())), dict(a=1), dict([('a', 1)], b=2), "
        "list(zip(*[iter('abcd')] * 2))]",
        "[list(itertools.chain('ab', [1])), collections.Counter('aab'), collections.deque([1, 2], maxlen=1)]",
        "[functools.reduce(lambda one, other: one * other, [1, 2, 3]), list(map(pow, [2, 3], [2, 2]))]",
        "[[one * other for one in range(3) if one for other in range(one)], "
        "{one: 1 for one, _ in ['ab', 'cd']}]",
        "[sum(range(10)), max(range(0), default=4), min(3, 1), sum([[1], [2]], []), bytes(3), bytes([1]), "
        "{1, 2} == {2, 1}]",
    ],
)
def test_an_expression_has_its_usual_value(expression: str) -> None:
    source = f"value = {expression}"
    assert _value(source, is_counted=True) == _value(source, is_counted=False)


@pytest.mark.parametrize(
    "statements",
    [
        "value = [1]; value += (2, 3); value += 'xy'; value += (one for one in 'q'); value[1:2] = iter('ab')",
        "value = Named(); value += 5",
        "value = collections.Counter('ab'); value += collections.Counter('a'); value.update('aab')",
        "rows = iter([1, 2, 3, 4])\nfor one in rows:\n    if one == 2: break\nelse: one = 0\nvalue = one, "
        "list(rows)",
        "first, *rest = 'hello'; (a, b), c = (1, 2), 3; [d, e] = {'x': 1, 'y': 2}; value = first, rest, a, "
        "b, c, d, e",
        "rows = iter(range(9)); a, b = itertools.islice(rows, 2); value = a, b, next(rows)",
        "value = [1] * 3; value[1] *= 4; value[0] <<= 2; value[-1] **= 2; value[0:1] *= 2",
        "value = []\nfor one in range(3):\n    try:\n        if one == 1: continue\n    finally: "
        "value.append(one)",
        "value = []\nfor one in (1, 's', [1, 2], {'k': 5}):\n    match one:\n        case int(): "
        "value.append('int')\n"
        "        case [a, *b]: value.append([a, b])\n        case {'k': k}: value.append(k)\n        case "
        "_: value.append(0)",
        "class Side(enum.Enum):\n    BUY = 'b'\n    SELL = 's'\nvalue = [one.name for one in Side], "
        "Side('b').value",
        "@dataclasses.dataclass(order=True)\nclass Order:\n    price: int\n    parts: list = "
        "dataclasses.field(default_factory=list)\n"
        "value = repr(Order(1)), Order(1) < Order(2), Order.__annotations__['price'] is int",
    ],
)
def test_statements_do_what_they_do_elsewhere(statements: str) -> None:
    assert _value(statements, is_counted=True) == _value(statements, is_counted=False)


def _value(source: str, *, is_counted: bool) -> str:
    tree = ast.parse(_HEAD + source)
    names = {"__name__": __name__, "__steps__": machine_steps}
    machine_steps.begin()
    exec(compile(counting(tree) if is_counted else tree, "<source>", "exec", dont_inherit=True), names)
    return repr(names["value"])
