"""Fixtures for tests in several folders."""

from __future__ import annotations

import gc
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest
import structlog
from hypothesis import HealthCheck, settings

from tests.helpers.devprocess import ROOT, Run, quorate
from tests.time_limit import pytest_runtest_protocol as pytest_runtest_protocol

if TYPE_CHECKING:
    from quorate.testing import Node

for _number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
    if signal.getsignal(_number) is signal.SIG_IGN:
        # As under nohup, or in the background of a script. A handler is not inherited, so what tests start
        # gets the signal, while this process goes on without it.
        signal.signal(_number, lambda *_: None)

gc.set_threshold(20_000)  # With Python's own, collections take up to an eighth of the tests' time.

_LONG: Final = (
    "compat/test_equal_replicas", "mutations/test_planted_bugs", "cluster/test_growth_run",
    "cluster/test_kubernetes_controller", "cluster/test_faults_on_processes", "compat/test_upgrade",
    "cluster/test_kubernetes_pods", "simulation/test_faults", "docs/test_examples",
    "cluster/test_example_programs", "docs/test_adding_a_primitive", "cluster/test_restored_clusters",
    "simulation/test_streams_tier", "docs/test_operators_guide", "simulation/test_seed_files",
    "testing/test_plugin", "compat/test_former_release", "cluster/test_quota_commands",
    "packaging/test_installed", "blocking/test_processes", "simulation/test_primitives_world",
    "cluster/test_bench_run", "cluster/test_filled_disks", "cluster/test_access",
    "cluster/test_lock_contenders", "cluster/test_founding_processes", "cluster/test_switching_to_tls",
    "docs/test_etcd_page", "cluster/test_etcd_clients", "cluster/test_etcd_answers",
)  # fmt: skip
"""The files that take longest, in the order in which they run. Some compute while others wait."""


def pytest_configure(config: pytest.Config) -> None:
    """Lets each worker of a parallel run begin with another file when it imports the tests. The first import
    compiles a file, which takes most of the time before the first test, and the others find the bytecode."""
    worker: dict[str, Any] | None = getattr(config, "workerinput", None)
    if worker is None or any("::" in place for place in config.args):
        return
    places = [Path(place).absolute() for place in config.args]
    found = {file for place in places for file in (place.rglob("test_*.py") if place.is_dir() else [place])}
    files = sorted(found)
    first = len(files) * int(worker["workerid"].removeprefix("gw")) // worker["workercount"]
    config.args = [str(file) for file in (*files[first:], *files[:first])]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Runs the longest files first, and then the other tests of real processes. `make test` gives each worker
    the next file when it is done with one, so a long file at the end would keep one processor busy alone."""
    order = {ROOT / "tests" / f"{name}.py": at for at, name in enumerate(_LONG)}
    cluster = ROOT / "tests" / "cluster"
    items.sort(key=lambda item: (order.get(item.path, len(order) + (item.path.parent != cluster)), item.path))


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


@pytest.fixture
def interrupts_heeded() -> Iterator[None]:
    """Raises KeyboardInterrupt for interrupts, as in a program started from a terminal."""
    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, former)


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    """A cluster of one node for the tests of a file."""
    from quorate.testing import cluster  # Which tests of single parts need not load.

    with cluster(1) as running:
        yield running.nodes[0]


@pytest.fixture
def run(node: Node, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Runs a command line in this process. Returns its exit code, standard output and standard error.

    ``lock run`` and ``election run`` adopt orphaned processes, so they run in a process of their own."""
    from quorate.ops import app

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
        patch.setattr("quorate.primitives.host.history.SWEPT_MIN", 2)
        yield
