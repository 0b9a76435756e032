"""``python -m tests.mutations.quick``: plants the bugs of ``sample.py``, and tries what must notice them.

Each try is a fork of one process, so only the tests are imported again. It prints each bug with 1 if it was
noticed, else 0.
"""

from __future__ import annotations

import os
import sys
from itertools import islice
from typing import Final, NamedTuple

import pytest

from tests.helpers.chance import TIMES
from tests.mutations.bugs import planted
from tests.mutations.sample import SAMPLE
from tests.mutations.seeds import first_failure
from tests.mutations.suites import ROOT, SUITES, Files, Seeds

OF_A_SUITE: Final = 2 * TIMES
"""So many bugs of each suite are tried, so that each is known to notice some."""
SEEDS_TRIED: Final = 20
"""Several seeds, because a change of the simulated world changes the run of each."""


class Row(NamedTuple):
    """A planted bug, and what must notice it."""

    name: str
    suite: str
    what: str | int
    """The name of a test, or a seed."""


def quick_rows() -> list[Row]:
    """The first bugs of each suite in the sample."""
    return [
        Row(name, suite, what)
        for suite, bugs in SAMPLE.items()
        for name, what in islice(bugs.items(), OF_A_SUITE)
    ]


def is_noticed(row: Row) -> bool:
    """Whether the suite still notices the bug, by the same test or by the same seed or one of the next."""
    suite = SUITES[row.suite]
    if isinstance(suite, Seeds):
        with planted(row.name):
            return first_failure(suite, SEEDS_TRIED, first=int(row.what)) is not None
    code = pytest.main(
        [
            "-x",
            "-q",
            "--tb=no",
            "--assert=plain",  # Quorate's plugin is already imported, and rewriting it would fail.
            "-p",
            "no:cacheprovider",
            "-p",
            "tests.mutations.plugin",
            "--mutation",
            row.name,
            "-k",
            f"{row.what} and ({suite.words})",
            *_files_with(str(row.what), suite),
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
            os._exit(0 if is_noticed(row) else 1)  # An exception ends the child with 1, too.
        _, status = os.waitpid(child, 0)
        print(row.name, int(status == 0), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
