"""The names, signatures and paths that ``docs/reference/compatibility.md`` promises are all there."""

from __future__ import annotations

import re
import tomllib
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.compat.public_api import COMMAND, COMPILED, MODULES, Api, breaks, describe, is_compatible, recorded
from tests.compiled import IS_COMPILED

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "reference" / "compatibility.md").read_text(encoding="utf-8")
PATHS = re.findall(r"`(quorate(?:\.\w+)+(?::\w+)?)`", PAGE)


def current() -> Api:
    return {name: text for module in MODULES for name, text in describe(module).items()}


def test_no_public_name_is_gone_or_has_changed_incompatibly() -> None:
    promised, now = recorded(), current()
    if IS_COMPILED:
        # A compiled error keeps what its constructor sets in the instance's dict, where no class shows it.
        for name, text in promised.items():
            if text == "attribute" and now.get(f"{name.rpartition('.')[0]}.__init__") == COMPILED:
                now.setdefault(name, text)
    broken = "\n".join(breaks(promised, now))
    assert not broken, f"programs rely on these; see docs/reference/compatibility.md:\n{broken}"


@pytest.mark.interpreted
def test_every_addition_is_recorded() -> None:
    added = "\n".join(sorted(" ".join(line) for line in current().items() - recorded().items()))
    assert not added, f"give plumbing an underscore, and record the rest with {COMMAND}:\n{added}"


@pytest.mark.parametrize(
    ("before", "now", "is_fine"),
    [
        ("def(a)", "def(a, b=1, *more, c=None, **options)", True),
        ("def(a, *, b, c=1)", "def(a=0, c=1, *, b=2)", True),
        ("def(a, /, *b, **c)", "def(x, /, *y, **z)", True),
        ("class()", "class(Exception)", True),
        ("def(a)", "def(a, b)", False),
        ("def(a)", "def(b)", False),
        ("def(a, b)", "def(b, a)", False),
        ("def(a, b=1)", "def(a, *, b=1)", False),
        ("def(a, *, b=1)", "def(a, **options)", False),
        ("def(*a)", "def(b=1, *a)", False),
        ("def(**options)", "def()", False),
        ("def(a=1)", "def(a=2)", False),
        ("def(a=1)", "def(a)", False),
        ("def()", "async def()", False),
        ("def()", "attribute", False),
        ("class(Unavailable, Exception)", "class(Exception)", False),
    ],
)
def test_a_change_is_judged_by_the_calls_that_it_breaks(before: str, now: str, is_fine: bool) -> None:
    assert is_compatible(before, now) is is_fine


def test_every_path_and_program_on_the_page_exists() -> None:
    for path in PATHS:
        module, _, name = path.partition(":")
        assert find_spec(module) is not None, path
        assert not name or hasattr(import_module(module), name), path
    programs = re.findall(r"`(\w+)`", PAGE.partition("`NAME` is")[2].partition("\n\n")[0])
    assert programs == sorted(path.stem for path in ROOT.glob("bench/[!_]*.py"))


def test_every_entry_point_is_on_the_page() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    groups = (project["scripts"], *project["entry-points"].values())
    assert {path for group in groups for path in group.values()} <= set(PATHS)
