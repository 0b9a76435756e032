"""The pytest plugin. It provides one cluster for the whole test session, and gives each test a client with
its own namespace.

pytest loads this module whenever quorate is installed, so everything else is imported in the fixtures.
"""

from __future__ import annotations

import hashlib
import inspect
import os
import re
import secrets
import sys
import threading
from collections.abc import AsyncIterator, Generator, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from unittest import TestCase

import pytest

if TYPE_CHECKING:
    from quorate.ops.testing.cluster import Cluster
    from quorate.router.blocking import handles_generated as blocking
    from quorate.router.client.client import Client

_NAME_LENGTH: Final = 64
_RUNS: Final = pytest.StashKey[dict[str, int]]()
"""The stash key for a dict that counts how many namespaces each test id has been given."""
_CLIENT: Final = pytest.StashKey[object]()
"""The stash key for the value of a test's ``quorate_client`` fixture."""
_SYNC_FIXTURES: Final = pytest.StashKey[set[str]]()
"""The stash key for the names of a test's non-async fixtures."""


@pytest.fixture(scope="session")
def quorate_cluster() -> Iterator[Cluster]:
    """A cluster of three nodes, a quorate.testing.Cluster. It serves all tests of the session, or of an xdist
    worker. If a test stops, freezes or cuts off nodes, they are restored before the next test."""
    if sys.platform == "win32":
        pytest.fail(
            "nodes run only on Linux and macOS; run these tests in WSL 2 or in a container", pytrace=False
        )
    from quorate.ops.testing.cluster import cluster

    with cluster() as running:
        yield running


@pytest.fixture
def quorate_namespace(request: pytest.FixtureRequest) -> str:
    """A unique namespace for the test."""
    from quorate.shards.runtime.process.config import SALT_VARIABLE

    test = request.node
    name = re.sub(r"[^\w.-]+", "-", test.name, flags=re.ASCII)[:_NAME_LENGTH]
    if not os.environ.get(SALT_VARIABLE, "").strip():
        return f"{name}-{secrets.token_hex(4)}"
    # With a fixed salt the namespace must be deterministic, since it also affects which slots the names get.
    # A test that runs a second time still needs a new namespace.
    run_counts = request.config.stash.setdefault(_RUNS, {})
    runs = run_counts[test.nodeid] = run_counts.get(test.nodeid, 0) + 1
    return f"{name}-{hashlib.sha256(f'{runs} {test.nodeid}'.encode()).hexdigest()[:8]}"


@pytest.fixture
def quorate_url(quorate_cluster: Cluster, quorate_namespace: str) -> str:
    """The URL of the cluster and of the test's own namespace, for the program under test."""
    return f"{quorate_cluster.url}/{quorate_namespace}"


@pytest.fixture
def quorate_client(quorate_cluster: Cluster, request: pytest.FixtureRequest) -> Any:
    """A client in the test's namespace. It is a quorate.Client in async tests, and a quorate.blocking.Client
    in other tests. Inside a non-async fixture, its calls always block. If such a fixture returns a handle, an
    async test may still await that handle's methods directly.
    """
    client = request.node.stash[_CLIENT] = request.getfixturevalue(_client_fixture(request.node))
    return client


@pytest.hookimpl(hookwrapper=True, tryfirst=True)  # Before other plugins wrap the async fixtures.
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Generator[None, Any]:
    """Gives a non-async fixture the blocking client, even in an async test. Such a fixture cannot await the
    async client's calls, so they would do nothing. This needs a hook, because pytest has only one value of
    ``quorate_client`` for each test."""
    functions = fixturedef.func, inspect.unwrap(fixturedef.func)
    if not any(inspect.iscoroutinefunction(one) or inspect.isasyncgenfunction(one) for one in functions):
        get_fixture_value = request.getfixturevalue
        request.node.stash.setdefault(_SYNC_FIXTURES, set()).add(fixturedef.argname)

        def find_for_plain(argname: str) -> Any:
            value = get_fixture_value(argname)
            is_ours = argname == "quorate_client" and value is request.node.stash.get(_CLIENT, _CLIENT)
            return get_fixture_value(_plain_client_fixture(request, fixturedef)) if is_ours else value

        request.getfixturevalue = find_for_plain  # Only this fixture uses this request.
    yield


