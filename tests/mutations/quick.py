"""``python -m tests.mutations.quick``: plants bugs that were noticed quickly, and tries what noticed them.

It reads ``noticed.md``, the table that ``python -m tests.mutations`` wrote. Each try is a fork of one
process, so only the tests are imported again. It prints each bug with 1 if it was noticed, else 0.
"""

from __future__ import annotations

import os
import re
import sys
from itertools import groupby, islice
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from tests.helpers.chance import TIMES
from tests.mutations.bugs import planted
from tests.mutations.seeds import first_failure
from tests.mutations.suites import ROOT, SUITES, Files, Seeds

PAGE: Final = Path(__file__).with_name("noticed.md")
BEGIN: Final = "<!-- planted bugs -->"
END: Final = "<!-- end of planted bugs -->"
QUICK_SECONDS: Final = 2.0
"""Bugs that took longer to notice are skipped here."""
OF_A_SUITE: Final = 2 * TIMES
"""So many bugs of each suite are tried, so that each is known to notice some."""
SEEDS_TRIED: Final = 20
"""Several seeds, because a change of the simulated world changes the run of each."""
_ROW: Final = re.compile(r"\| ([\w-]+) \| .+ \| .+ \| (?:([\w-]+), (.+)|\*\*nothing\*\*) \| ([\d.]+) \|")
_TEST: Final = re.compile(r"`(?:.*::)?(test_\w+)")
_SEED: Final = re.compile(r"seed (\d+)")


class Row(NamedTuple):
    """A planted bug, and what noticed it."""

    name: str
    suite: str
    what: str
    """A test in backquotes, or a seed."""
    seconds: float


def rows() -> list[Row]:
    """The rows of the table."""
    table = PAGE.read_text(encoding="utf-8").partition(BEGIN)[2].partition(END)[0]
    return [Row(name, suite, what, float(took)) for name, suite, what, took in _ROW.findall(table)]


def quick_rows() -> list[Row]:
    """Rows of bugs that were noticed quickly: the first ones of each suite."""
    by_suite = attrgetter("suite")
    quick = sorted((row for row in rows() if row.suite and row.seconds <= QUICK_SECONDS), key=by_suite)
    return [row for _, of_suite in groupby(quick, by_suite) for row in islice(of_suite, OF_A_SUITE)]


def is_noticed(row: Row) -> bool:
    """Whether the suite still notices the bug, by the same test or by the same seed or one of the next."""
    suite = SUITES[row.suite]
    if isinstance(suite, Seeds):
        seed = _SEED.search(row.what)
        with planted(row.name):
            return first_failure(suite, SEEDS_TRIED, first=int(seed[1]) if seed else None) is not None
    test = _TEST.search(row.what)
    if test is None:
        return False
    code = pytest.main(
        [
            "-x",
            "-q",
            "--tb=no",
            "-p",
            "no:cacheprovider",
            "-p",
            "tests.mutations.plugin",
            "--mutation",
            row.name,
            "-k",
            f"{test[1]} and ({suite.words})",
            *_files_with(test[1], suite),
        ]
    )
    return code == pytest.ExitCode.TESTS_FAILED


def _files_with(test: str, suite: Files) -> list[str]:
    """The files of a suite that have the test, so that no others are imported."""
    text = f"def {test}("
    return [path for path in suite.paths if not (ROOT / path).is_file() or text in (ROOT / path).read_text()]


def main() -> int:
    """The command line."""
    for row in quick_rows():
        child = os.fork()
        if not child:
            quiet = os.open(os.devnull, os.O_WRONLY)
            os.dup2(quiet, 1)
            os.dup2(quiet, 2)
            os._exit(1 if is_noticed(row) else 0)
        _, status = os.waitpid(child, 0)
        print(row.name, os.waitstatus_to_exitcode(status), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
