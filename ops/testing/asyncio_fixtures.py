"""Client fixtures for tests that run under pytest-asyncio.

pytest-asyncio runs the set-up and the tear-down of a fixture in different tasks, but the task that opens a
client has to close it. So the client gets a task of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Literal

import pytest_asyncio

if TYPE_CHECKING:
    from quorate.ops.testing.cluster import Cluster
    from quorate.router.client.client import Client


def _make_client_fixture(loop_scope: Literal["function", "class", "module", "package", "session"]) -> Any:
    """A fixture that opens the client on the event loop of tests with this ``loop_scope``."""

    @pytest_asyncio.fixture(name=f"_quorate_asyncio_client_{loop_scope}", loop_scope=loop_scope)
    async def client(quorate_cluster: Cluster, quorate_namespace: str) -> AsyncIterator[Client]:
        client_future: asyncio.Future[Client] = asyncio.get_running_loop().create_future()
        should_close = asyncio.Event()

        async def keep_open() -> None:
            async with quorate_cluster.client(namespace=quorate_namespace) as client:
                client_future.set_result(client)
                await should_close.wait()

        task = asyncio.create_task(keep_open())
        await asyncio.wait((task, client_future), return_when=asyncio.FIRST_COMPLETED)
        if client_future.done():
            yield client_future.result()
        should_close.set()
        await task

    return client


on_function_loop = _make_client_fixture("function")
on_class_loop = _make_client_fixture("class")
on_module_loop = _make_client_fixture("module")
on_package_loop = _make_client_fixture("package")
on_session_loop = _make_client_fixture("session")
