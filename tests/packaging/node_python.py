"""A pytest plugin for a Python without rocksdict: ``--node-python`` runs the nodes of test clusters."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from quorate.ops.testing import processes


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--node-python", help="a Python that has Quorate's dependencies, with rocksdict")


@pytest.fixture(scope="session", autouse=True)
def _nodes_on_another_python(pytestconfig: pytest.Config) -> Iterator[None]:
    other = SimpleNamespace(executable=pytestconfig.getoption("node_python"), path=[])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(processes, "sys", other)
        patch.setattr(processes, "require_rocksdb", lambda: None)
        yield
