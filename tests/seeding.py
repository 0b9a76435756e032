"""Derives the chance in every test from the run's seed, and shows that seed when a test fails."""

from __future__ import annotations

import os
import random
from collections.abc import Generator

import pytest
from trio._core import _run

from quorate.shards.process.config import SALT_VARIABLE
from tests.helpers.chance import SEED, TIMES


def pytest_configure(config: pytest.Config) -> None:
    """Fixes the order of sets in the workers of a parallel run. The processes that tests start keep random
    hashes, as in production, so that replicas which depend on that order differ."""
    if hasattr(config, "workerinput"):
        os.environ.pop("PYTHONHASHSEED", None)
    elif config.getoption("dist", "no") != "no":
        os.environ["PYTHONHASHSEED"] = str(SEED)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Chooses the salt of new clusters, the order in which trio runs tasks, and the numbers of ``random``.

    A test without the mark ``cluster`` gets a salt that every node refuses. So ``-m "not cluster"`` starts no
    node, in whichever process."""
    is_marked = item.get_closest_marker("cluster") is not None
    os.environ[SALT_VARIABLE] = f"{SEED:x}" if is_marked else "tests that start nodes need the mark cluster"
    for source in (random, _run._r):
        source.seed(f"{SEED} {item.nodeid}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        report.sections.append(("to repeat it", f"QUORATE_TEST_SEED={SEED} QUORATE_TEST_TIMES={TIMES}"))
    return report
