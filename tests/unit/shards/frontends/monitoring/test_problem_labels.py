"""No label of ``quorate_health_problem`` holds a measurement, so that an alert's wait can end."""

import ast
from types import SimpleNamespace

import pytest

from quorate.shards.engine.health.wording import Reason, format_groups, mask_numbers
from quorate.shards.frontends.monitoring.metrics import FAMILIES
from tests.helpers.devprocess import ROOT

SOURCES = [
    *sorted((ROOT / "shards/engine/health").glob("*.py")),
    ROOT / "shards/engine/balancing/slow_nodes.py",
    ROOT / "shards/frontends/monitoring/health.py",
]


def fill(text, number):
    """Puts ``number`` into each field of an f-string that begins a word, unless it names a group."""
    filled = ""
    for part in text.values:
        if isinstance(part, ast.Constant):
            filled += part.value
        else:
            is_number = filled[-1:] in ("", " ", "(") and not filled.lower().endswith("group ")
            filled += number if is_number else "x"
    return filled


def test_no_figure_in_any_problem_changes_its_labels():
    trees = [ast.parse(path.read_text(encoding="utf-8")) for path in SOURCES]
    texts = [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.JoinedStr)]
    assert len(texts) > 80
    for text in texts:
        labels = {mask_numbers(fill(text, number)) for number in ("7", "12,345", "0.25")}
        assert len(labels) == 1, labels


@pytest.mark.parametrize(
    "text",
    ["n3 is slow.", "Group 3 waits for group 12.", "no answer from 10.0.0.12:7400", "on 2026-01-04 22:10"],
)
def test_names_stay_in_the_labels(text):
    assert mask_numbers(text) == text


@pytest.mark.interpreted
def test_problems_that_differ_only_in_figures_are_one_series():
    (family,) = [one for one in FAMILIES if one.name == "health_problem"]
    health = [Reason("bad", f"{format_groups(range(count))} lag.", f"Wait {count} s.") for count in (2, 9)]
    assert family.read(SimpleNamespace(health=health)) == [(("bad", "N groups lag.", "Wait N s."), 1)]
