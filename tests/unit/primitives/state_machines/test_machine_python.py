"""In a user's state machine, ordinary Python works, or the error says what to write."""

from __future__ import annotations

import traceback
from contextlib import nullcontext

import pytest

import quorate
from quorate.primitives.types.machine.loading import CLASSES
from tests.helpers.machine_modules import module as module
from tests.helpers.machine_modules import tested as tested

HEAD = """import collections, dataclasses, enum
State = enum.Enum("State", {"PAID": "paid"})
Order = dataclasses.make_dataclass("Order", ["item", "state"])"""


@pytest.fixture
def machine(tested, module):
    """Makes a state machine whose command ``run`` has these lines."""

    def make(*lines, **options):
        body = "".join(f"    {line}\n" for line in lines)
        show = "@quorate.query\ndef show(self): return self.rows\ndef later(self, one): pass"
        module("plain", f"@quorate.command\ndef run(self):\n{body}{show}", HEAD)
        return tested(CLASSES["Plain", 1], **options)

    return make


@pytest.mark.parametrize(
    "expression",
    [
        "[list(t.keys()), list(t.values()), len(t.values()), dict(t), t.copy(), {**t}, f'{t}']",
        "[list(reversed(t)), list(reversed(t.values())), sorted(t.keys() & {'a', 'z'}), 1 in t.values()]",
        "[t == {'a': 1, 'b': [2]}, t != {}, t | {'c': 3}, {'a': 3} | t]",
        "[t.popitem()[0], len(t), t.pop('a'), len(t), bool(t)]",
        "[t.clear(), len(t), t.update(c=1), t.update([('d', 2), ('c', 3)]), len(t)]",
        "[t.setdefault('a', 5), t.setdefault('c'), t.setdefault('b', []).append(3), t['b'], len(t)]",
        "[t.setdefault('c', {}).setdefault('d', []).append(one) for one in (1, 2)]",
        "[t.setdefault('b', []).append(3), t.pop('b')]",
        "[t.setdefault('b', []).append(3), t.update(b=4)]",
        "[(b := t.setdefault('b', [])), t.update(b=b), b.append(3)]",
        "[None in t, list(reversed(t.keys())), list(map(list, reversed(t.items())))]",
    ],
)
def test_a_table_gives_the_results_of_a_dict(machine, expression):
    plain = machine("t = self.rows", "self.rows |= {'a': 1, 'b': [2]}", f"return {expression}")
    rows = {"a": 1, "b": [2]}
    assert plain.call("run") == eval(expression, {"t": rows})
    assert plain.ask("show") == rows


def test_results_and_events_may_have_tuples_enums_and_dataclasses(machine):
    value = "(Order('tea', State.PAID), collections.Counter('aa'))"
    plain = machine(f"self.emit('new', {value})", f"return {value}")
    assert plain.call("run") == plain.events[0][1] == [{"item": "tea", "state": "paid"}, {"a": 2}]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("self.rows[1, 2] = 0", "join its parts"),
        ("self.rows[State.PAID] = 0", r"key\.value"),
        ("self.rows[0] = {'at': (1, 2)}", r"\['at'\] is of type tuple.* list\(value\)"),
        ("self.rows[0] = State.PAID", r"value\.value.* State\(stored\)"),
        ("self.rows[0] = Order(1, 2)", r"asdict\(value\).* Order\(\*\*stored\)"),
        ("self.rows[0] = {1}", r"sorted\(value\)"),
        ("self.rows[0] = {1: 2}", r"str\(key\)"),
        ("self.after(1, self.later, State.PAID)", r"value\.value"),
        ("self.rows = {}", r"clear\(\) and update\(\)"),
        ("self.cancel(7)", "the bytes that after"),
        ("self.rows.update(dict.fromkeys(range(1001)))", "in parts"),
        ("raise quorate.CommandRefused('ask later')", "ask later"),
    ],
)
def test_an_error_says_what_to_write_and_its_cause_has_the_line(machine, line, advice):
    with pytest.raises(quorate.QuorateError, match=advice) as failed:
        machine(line).call("run")
    assert line in "".join(traceback.format_exception(failed.value.__cause__))


@pytest.mark.parametrize(
    ("methods", "warning"),
    [
        ("@quorate.command\ndef cancel(self, order): pass", "replaces quorate.StateMachine.cancel"),
        ("hold = quorate.StateTable()", "replaces quorate.StateMachine.hold"),
        ("def cancel(self, order): super().cancel(self.rows[order])", ""),
    ],
)
def test_loading_warns_of_code_that_does_not_do_what_it_looks_like(module, methods, warning):
    with pytest.warns(UserWarning, match=warning) if warning else nullcontext():
        assert module("doubtful", methods) == ["Doubtful"]


@pytest.mark.parametrize("seconds", [0, -2.5])
def test_an_overdue_timer_fires_at_once(machine, seconds):
    plain = machine(f"self.after({seconds}, self.emit, 'due')")
    plain.call("run")
    plain.advance(0.001)
    assert plain.events == [("due", None)]


def test_a_test_chooses_the_unix_time_and_advances_it(machine):
    plain = machine("return self.now_ms, self.unix_ms", unix_ms=1_700_000_000_000)
    plain.advance(2)
    assert plain.call("run") == [2000, 1_700_000_002_000]
