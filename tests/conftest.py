"""Fixtures for tests in several folders."""

from __future__ import annotations

import gc
import signal
from collections.abc import Iterator
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

import pytest
import structlog
from hypothesis import HealthCheck, settings

from tests.helpers.devprocess import ROOT, Run, quorate
from tests.helpers.ports import release_ports
from tests.helpers.progress import silence_progress

if TYPE_CHECKING:
    from quorate.testing import Cluster, Node

pytest_plugins = [
    "tests.completeness",
    "tests.parts",
    "tests.refinements",
    "tests.seeding",
    "tests.time_limit",
]

for _number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
    if signal.getsignal(_number) is signal.SIG_IGN:
        # As under nohup, or in the background of a script. A handler is not inherited, so what tests start
        # gets the signal, while this process goes on without it.
        signal.signal(_number, lambda *_: None)

if find_spec("quorate.ops.generators") is None:  # A wheel lacks them, and some tests import them.
    import_module("quorate.ops").__path__.append(str(ROOT / "ops"))

gc.set_threshold(20_000)  # With Python's own, collections take up to an eighth of the tests' time.


def pytest_collection_finish() -> None:
    """Spares later garbage collections what all tests together have imported."""
    gc.collect()
    gc.freeze()


settings.register_profile(
    "seeded", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("seeded")
"""Each run tries the same examples. ``--hypothesis-profile default`` tries others."""


@pytest.fixture(autouse=True)
def _structlog_as_before() -> Iterator[None]:
    """``capture_logs`` leaves structlog configured, which later tests in this process would notice."""
    yield
    structlog.reset_defaults()


@pytest.fixture(scope="session", autouse=True)
def _no_progress_lines() -> None:
    silence_progress()


@pytest.fixture(scope="module", autouse=True)
def _ports_released() -> Iterator[None]:
    yield
    release_ports()


@pytest.fixture(scope="session")
def quorate_cluster() -> Iterator[Cluster]:
    """Replaces the plugin's cluster, whose balancer would undo one test's failover during the next test."""
    from tests.helpers.steady import steady_cluster

    with steady_cluster() as running:
        yield running


@pytest.fixture
def interrupts_heeded() -> Iterator[None]:
    """Raises KeyboardInterrupt for interrupts, as in a program started from a terminal."""
    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, former)


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    """A cluster of one node for the tests of a file."""
    from tests.helpers.steady import steady_cluster  # Which tests of single parts need not load.

    with steady_cluster(1) as running:
        yield running.nodes[0]


@pytest.fixture
def run(node: Node, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Runs a command line in this process. Returns its exit code, standard output and standard error.

    ``lock run`` and ``election run`` adopt orphaned processes, so they run in a process of their own."""
    from quorate.ops.cli import app

    monkeypatch.setenv("QUORATE_URL", node.url)

    def call(*tokens: str) -> tuple[int, str, str]:
        if tokens[1:2] == ("run",):
            done = quorate(*tokens, url=node.url)
            return done.returncode, done.stdout, done.stderr
        code = app.run(tokens)
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return call


@pytest.fixture(scope="module")
def short_ranges() -> Iterator[None]:
    """Histories drop even two rows as a range, as tests with small histories need it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("quorate.primitives.host.partitions.history.RANGE_DELETE_ROWS_MIN", 2)
        yield
