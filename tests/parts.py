"""Divides the tests between ``make test``, ``make test-all`` and ``make test-long``, and orders their files.

- ``make test`` runs the tests in ``QUICK_FOLDERS``, except those marked ``slow`` or ``long``. It imports no
  other folder, and no file whose ``pytestmark`` line has ``slow``. So those may need any package.
- ``make test-all`` runs every test without the mark ``long("PART")``. With ``but_first=True``, the first case
  of a parametrized test counts as unmarked.
- ``make test-long`` runs the marked tests. Its part ``seeds`` also repeats every file that imports ``TIMES``,
  with a higher value.

Without ``--part``, pytest runs all tests.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Final

import pytest

QUICK: Final = "quick"
"""The part that ``make test`` runs."""
QUICK_FOLDERS: Final = (
    "tests/smoke",
    "tests/transcripts",
    "tests/unit/primitives",
    "tests/unit/raftgroup",
    "tests/unit/router",
    "tests/unit/shards/replica",
    "tests/unit/shards/storage",
)
ALL: Final = "all"
"""The part that ``make test-all`` runs. It includes ``QUICK``."""
LONG: Final = (
    "releases",
    "planted-bugs",
    "kubernetes",
    "faults",
    "laboratory",
    "scenarios",
    "seeds",
    "languages",
    "gate",
    "pythons",
    "windows",
)
"""The parts that ``make test-long`` runs; docs/develop/testing.md says what each has."""
DURATIONS: Final = Path(__file__).with_name("durations.json")
"""The seconds that each file takes in each command, if that is more than one."""
_ROOT: Final = Path(__file__).parents[1]
_SLOW_FILE: Final = re.compile(r"^pytestmark = .*\bmark\.slow\b", re.MULTILINE)


@cache
def quick_files() -> frozenset[Path]:
    """The test files that ``make test`` imports."""
    found = (file for folder in QUICK_FOLDERS for file in (_ROOT / folder).rglob("test_*.py"))
    return frozenset(file for file in found if not _SLOW_FILE.search(file.read_text(encoding="utf-8")))


def parts_of(item: pytest.Item) -> set[str]:
    """The parts that run a test."""
    mark, case = item.get_closest_marker("long"), getattr(item, "callspec", None)
    if mark is not None:
        if len(mark.args) != 1 or mark.args[0] not in LONG:
            raise pytest.UsageError(f"{item.nodeid}: the mark long needs one of {LONG}, not {mark.args}")
        if mark.kwargs and (mark.kwargs != {"but_first": True} or case is None):
            raise pytest.UsageError(
                f"{item.nodeid}: the mark long takes only but_first=True, and only with parametrize"
            )
        if not mark.kwargs or any(case.indices.values()):
            return {mark.args[0]}
    parts = {ALL, "seeds"} if hasattr(getattr(item, "module", None), "TIMES") else {ALL}
    is_quick = item.path in quick_files() and item.get_closest_marker("slow") is None
    return parts | {QUICK} if is_quick else parts


def named_parts(text: str) -> set[str]:
    """The parts that a value of ``--part`` names."""
    words = text.replace(",", " ").split() or [text]
    names = {part for name in words for part in (LONG if name == "long" else [name])}
    for name in names - {QUICK, ALL, *LONG}:
        raise pytest.UsageError(f"there is no part {name!r}; choose among {', '.join((QUICK, ALL, *LONG))}")
    return names


def _chosen_parts(config: pytest.Config) -> set[str]:
    return named_parts(config.getoption("part"))


def _command(config: pytest.Config) -> str:
    chosen = _chosen_parts(config)
    if chosen == {QUICK}:
        return "test"
    return "test-all" if chosen == {ALL} else "test-long"


def _file(node_id: str) -> str:
    return node_id.partition("::")[0]


def pytest_addoption(parser: pytest.Parser) -> None:
    known = ", ".join((QUICK, ALL, "long", *LONG))
    parser.addoption("--part", default=f"{ALL},long", help=f"only these parts, with commas: {known}")
    parser.addoption("--record-durations", action="store_true", help=f"update {DURATIONS.name}")


def pytest_configure(config: pytest.Config) -> None:
    if _chosen_parts(config) == {QUICK} and config.args_source is config.ArgsSource.TESTPATHS:
        config.args = sorted(map(str, quick_files()))
    if config.getoption("record_durations") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Recorder())


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keeps the chosen parts, with the longest files first. A worker gets the next file when it has finished
    one, so a long file at the end would keep one CPU busy alone."""
    chosen = _chosen_parts(config)
    seconds = json.loads(DURATIONS.read_text())[_command(config)]
    config.hook.pytest_deselected(items=[item for item in items if not chosen & parts_of(item)])
    kept = [item for item in items if chosen & parts_of(item)]
    items[:] = sorted(kept, key=lambda item: (-seconds.get(_file(item.nodeid), 0), item.path))


class _Recorder:
    """Updates the durations of the files that run, if all tests pass."""

    def __init__(self) -> None:
        self._seconds: Final[Counter[str]] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[_file(report.nodeid)] += report.duration

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus != pytest.ExitCode.OK:
            return
        recorded, command = json.loads(DURATIONS.read_text()), _command(session.config)
        found = recorded[command] | {file: round(seconds) for file, seconds in self._seconds.items()}
        recorded[command] = {
            file: seconds
            for file, seconds in sorted(found.items())
            if seconds > 1 and (session.config.rootpath / file).is_file()
        }
        DURATIONS.write_text(json.dumps(recorded, indent=1) + "\n")
