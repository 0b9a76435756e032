"""Classes with ``version=``: their declarations, conversions, rows and queries."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from itertools import combinations

import pytest

import quorate
import quorate.testing
from quorate.primitives.types.machine.loading import CLASSES, BadMachine
from tests.helpers.machine_modules import module as module
from tests.helpers.machine_modules import tested as tested

STEPS = r"lacks version=.*add version=1.*from_1\(self\).*copy a row before changing it"


class Trail(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    def note(self, text):
        self.rows.setdefault("notes", []).append(text)

    @quorate.command
    def touch(self):
        pass

    @quorate.query
    def row(self, key):
        return self.rows.get(key)


class Trail2(Trail, version=2):
    def from_1(self):
        self.note("1 to 2")


class Trail3(Trail2, version=3):
    def from_2(self):
        self.note(f"2 to {self.VERSION}")


class Trail4(Trail3, version=4):
    def from_3(self):
        self.note(f"3 to {self.VERSION}")


class Trail5(Trail4, version=5):
    def from_4(self):
        self.note("lost")
        raise KeyError


class Trail6(Trail5, version=6):
    def from_5(self):
        self.note("5 to 6")

    def from_4(self):
        self.note("4 to 6")


class Grid(Trail4, version=1):
    @quorate.command
    def fill(self, count):
        for _ in range(3):
            for key in range(count):
                self.rows[key] = []
                self.rows[key].append(key)

    @quorate.command
    def spoil(self):
        self.rows[0].append(0)
        self.rows[1].append((1, 2))

    @quorate.query
    def hide(self):
        self.rows[0].clear()
        return self.rows[0]


@pytest.mark.parametrize(
    "path", [path for count in range(4) for path in combinations((Trail2, Trail3, Trail4), count)]
)
def test_each_conversion_runs_once_whichever_versions_are_skipped(tested, path):
    trail = tested(Trail)
    for trail.kind in (Trail, *path, Trail6):
        trail.call("touch")
    assert trail.ask("row", "notes") == ["1 to 2", "2 to 3", "3 to 4", "4 to 6"]


def test_a_failed_conversion_undoes_the_earlier_ones(tested):
    trail = tested(Trail3)
    trail.upgrade()
    trail.kind = Trail5
    with pytest.raises(quorate.QuorateError, match=r"KeyError in Trail5\.from_4$"):
        trail.upgrade()
    trail.kind = Trail3
    assert (trail.upgrade(), trail.ask("row", "notes")) == (3, None)


def test_a_class_refuses_to_query_older_rows(tested):
    trail = tested(Trail)
    trail.call("touch")
    trail.kind = Trail3
    with pytest.raises(quorate.UpgradeNeeded, match=r"machine\.upgrade\(\).*--kind Trail:3"):
        trail.ask("row", "notes")
    assert (trail.upgrade(), trail.ask("row", "notes")) == (3, ["1 to 2", "2 to 3"])


def test_a_row_counts_once_however_often_a_call_changes_it(tested):
    grid = tested(Grid)
    grid.call("fill", 1)
    grid.call("fill", 1000)
    assert grid.ask("row", 999) == [999]
    with pytest.raises(quorate.QuorateError, match="in parts"):
        grid.call("fill", 1001)


def test_neither_a_query_nor_a_failed_command_stores_its_changes(tested):
    grid = tested(Grid)
    grid.call("fill", 2)
    assert grid.ask("hide") == []
    with pytest.raises(quorate.QuorateError, match=r"self\.rows\[1\].*tuple"):
        grid.call("spoil")
    assert grid.ask("row", 0) == [0]


DEFAULT = {"tags": []}


class Tags(Trail, version=1):
    @quorate.command
    def tag(self, key, fails=False):
        self.rows[key] = dict(DEFAULT)
        self.rows[key]["tags"].append(key)
        if fails:
            raise KeyError
        return self.rows[key]

    @quorate.command
    def later(self, key, fails):
        self.after(1, self.tag, key, fails)

    @quorate.command
    def set(self, value):
        self.rows.setdefault("row", [None])[0] = value


class Tags2(Tags, version=2):
    def from_1(self):
        self.tag("converted")


@pytest.mark.parametrize("fails", [False, True])
def test_no_call_leaves_a_rows_change_in_the_constant_that_it_came_from(tested, fails):
    tags = tested(Tags)
    tags.call("later", "timer", fails)
    for call in (lambda: tags.call("tag", "command", fails), lambda: tags.advance(1), lambda: tags.retry(1)):
        with suppress(quorate.QuorateError):
            call()
        assert tags.kind.tag.__globals__["DEFAULT"] == {"tags": []}
    tags.kind = Tags2
    assert tags.call("tag", "last") == tags.ask("row", "last") == {"tags": ["last"]}
    assert tags.ask("row", "converted") == {"tags": ["converted"]}


def test_a_change_to_an_equal_value_or_a_date_is_stored(tested):
    tags, dates = tested(Tags), [datetime(2027, 1, day, tzinfo=UTC) for day in (1, 2)]
    for value in (0, False, 0.0, -0.0, {"a": 1, "b": 2}, {"b": 2, "a": 1}, *dates):
        tags.call("set", value)
        assert repr(tags.ask("row", "row")) == repr([value])


def nothing(self):
    pass


@pytest.mark.parametrize(
    ("base", "version", "body", "error"),
    [
        (Trail3, None, {}, "lacks version=: write version=4"),
        (Trail3, 4, {}, "lacks from_3"),
        (Trail3, 4, {"from_3": nothing, "touch": nothing}, "touch overrides a command: mark it"),
        (Trail3, 5, {"from_4": nothing}, "from Trail3, which is version 3"),
        (Trail3, 3, {"from_2": nothing}, "from Trail3, which is version 3"),
        (Trail3, "4", {}, "version='4'"),
        (quorate.StateMachine, 0, {}, "version=0"),
        (quorate.StateMachine, 2, {"from_1": nothing}, "derive it from the class of version 1"),
        (Trail3, 4, {"from_3": nothing, "upgraded": nothing}, "cannot define upgraded"),
        (Trail3, 4, {"from_3": nothing, "VERSION": 4}, "cannot define VERSION"),
        (Trail3, 4, {"from_3": nothing, "_view": nothing}, "cannot define _view: rename"),
        (Trail3, 4, {"from_3": nothing, "NAME": "Other"}, "is a version of Trail"),
        (Trail3, 4, {"from_3": nothing, "from_4": nothing}, "from_4 names no version before 4"),
        (Trail3, 4, {"from_3": lambda self, former: None}, "gets no arguments"),
        (Trail3, 4, {"from_3": lambda self: (yield)}, "without `yield`"),
    ],
)
def test_a_wrong_declaration_is_refused_with_its_remedy(base, version, body, error):
    with pytest.raises(TypeError, match=error):
        type("Next", (base,), body, version=version)


def test_a_class_with_two_possible_previous_versions_must_say_its_name():
    other = type("Other", (quorate.StateMachine,), {}, version=1)
    with pytest.raises(TypeError, match="Other or Grid: set NAME"):
        type("Next", (other, Grid), {"from_1": nothing}, version=2)
    assert type("Next", (other, Grid), {"from_1": nothing, "NAME": "Grid"}, version=2).NAME == "Grid"
    assert type("Next", (other, Trail3), {"from_3": nothing}, version=4).NAME == "Trail"


def test_a_base_without_the_keyword_is_a_mixin_and_no_previous_version():
    mixin = type("Mixin", (quorate.StateMachine,), {})
    assert type("Next", (mixin, Grid), {"from_1": nothing}, version=2).NAME == "Grid"
    assert type("Next", (mixin, Trail3), {"from_3": nothing}, version=4).NAME == "Trail"
    with pytest.raises(TypeError, match=f"Mixin {STEPS}"):
        type("Next", (mixin, Grid), {"from_1": nothing, "NAME": "Mixin"}, version=2)


@pytest.mark.parametrize(
    "source",
    [
        "class Old(StateMachine): pass",
        "class Old(StateMachine): pass\nclass Other(StateMachine, version=1): pass",
        "class Old(StateMachine): pass\nclass Next(Old, version=2):\n def from_1(self): pass",
        "class Old(StateMachine): VERSION = 2\nclass Next(Old, version=3):\n def from_2(self): pass",
        "class Old(StateMachine): VERSION = 2\nclass Next(Old, version=1): pass",
        "class Old(StateMachine):\n def upgraded(self, former): pass\nclass Next(Old, version=1): pass",
    ],
)
def test_a_module_with_a_state_machine_without_the_keyword_is_refused(module, source):
    before = dict(CLASSES)
    with pytest.raises(BadMachine, match=f"Old {STEPS}"):
        module("mixed", "", f"from quorate import StateMachine\n{source}")
    assert before == CLASSES


def test_a_base_class_without_the_keyword_shares_its_tables_and_methods(module, tested):
    source = """
class Counting(quorate.StateMachine):
    counts = quorate.StateTable()
    @quorate.command
    def count(self):
        self.counts[0] = self.counts.get(0, 0) + 1
        return self.counts[0]
class Visits(Counting, version=1): pass
"""
    assert module("shared", "", source) == ["Shared", "Visits"]
    assert ("Counting", 1) not in CLASSES
    visits = tested(CLASSES["Visits", 1])
    assert [visits.call("count"), visits.call("count")] == [1, 2]


def test_a_test_and_a_client_refuse_a_class_without_the_keyword(tested):
    old = type("Old", (quorate.StateMachine,), {})
    with pytest.raises(TypeError, match=f"Old {STEPS}"):
        quorate.testing.machine(old)
    with pytest.raises(TypeError, match=f"Old {STEPS}"):
        tested(Trail).kind = old
    with pytest.raises(TypeError, match=f"Old {STEPS}"):
        quorate.Machine(None, "", "old", kind=old)
