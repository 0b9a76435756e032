"""Each version of a user's state machine converts the rows once, in order."""

from __future__ import annotations

import sys
from importlib import import_module
from itertools import combinations
from textwrap import indent

import pytest

import quorate
from tests.helpers.machine_modules import OLD_LEVEL
from tests.helpers.machine_modules import level as level
from tests.helpers.machine_modules import tested as tested

pytestmark = pytest.mark.slow

FIRST = """
import logging, quorate

class V1(quorate.StateMachine):
    NAME = "Converted"
    log = quorate.StateTable()
    rows = quorate.StateTable()

    def note(self, text):
        self.log[len(self.log)] = text

    def audit(self, number):
        if len(self.rows) < 100:
            self.rows[len(self.rows)] = f"from {number}"

    def branch(self, old):
        if old < 2 <= self.VERSION: self.note(2)
        if old < 3 <= self.VERSION: self.note(3)
        if old < 4 <= self.VERSION: self.note(4)

    def since(self, former):
        for version in range(former + 1, self.VERSION + 1):
            self.note(version)

    @quorate.command
    def noted(self):
        return self.log.values()
"""
PATHS = [(*between, 4) for count in range(3) for between in combinations((2, 3), count)]
BRANCHES = [f"if former < {version}: self.note({version})" for version in (2, 3, 4)]


@pytest.fixture
def upgrade(tested, tmp_path, monkeypatch):
    """Takes a state machine along a path of versions, which have these bodies of ``upgraded``."""
    monkeypatch.syspath_prepend(tmp_path)

    def run(bodies, path, *, derives=True):
        source = FIRST
        for version, body in enumerate(bodies, 2):
            source += f"\nclass V{version}(V{version - 1 if derives else 1}):\n    VERSION = {version}\n"
            is_method = not body or body.startswith("def ")
            source += indent(
                body if is_method else f"def upgraded(self, former):\n{indent(body, ' ')}", "    "
            )
        (tmp_path / "converted.py").write_text(source)
        module = import_module("converted")
        machine = tested(module.V1)
        for version in (1, *path):
            machine.kind = getattr(module, f"V{version}")
            noted = machine.call("noted")
        return noted

    yield run
    del sys.modules["converted"]


def each(body):
    return [body.format(version=version, previous=version - 1) for version in (2, 3, 4)]


STYLES = {
    "plain": each("self.note({version})"),
    "super": each("super().upgraded(former)\nself.note({version})"),
    "guarded": BRANCHES,
    "guarded by equality": each("if former == {previous}: self.note({version})"),
    "guarded, with super": [f"super().upgraded(former=former)\n{branch}" for branch in BRANCHES],
    "each has all branches": ["\n".join(BRANCHES[:count]) for count in (1, 2, 3)],
    "the last has all branches": ["self.note(2)", "self.note(3)", "\n".join(BRANCHES)],
    "one loop for all": ["self.since(former)", "", ""],
    "guarded by its version": each("if former < self.VERSION: self.note({version})"),
    "guarded by a class": each(
        "if former == V{previous}.VERSION and self.log is not None: self.note({version})"
    ),
    "guarded from below": each("if former < {previous}: return\nself.note({version})"),
    "matches": each("match former:\n case {previous}: self.note({version})\n case _: pass"),
    "logged": each("logging.debug('%s from %s', self, former)\nself.note({version})"),
    "audited": each("self.audit(former)\nself.note({version})"),
    "a helper has all branches": ["self.branch(former)", "", ""],
    "records former": each("self.rows['from'] = former\nself.note({version})"),
    "records it by a helper": each("self.note(former + 1)"),
    "fills the limit": each("self.rows.update(dict.fromkeys(range(990)))\nself.note({version})"),
    "overrides a helper": [
        "def upgraded(self, former): self.convert()\ndef convert(self): self.note(2)",
        *each("def convert(self): self.note({version})")[1:],
    ],
}


@pytest.mark.parametrize("path", PATHS, ids=str)
@pytest.mark.parametrize("style", STYLES)
def test_each_conversion_runs_once_in_order(upgrade, style, path):
    assert upgrade(STYLES[style], path) == [2, 3, 4]


@pytest.mark.parametrize("path", PATHS, ids=str)
@pytest.mark.parametrize(
    "style",
    [
        "plain",
        "super",
        "guarded",
        "guarded by its version",
        "matches",
        "audited",
        "logged",
        "records former",
        "records it by a helper",
    ],
)
def test_an_inherited_conversion_does_not_run_again(upgrade, style, path):
    assert upgrade([STYLES[style][0], "", STYLES[style][2]], path) == [2, 4]


@pytest.mark.parametrize("last", ["", "super().upgraded(former)"])
def test_a_method_that_branches_runs_with_the_newest_class(upgrade, last):
    assert upgrade(["if former < 2: self.note(self.VERSION)", last], [3]) == [3]


@pytest.mark.parametrize(
    "repair",
    [
        "if former == 2: self.note(3)\nelse: self.note('both')",
        "self.note(3 if former == 2 else 'both')",
        "self.note({1: 'both', 2: 3}[former])",
    ],
)
@pytest.mark.parametrize(("path", "noted"), [((2, 3, 4), [2, 3]), ((2, 4), [2, 3]), ((4,), ["both"])])
def test_a_branch_for_older_versions_does_not_run_for_a_later_one(upgrade, repair, path, noted):
    assert upgrade(["self.note(2)", repair, ""], path) == noted


def test_an_empty_branch_replaces_a_conversion(upgrade):
    assert upgrade(["self.note(2)", "if former == 1: return\nself.note(3)"], [3]) == []


def test_extending_a_method_that_a_conversion_calls_does_not_repeat_it(upgrade):
    with pytest.warns(UserWarning, match="define upgraded in V3"):
        assert upgrade(["self.note(2)", "def note(self, text): super().note(text)"], [2, 3]) == [2]


def test_a_skipped_version_need_not_be_a_base_class(upgrade):
    assert upgrade(STYLES["plain"], [4], derives=False) == [2, 3, 4]


def test_a_failed_conversion_says_how_to_replace_it(upgrade, level):
    remedy = ".*`if former == 1:`" if level == OLD_LEVEL else "$"  # Later it may be edited.
    with pytest.raises(quorate.QuorateError, match=f"KeyError in V2.upgraded{remedy}"):
        upgrade(["self.rows[0]", "self.note(3)"], [3])


def test_a_branch_for_an_older_version_replaces_the_conversions_in_between(upgrade):
    assert upgrade(["self.rows[0]", "self.note(3)", "if former == 1: self.note('all')"], [4]) == ["all"]


def test_a_conversion_in_parts_replaces_only_the_one_that_was_too_large(upgrade):
    large = "def upgraded(self, former): self.fill()\ndef fill(self): self.since(-3000)"
    in_parts = "def upgraded(self, former): self.after(1, self.fill)\ndef fill(self): pass"
    assert upgrade(["self.note(2)", large, in_parts], [4]) == [2]


def test_an_unrelated_timer_replaces_no_conversion(upgrade):
    with pytest.raises(quorate.QuorateError, match="more than 1000 rows"):
        upgrade(["self.since(-3000)", "self.after(1, self.note, 0)"], [3])
