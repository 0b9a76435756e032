"""Lets a run pass only if every test that it collected has run to its end.

pytest and xdist alone end with code 0 if a worker dies while it imports the tests, if a worker cannot send
the report of its last test, or if a test calls ``pytest.exit(returncode=0)``.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import pytest

_NAMED_MAX: Final = 5


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput") and not config.getoption("collectonly"):
        config.pluginmanager.register(_Unfinished())


class _Unfinished:
    """The tests that are collected and have not ended, in the process that reports."""

    def __init__(self) -> None:
        self._tests: Final[set[str]] = set()
        self._has_lost_worker = False

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._tests.update(item.nodeid for item in session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        self._tests.update(ids)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, error: object) -> None:
        self._has_lost_worker |= error is not None

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self._tests.discard(report.nodeid)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.OK and (self._tests or self._has_lost_worker):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._tests:
            named = ", ".join(sorted(self._tests)[:_NAMED_MAX])
            terminalreporter.write_line(f"{len(self._tests)} tests did not finish, such as {named}", red=True)
