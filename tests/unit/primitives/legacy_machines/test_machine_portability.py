"""At feature level 15, a user's state machine stores nothing that depends on Python's version or on line
numbers. ``packaging/test_machines_on_pythons.py`` compares real interpreters."""

from __future__ import annotations

import ast
import re

import pytest

import quorate
from quorate.primitives.host.user_machines.guarding import LOG_INTERVAL_MS
from quorate.primitives.types.machine.legacy import steps as machine_steps
from quorate.primitives.types.machine.legacy.loading import load_copy
from quorate.primitives.types.machine.legacy.rewriting import counting
from tests.helpers import ledger
from tests.helpers.drawn_machines.applied import Applied
from tests.helpers.logged_group import LoggedGroup
from tests.helpers.machine_modules import OLD_LEVEL, OldMachine
from tests.helpers.machine_modules import level as level
from tests.helpers.machine_modules import tested as tested

PRICES = [0.1, 0.2, 0.3]
IN_ORDER = [0.1 + 0.2 + 0.3] * 4


def hosted(level=OLD_LEVEL):
    load_copy(ledger.__name__)
    return Applied("Ledger", LoggedGroup(level))


async def failure(host, mistake):
    with pytest.raises(quorate.QuorateError) as caught:
        await host.call("a", 1, 1, "fail", mistake)
    return str(caught.value)


@pytest.fixture
def next_python(monkeypatch):
    """The built-in function rounds differently."""
    builtin = sum
    monkeypatch.setattr("builtins.sum", lambda items, start=0: round(builtin(items, start), 9))


@pytest.mark.parametrize(("level", "sums"), [(14, [0.6] * 4), (15, IN_ORDER)])
async def test_only_old_entries_use_pythons_sum(next_python, level, sums):
    host = hosted(level)
    await host.call("a", 1, 1, "add_later", PRICES)
    await host.wait(1)
    assert await host.call("a", 1, 1, "stored") == await host.call("a", 1, 1, "add", PRICES) == sums


def test_queries_and_conversions_add_like_commands(next_python):
    tested = OldMachine(ledger.Ledger)
    assert tested.call("add", PRICES) == tested.ask("sums", PRICES) == IN_ORDER
    tested.kind = ledger.Ledger2
    assert tested.call("stored")[0] < 1
    assert not hasattr(ledger, "sum")


@pytest.mark.parametrize("level", [14, 15])
@pytest.mark.parametrize(
    "source",
    [
        "def sum(items): return 7\nvalue = sum([1])",
        "from math import fsum as sum\nvalue = sum([0.1] * 10)",
        "value = [sum for sum in (1, 2)], (lambda sum: sum)(3)",
        "class Own:\n    add = sum\nvalue = Own().add([1, 2])",
        "value = sum([]), sum([True]), sum([-0.0]), sum([[1], [2]], []), sum({1: 2}, start=3)",
        "value = sum, sum.__name__, type(sum).__name__",
        "'Text'\nfrom __future__ import annotations\nvalue = __doc__",
    ],
)
def test_the_name_sum_keeps_its_meaning(source, level):
    plain, counted = {}, {"__steps__": machine_steps}
    machine_steps.begin(level)
    exec(source, plain)
    exec(compile(counting(ast.parse(source)), "<source>", "exec"), counted)
    assert repr(counted["value"]) == repr(plain["value"])


@pytest.mark.parametrize(
    ("mistake", "old", "new"),
    [
        ("key", r"KeyError in Ledger.fail, line \d+", "KeyError in Ledger.fail"),
        ("json", r"JSONDecodeError in Ledger.fail, line \d+", "ValueError in Ledger.fail"),
        ("cancelled", r"CancelledError in Ledger.fail, line \d+", "CancelledError in Ledger"),
        ("surrogate", ".* cannot be stored: .+", "TypeError in Ledger.fail: the value cannot be stored"),
        ("surrogate key", ".* Unicode text: .+", "TypeError in Ledger.fail: the key is not Unicode text"),
    ],
)
async def test_only_old_entries_store_lines_and_pythons_words(mistake, old, new):
    assert re.fullmatch(old, await failure(hosted(14), mistake))
    assert await failure(hosted(15), mistake) == new


@pytest.mark.parametrize(("mistake", "name"), [("json", "JSONDecodeError"), ("cancelled", "CancelledError")])
async def test_the_log_has_the_line_without_repeating_it_for_each_call(mistake, name):
    host = hosted()
    for pause_ms in (0, 1, LOG_INTERVAL_MS):
        host.group.advance(pause_ms)
        await failure(host, mistake)
    first, _ = host.group.applier.comparing.warnings
    assert re.fullmatch(rf"the machine a: a command failed: {name} in Ledger.fail, line \d+", first)


def test_a_query_names_the_line(tested):
    with pytest.raises(quorate.QuorateError, match=r"KeyError in Ledger.look, line \d+"):
        tested(ledger.Ledger).ask("look")