def _plain_client_fixture(request: pytest.FixtureRequest, fixturedef: Any) -> str:
    """Returns the name of the fixture that provides the client for a non-async fixture."""
    from quorate.ops.testing.awaited import find_awaited_fixtures
    from quorate.router.client.client import Client

    parameter = inspect.signature(fixturedef.func).parameters.get("quorate_client")
    if parameter is not None and _client_fixture(request.node) != "_quorate_blocking_client":
        if parameter.annotation in (Client, "quorate.Client"):
            return "_quorate_either_client"
        plugins = [plugin for _, plugin in request.config.pluginmanager.list_name_plugin()]
        modules = filter(inspect.ismodule, [request.module, *reversed(plugins)])
        scopes = [vars(one) for one in (*inspect.getmro(request.cls or object), *modules)]
        if fixturedef.argname in find_awaited_fixtures(_test_function(request.node), scopes):
            return "_quorate_either_client"
    return "_quorate_blocking_client"


def _test_function(item: pytest.Item) -> Any:
    function: Any = getattr(item, "function", None)
    if hasattr(function, "hypothesis"):
        return inspect.unwrap(function.hypothesis.inner_test, stop=inspect.iscoroutinefunction)
    return function


def _client_fixture(item: pytest.Item) -> str:
    """Returns the name of the fixture that provides a client for the event loop that runs ``item``."""
    if not inspect.iscoroutinefunction(_test_function(item)):
        return "_quorate_blocking_client"
    # In a TestCase, only non-async fixtures can ask for a client.
    if isinstance(getattr(item, "instance", None), TestCase):
        return "_quorate_blocking_client"
    marker = item.get_closest_marker("asyncio")
    if marker is None:
        return "_quorate_async_client"
    # Import only now, so that an incompatible pytest-asyncio cannot break test suites that do not use this
    # fixture.
    from quorate.ops.testing import asyncio_fixtures

    plugins = item.config.pluginmanager
    if not plugins.is_registered(asyncio_fixtures):
        plugins.register(asyncio_fixtures)
    default = item.config.getini("asyncio_default_test_loop_scope")
    return f"_quorate_asyncio_client_{marker.kwargs.get('loop_scope') or default}"


@pytest.fixture
async def _quorate_async_client(quorate_cluster: Cluster, quorate_namespace: str) -> AsyncIterator[Client]:
    """The async client for pytest-trio and anyio's plugin, which run a fixture's set-up and tear-down in one
    task."""
    async with quorate_cluster.client(namespace=quorate_namespace) as client:
        yield client


@pytest.fixture
def _quorate_blocking_client(quorate_cluster: Cluster, quorate_namespace: str) -> Iterator[blocking.Client]:
    with quorate_cluster.blocking_client(namespace=quorate_namespace) as client:
        yield client


@pytest.fixture
def _quorate_test_client(request: pytest.FixtureRequest) -> object:
    """Returns the test's own ``quorate_client`` under another fixture name. The dual-mode client fixture
    takes this as an argument, because pytest-trio opens an async fixture only for fixtures that list it as an
    argument."""
    return request.node.stash[_CLIENT]


@pytest.fixture
def _quorate_either_client(
    _quorate_blocking_client: blocking.Client, _quorate_test_client: Client, request: pytest.FixtureRequest
) -> object:
    from quorate.ops.testing.either import DualModeProxy, can_await

    is_async = partial(can_await, threading.current_thread(), request.node.stash[_SYNC_FIXTURES])
    return DualModeProxy(_quorate_blocking_client, _quorate_test_client, is_async)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, Any]:
    """Repairs the cluster after a test, which may have damaged it."""
    failure = None
    arguments = getattr(item, "funcargs", {})
    used_cluster, request = arguments.get("quorate_cluster"), arguments.get("request")
    if request is not None and "quorate_cluster" in {*request.fixturenames} - {*request.node.fixturenames}:
        # The test requested it with getfixturevalue.
        used_cluster = request.getfixturevalue("quorate_cluster")
    if used_cluster is not None:
        try:
            used_cluster.heal().wait()
        except Exception as error:
            failure = error
    outcome = yield
    if failure is not None:
        outcome.force_exception(failure)
