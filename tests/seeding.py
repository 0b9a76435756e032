"""Derives the chance in every test from the run's seed, and shows how to repeat a test that fails."""

from __future__ import annotations

import os
import random
import shlex
from collections.abc import Generator
from typing import Final

import pytest
from trio._core import _run

from quorate.shards.runtime.process.config import SALT_VARIABLE
from tests.compiled import IS_COMPILED
from tests.helpers.chance import SEED, TIMES

_SETTINGS: Final = f"QUORATE_TEST_SEED={SEED} QUORATE_TEST_TIMES={TIMES}"
_UNMARKED: Final = "this test starts nodes: give it the mark cluster"
_SHARED_NODES: Final = frozenset(("node", "quorate_cluster"))
"""Fixtures whose nodes an earlier test may have started."""


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Chooses the salt of new clusters, the order in which trio runs tasks, and the numbers of ``random``.

    A test without the mark ``cluster`` gets a salt that every node refuses. So ``-m "not cluster"`` starts no
    node, in whichever process."""
    is_marked = item.get_closest_marker("cluster") is not None
    if not is_marked and not _SHARED_NODES.isdisjoint(getattr(item, "fixturenames", ())):
        pytest.fail(_UNMARKED, pytrace=False)
    os.environ[SALT_VARIABLE] = f"{SEED:x}" if is_marked else _UNMARKED
    # make fixes the order of sets for the tests. The processes that they start keep random hashes, as in
    # production, so that replicas which depend on that order differ.
    os.environ.pop("PYTHONHASHSEED", None)
    for source in (random, _run._r):
        source.seed(f"{SEED} {item.nodeid}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        arguments = shlex.quote(shlex.quote(report.nodeid).replace("$", "$$"))
        command = f"make {'test-fast' if IS_COMPILED else 'test'} ARGS={arguments}"
        report.sections.append(("to repeat it", f"{_SETTINGS} {command}"))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    """A worker that crashed has left no report of its own."""
    if exitstatus == pytest.ExitCode.TESTS_FAILED:
        terminalreporter.write_line(f"this run had {_SETTINGS}")
