"""Below feature level 16, a node checks the source of a user's state machine, and runs a copy that counts its
steps."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

import quorate
from quorate.primitives.errors import QuorateError
from quorate.primitives.types.machine.legacy import sizes
from quorate.primitives.types.machine.legacy.loading import load_copy
from quorate.primitives.types.machine.legacy.steps import STEPS_MAX
from quorate.primitives.types.machine.loading import CLASSES, OLD_CLASSES, BadMachine
from tests.helpers.machine_modules import OLD_LEVEL, OldMachine, forgetting_classes
from tests.helpers.machine_modules import module as module

pytestmark = pytest.mark.slow


@pytest.fixture
def level():
    return OLD_LEVEL


@pytest.mark.parametrize(
    ("head", "line", "problem"),
    [
        ("import time", "return time.time()", "self.now_ms is the replicated time"),
        ("from datetime import datetime as d", "return d.now()", "datetime.datetime.now differs"),
        ("from random import random", "return random()", "as an argument of the command"),
        (
            "import random\ndef roll(): return random.randrange(6)",
            "return roll()",
            "random.randrange differs",
        ),
        ("import math", "return math.sin(1.0)", "last digits"),
        ("", "return list({1, 2})", "use sorted"),
        ("", "return hash('x')", r"hash\(\) differs"),
        ("n = 0", "global n", "not in the global n"),
        ("", "exit(1)", r"exit\(\) .* reaches outside of the machine"),
        ("", "raise SystemExit(1)", "SystemExit is for ending programs: raise quorate.CommandRefused"),
        ("", "found = [id for id in (1, 2)]; return id(found)", r"id\(\) differs"),
        ("", "def inner(id): return id\n    return id(self)", r"id\(\) differs"),
        ("import time", "def inner(time): return time\n    return time.time()", "self.now_ms is"),
        (
            "from datetime import datetime",
            "return datetime.fromtimestamp(self.now_ms / 1000)",
            "self.now_ms is",
        ),
    ],
)
def test_a_node_refuses_what_would_make_replicas_differ(module, head: str, line: str, problem: str) -> None:
    with pytest.raises(BadMachine, match=problem) as caught:
        module("refused", f"@quorate.command\ndef run(self):\n    {line}\n", head)
    assert "refused.py, line " in str(caught.value)


@pytest.mark.parametrize(
    ("head", "line", "result"),
    [
        ("", "def given(id, *, input=1): return [id, input]\n    return given(7)", [7, 1]),
        ("class Key:\n    def __hash__(self): return hash('a')", "return len({Key()})", 1),
        ("", "hash = 5; return [hash, *(vars for vars in (1, 2))]", [5, 1, 2]),
        ("", "return (lambda id: id + 1)(1)", 2),
        ("", "for id, _ in [(1, 2)]: pass\n    return id", 1),
        ("", "match [4, 5]:\n        case [id, *vars]: return [id, vars]", [4, [5]]),
        ("import time\ndef part(time): return time.real", "return part(5)", 5),
        ("from typing import NamedTuple\nclass Order(NamedTuple):\n    id: int", "return Order(5).id", 5),
        ("def open(seat): return [seat]", "return open('A1')", ["A1"]),
        (
            "from pathlib import Path",
            "def size(path: Path) -> Path: return len(path)\n    return size('ab')",
            2,
        ),
        ("from datetime import UTC, datetime", "return datetime.fromtimestamp(self.now_ms, UTC).year", 1970),
        ("from datetime import UTC, datetime as d", "return d.fromtimestamp(self.now_ms, tz=UTC).year", 1970),
    ],
)
def test_a_machine_may_use_names_of_built_in_functions_and_modules(module, head, line, result) -> None:
    module("named", f"@quorate.command\ndef run(self):\n    {line}\n", head)
    assert OldMachine(CLASSES["Named", 1]).call("run") == result


def test_harmless_code_loads_and_the_clock_may_be_used_outside_of_the_machine(module) -> None:
    head = (
        "import math, time\nfrom datetime import datetime, timedelta\n"
        "def now(): return time.time()\nSTARTED = now()"
    )
    names = module(
        "harmless",
        """
        @quorate.command
        def run(self, day: str) -> object:
            return sorted({1, 2}), math.floor(2.5), datetime.fromisoformat(day) + timedelta(days=1)
    """,
        head,
    )
    assert names == ["Harmless"]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("while True: pass", f"more than {STEPS_MAX:,}".replace(",", "")),
        ("return self.run()", "more than 100 calls inside one another"),
        ("return [x for x in (1, 2) for _ in iter(int, 1)]", "more than"),
        ("for one in set(self.rows): self.rows.pop(one)", "a loop over a set"),
    ],
)
def test_a_call_without_end_is_stopped_in_the_same_place_everywhere(module, body: str, reason: str) -> None:
    module("endless", f"@quorate.command\ndef run(self):\n    {body}\n")
    kind = CLASSES["Endless", 1]
    assert kind.__module__ not in sys.modules
    endless = OldMachine(kind)
    with pytest.raises(QuorateError, match=f"Endless.run was stopped: {reason}"):
        endless.call("run")
    with pytest.raises(QuorateError):
        endless.call("run")


@pytest.mark.parametrize(
    ("body", "result"),
    [
        ("return list(seen)", ["a", "b", "c"]),
        ("return ','.join(seen)", "a,b,c"),
        ("return [*seen]", ["a", "b", "c"]),
        ("first, *_ = seen; return first", "a"),
        ("return next(iter(seen))", "a"),
        ("return seen.pop() + seen.pop() + str(len(seen))", "ab1"),
        ("found = ['z']; found.extend(seen); return found", ["z", "a", "b", "c"]),
        ("return [item for _, item in enumerate(seen)]", ["a", "b", "c"]),
        ("mixed = {1, 'x', 0}; return list(map(str, mixed))", ["0", "1", "x"]),
        ("return [].pop", None),
        ("rows = [1, 2]; return rows.pop()", 2),
        ("self.rows['x'] = 1; return self.rows.pop('x')", 1),
        ("return list(filter(None, seen))", ["a", "b", "c"]),
        ("return f'{seen} {[seen]!r:.8}'", "{'a', 'b', 'c'} [{'a', '"),
        (
            "return str(seen) + repr({'x': frozenset(seen)})",
            "{'a', 'b', 'c'}{'x': frozenset({'a', 'b', 'c'})}",
        ),
        ("return '%s' % seen + '{}'.format(seen)", "{'a', 'b', 'c'}{'a', 'b', 'c'}"),
        ("found = ['z']; found += seen; return found", ["z", "a", "b", "c"]),
        ("found = ['z']; found[:0] = seen; return found", ["a", "b", "c", "z"]),
        ("def each(): yield from seen\n    return list(each())", ["a", "b", "c"]),
        ("return [first for first, _ in [{'y', 'x'}]]", ["x"]),
        ("(first, _), _ = {'y', 'x'}, 1; return first", "x"),
        ("found = {}; found.update({('b', 1), ('a', 1)}); return list(found)", ["a", "b"]),
        ("return list(dict({('b', 1), ('a', 1)}))", ["a", "b"]),
        ("import itertools; return list(itertools.chain(seen, 'z'))", ["a", "b", "c", "z"]),
        (
            "from collections import deque; found = deque('z'); found.extend(seen); return list(found)",
            ["z", "a", "b", "c"],
        ),
        ("from collections import Counter; return list(Counter(seen))", ["a", "b", "c"]),
        (
            "pairs = {frozenset('ab'), frozenset('bc')}; return [sorted(pair) for pair in list(pairs)]",
            [["a", "b"], ["b", "c"]],
        ),
        (
            "found = [0.5]; found += {17, 8, 9}; return found + list(filter(None, {17, 8, 9}))",
            [0.5, 8, 9, 17, 8, 9, 17],
        ),
    ],
)
def test_sets_have_the_same_order_on_all_replicas(module, body: str, result: object) -> None:
    """Their own order depends on the hash seed of the process, which a test with two replicas cannot show."""
    module("sets", f"@quorate.command\ndef run(self):\n    seen = {{'b', 'c', 'a'}}\n    {body}\n")
    sets = OldMachine(CLASSES["Sets", 1])
    if result is None:
        with pytest.raises(QuorateError, match="cannot return this"):
            sets.call("run")
    else:
        assert sets.call("run") == result


@pytest.mark.parametrize(
    "body",
    [
        "return len('-' * n)",
        "return len(n * [0])",
        "text = '-'; text *= n",
        "return 7 ** n > 0",
        "return pow(7, n) > 0",
        "return 1 << n > 0",
        "return sum(range(n))",
        "return len(list(range(0, -n, -1)))",
        "return len(bytes(n))",
        "return len('-'.ljust(n))",
        "self.rows['a'] = 3; self.rows['a'] **= n",
        "return len(f'{1:>{n}}')",
        "return len(f'{1.5:.{n}f}')",
        "return len(format(1, f'>{n}'))",
        "return len('{:>{}}'.format(1, n))",
        "return len('{:{size}}'.format(1, size=n))",
        "return len('%*d' % (n, 1))",
        "return len('%.*f' % (n, 1))",
        "return len((1).to_bytes(n, 'big'))",
        "return len('\\t'.expandtabs(n))",
        "return len([*range(n)])",
        "rows = []; rows.extend(range(n))",
        "return len(dict.fromkeys(range(n)))",
    ],
)
def test_a_huge_argument_stops_the_call_and_not_the_node(module, body: str) -> None:
    module("huge", f"@quorate.command\ndef run(self, n):\n    {body}\n")
    huge = OldMachine(CLASSES["Huge", 1])
    with pytest.raises(QuorateError, match=r"Huge.run was stopped: a step would make or read \d+ "):
        huge.call("run", 1 << 60)
    huge.call("run", 3)


@pytest.mark.interpreted
def test_an_iterator_without_end_stops_the_call(module, monkeypatch) -> None:
    monkeypatch.setattr(sizes, "SIZE_MAX", 1000)
    module(
        "repeated",
        """
        @quorate.command
        def run(self, n):
            from itertools import repeat
            return [len(list(repeat("a", n))), sum(map(int, range(n))), len(",".join(map(str, range(n))))]
    """,
    )
    repeated = OldMachine(CLASSES["Repeated", 1])
    assert repeated.call("run", 1000) == [1000, 499_500, 3889]
    with pytest.raises(QuorateError, match="run was stopped: a step would read more than 1000 elements"):
        repeated.call("run", 1001)


def test_operators_do_what_they_do_elsewhere(module) -> None:
    module(
        "sums",
        """
        limit = 2
        @quorate.command
        def run(self):
            self.calls = 0
            def key():
                self.calls += 1
                return "a"
            self.rows["a"] = 3
            self.rows[key()] *= 2
            self.rows[key()] **= 2
            self.rows[key()] <<= 1
            items, size = [1, 2], 2.5
            same = items
            same *= 2
            items[1:2] *= 3
            size *= 2
            self.calls *= 10
            small = [-2 * 3 ** 2, 2 ** -1, (1 << 4) * self.limit, "ab" * -1]
            return [self.rows["a"], items, size, self.calls, *small]
    """,
    )
    sums = OldMachine(CLASSES["Sums", 1])
    assert sums.call("run") == [72, [1, 2, 2, 2, 1, 2], 5.0, 30, -18, 0.5, 32, ""]


def test_state_in_attributes_is_warned_of(module) -> None:
    with pytest.warns(UserWarning, match=r"self\.total is forgotten after the call.*StateTable"):
        module("totals", "total = 0\n@quorate.command\ndef run(self):\n    self.total += 1\n")


@pytest.mark.parametrize(
    ("head", "body", "name"),
    [
        ("SEEN = {}", "SEEN['a'] = 1", "SEEN"),
        ("from collections import deque\nSEEN = deque()", "SEEN.append(1)", "SEEN"),
        ("SEEN = {1: 1}\ndef forget(): del SEEN[1]", "forget()", "SEEN"),
        ("", "self.seen['a'] = 1", "self.seen"),
        ("", "Kept.seen.setdefault('a', 1)", "Kept.seen"),
        ("", "def count(seen=[]): seen.append(1)\n    count()", "seen"),
        ("", "def count(*, seen={}): seen['a'] = 1\n    count()", "seen"),
    ],
)
def test_state_outside_of_tables_is_warned_of(module, head: str, body: str, name: str) -> None:
    """A test does not show it, as both of its replicas have the same objects. Nodes lose it one by one."""
    with pytest.warns(UserWarning, match=rf"^{name} is forgotten when the node restarts, .*StateTable"):
        module("kept", f"seen = {{}}\n@quorate.command\ndef run(self):\n    {body}\n", head)


@pytest.mark.parametrize(
    ("power", "is_warned_of"),
    [("x ** 0.5", True), ("x ** -0.5", True), ("x ** (1 / 3)", True), ("x ** 2", False), ("x ** 2.0", False)],
)
def test_a_root_that_depends_on_the_processor_is_warned_of(module, power: str, is_warned_of: bool) -> None:
    with pytest.warns(UserWarning, match="differs in its last digits") if is_warned_of else nullcontext():
        module("powers", f"@quorate.command\ndef run(self, x):\n    return {power}\n")


def test_variables_and_constants_are_not_warned_of(module) -> None:
    module(
        "calm",
        """
        prices = {"a": 1}
        @quorate.command
        def run(self, seen=()):
            SEEN, prices = [], dict(self.prices)
            SEEN.append(1)
            prices["b"] = 2
            self.rows["a"] = prices
            self.rows["b"] = [1]
            self.rows["b"] += [2]
            self.rows["c"] = self.rows["b"].pop()
            return [NAMES[0], self.rows.pop("a")]
    """,
        head="SEEN = {}\nNAMES = ['a']",
    )


def test_other_modules_of_the_project_are_searched_and_warned_of(tmp_path, module, monkeypatch) -> None:
    package = tmp_path / "shop"
    package.mkdir()
    (package / "__init__.py").write_text("from .fees import fee\n")
    (package / "fees.py").write_text(
        "import random, time\ndef fee(): return helped()\ndef helped(): return time.time()\n"
        "def unused(): return random.random()\n"
    )
    (package / "base.py").write_text(
        "import quorate\nfrom .fees import fee\nclass Base(quorate.StateMachine):\n    rates = {}\n"
        "    def rate(self): self.rates['a'] = fee()\n"
    )
    (package / "book.py").write_text("from shop import base\nclass Book(base.Base): pass\n")
    with pytest.warns(UserWarning) as caught:
        assert load_copy("shop.book") == ["Book"]
    found = [(Path(one.filename).name, one.lineno, str(one.message).partition(" ")[0]) for one in caught]
    assert found == [("base.py", 5, "self.rates"), ("fees.py", 3, "time.time")]
    for name in [name for name in sys.modules if name.partition(".")[0] == "shop"]:
        monkeypatch.delitem(sys.modules, name)


def test_a_syntax_error_names_its_line(module) -> None:
    with pytest.raises(BadMachine, match=r"broken\.py, line \d+: '\(' was never closed"):
        module("broken", "total = (1\n")


def spin(wrapped: bool) -> int:
    return sum(1 for _ in iter(int, 1)) if wrapped else 0


class Spinning(quorate.StateMachine):
    rows = quorate.StateTable()

    @quorate.command
    def spin(self) -> None:
        number = 0
        while True:
            number += 1

    @quorate.command
    def use(self) -> int:
        return spin(True)

    @quorate.query
    def ask(self) -> None:
        self.ask()

    @quorate.command
    def count(self) -> int:
        return sum(1 for _ in range(99_000))


class SpinningLater(Spinning):
    NAME = "Spinning"
    VERSION = 2

    @quorate.command
    def count(self) -> int:
        return super().count() + super().count()


@forgetting_classes()
def test_the_steps_of_helpers_queries_and_inherited_methods_count() -> None:
    spinning = OldMachine(Spinning)
    for command in ("spin", "use"):
        with pytest.raises(QuorateError, match=f"{command} was stopped: more than {STEPS_MAX} steps"):
            spinning.call(command)
    with pytest.raises(QuorateError, match="more than 100 calls inside one another"):
        spinning.ask("ask")
    assert [spinning.call("count") for _ in range(2)] == [99_000] * 2, "each call has all steps"
    spinning.kind = SpinningLater
    with pytest.raises(QuorateError, match="more than"):
        spinning.call("count")


def test_an_upgrade_has_all_steps_whatever_was_called_before(module) -> None:
    """Replicas have served different queries, so what those left must not count."""
    module("spent", "@quorate.command\ndef run(self):\n    for _ in range(99_000): pass\n")
    former = CLASSES["Spent", 1]
    later = type("Later", (former,), {"VERSION": 2, "NAME": "Spent", "upgraded": lambda self, _: self.run()})
    spent = OldMachine(former)
    spent.call("run")
    CLASSES["Spent", 2] = OLD_CLASSES["Spent", 2] = spent._kind = later
    spent.call("run")
