"""Runs the tests on the installed, compiled wheel, for ``make test-all``, ``test-long`` and ``test-fast``.

Tests marked ``interpreted`` replace a part of the core, or call it with stand-ins, which compiled code does
not allow. They run in workers with the interpreter of an editable installation, if the arguments name one::

    --tx 4*popen --tx popen//python=.venv/bin/python --dist loadfile --max-worker-restart=0
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import pytest

IS_COMPILED: Final = find_spec("quorate__mypyc") is not None
_ROOT: Final = Path(__file__).parents[1]
_OPTIONS: Final = [
    # The checkout comes after the installed packages, and this module checks that.
    "--override-ini=pythonpath=",
    "-p",
    "tests.compiled",
]


def has_interpreted_tests(file: Path) -> bool:
    """Whether the workers on the sources import this file of tests."""
    return "mark.interpreted" in file.read_text(encoding="utf-8")


def pytest_configure(config: pytest.Config) -> None:
    """Chooses the files that a worker imports, and lets each worker begin with another one. The first import
    compiles a file, which takes most of the time before the first test, and the others find the bytecode."""
    worker: dict[str, Any] | None = getattr(config, "workerinput", None)
    is_narrowed = config.getoption("ignore") or config.getoption("ignore_glob")
    if worker is None or config.args_source is not config.ArgsSource.TESTPATHS or is_narrowed:
        return
    found = sorted((_ROOT / "tests").rglob("test_*.py"))
    files = [file for file in found if IS_COMPILED or has_interpreted_tests(file)]
    first = len(files) * int(worker["workerid"].removeprefix("gw")) // worker["workercount"]
    config.args = [str(file) for file in (*files[first:], *files[:first])]


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keeps the tests that belong to the installation of this process."""

    def is_ours(item: pytest.Item) -> bool:
        return (item.get_closest_marker("interpreted") is None) is IS_COMPILED

    others = [item for item in items if not is_ours(item)]
    for file in {item.path for item in others}:
        if IS_COMPILED and not has_interpreted_tests(file):
            raise pytest.UsageError(f"{file}: write pytest.mark.interpreted, or no worker finds these tests")
    config.hook.pytest_deselected(items=others)
    items[:] = filter(is_ours, items)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if not any("python=" in spec for spec in config.getoption("tx")):
        terminalreporter.write_line('tests marked interpreted were left out; make test ARGS="…" runs them')


def pytest_collection_finish() -> None:
    """Fails if the tests, all imported now, took a module from the checkout instead of the installation."""
    if not IS_COMPILED:
        return
    from quorate.primitives.wire import codec  # after pytest's own plugin of Quorate

    place = Path(codec.__file__).parents[2]
    modules = [(name, getattr(module, "__file__", None)) for name, module in sys.modules.items()]
    foreign = [
        file
        for name, file in modules
        if file is not None and name.startswith("quorate.") and not Path(file).is_relative_to(place)
        if not name.startswith("quorate.ops.generators")
    ]
    if foreign or codec.__file__.endswith(".py"):
        raise pytest.UsageError(f"these are not from the compiled wheel: {foreign or place}")


def pytest_configure_node(node: Any) -> None:
    """Lets a worker with another interpreter keep its own ``sys.path``, as xdist lets remote ones."""
    if node.gateway.spec.python:
        node.gateway.spec.popen = None


def pytest_xdist_setupnodes(config: pytest.Config, specs: Sequence[Any]) -> None:
    if any(spec.python for spec in specs):
        config.pluginmanager.register(_ByInterpreter(config, specs))


class _ByInterpreter:
    """A scheduler for xdist whose workers have different tests. The workers of each interpreter share an
    ordinary scheduler, which hands out whole files."""

    def __init__(self, config: pytest.Config, specs: Sequence[Any]) -> None:
        from xdist.remote import Producer
        from xdist.scheduler import LoadFileScheduling

        quiet = Producer("scheduler", enabled=False)
        self._config: Final = config
        self._all: Final = {spec.python: LoadFileScheduling(config, quiet) for spec in specs}
        self._counts: Final[dict[str | None, int]] = {}
        for python, scheduler in self._all.items():
            scheduler.numnodes = sum(spec.python == python for spec in specs)

    def pytest_xdist_make_scheduler(self) -> _ByInterpreter:
        return self

    @property
    def nodes(self) -> list[Any]:
        return [node for one in self._all.values() for node in one.nodes]

    @property
    def collection_is_completed(self) -> bool:
        return all(one.collection_is_completed for one in self._all.values())

    @property
    def tests_finished(self) -> bool:
        return all(one.tests_finished for one in self._all.values())

    @property
    def has_pending(self) -> bool:
        return any(one.has_pending for one in self._all.values())

    def add_node(self, node: Any) -> None:
        self._all[node.gateway.spec.python].add_node(node)

    def remove_node(self, node: Any) -> str | None:
        return self._all[node.gateway.spec.python].remove_node(node)

    def add_node_collection(self, node: Any, collection: Sequence[str], *more: Any) -> None:
        self._all[node.gateway.spec.python].add_node_collection(node, collection, *more)
        self._counts[node.gateway.spec.python] = len(collection)
        self._config.pluginmanager.getplugin("session").testscollected = sum(self._counts.values())

    def mark_test_complete(self, node: Any, *more: Any) -> None:
        self._all[node.gateway.spec.python].mark_test_complete(node, *more)

    def schedule(self) -> None:
        for one in self._all.values():
            one.schedule()


def main(arguments: list[str]) -> int:
    """Runs the tests, with more arguments to pytest."""
    if not IS_COMPILED:
        print("error: the core is not compiled here; run make test-fast", file=sys.stderr)
        return 2
    sys.path.append(str(_ROOT))
    return pytest.main([*_OPTIONS, *arguments])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
