"""The model cluster behind real sockets on loopback, to test the client under trio and asyncio."""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import anyio
from anyio.abc import SocketListener, SocketStream

from quorate.router.clocks import boottime_ms
from tests.helpers.router_model import ModelCluster, ModelConnection
from tests.helpers.waiting import GUARD_S


class ServedLink:
    """The server's end of a connection."""

    def __init__(self, scope: anyio.CancelScope) -> None:
        self.close = scope.cancel
        self.held_until: anyio.Event | None = None
        """If not None, no frame reaches the client before this event is set."""
        self._unsent, self._to_send = anyio.create_memory_object_stream[bytes](math.inf)
        self.finish = self._unsent.close

    def send(self, data: bytes) -> bool:
        with suppress(anyio.ClosedResourceError, anyio.BrokenResourceError):
            self._unsent.send_nowait(data)
        return True

    async def run(self, stream: SocketStream) -> None:
        with self._unsent, self._to_send, suppress(anyio.BrokenResourceError, anyio.ClosedResourceError):
            async for data in self._to_send:
                await anyio.lowlevel.checkpoint()
                if self.held_until is not None:
                    await self.held_until.wait()
                await stream.send(data)
        self.close()


class ModelServer:
    """Listeners for all nodes of a model cluster."""

    def __init__(self, cluster: ModelCluster) -> None:
        self.cluster = cluster
        self.addresses: dict[int, str] = {}
        self.links: dict[int, list[ServedLink]] = {}
        self.reads = 0
        self._listeners: dict[int, SocketListener] = {}

    @property
    def url(self) -> str:
        return f"quorate://{self.addresses[1]}/"

    async def run(self, *, task_status: anyio.abc.TaskStatus[None] = anyio.TASK_STATUS_IGNORED) -> None:
        async with anyio.create_task_group() as group:
            for node in self.cluster.map.nodes:
                (listener,) = (await anyio.create_tcp_listener(local_host="127.0.0.1")).listeners
                self._listeners[node] = listener
                port = listener.extra(anyio.abc.SocketAttribute.local_port)
                self.addresses[node] = f"127.0.0.1:{port}"
                group.start_soon(self._listen, node, listener)
            self.cluster.with_addresses(self.addresses)
            task_status.started()
            while True:
                self.cluster.now_ms = boottime_ms()
                self.cluster.tick()
                await anyio.sleep(0.02)

    async def listen(self, node: int, port: int) -> None:
        """Serves a node at a port of its own."""
        multiple = await anyio.create_tcp_listener(local_host="127.0.0.1", local_port=port)
        await self._listen(node, multiple.listeners[0])

    async def _listen(self, node: int, listener: SocketListener) -> None:
        async with listener, anyio.create_task_group() as group:
            with suppress(anyio.ClosedResourceError):
                while True:
                    group.start_soon(self._serve, node, await listener.accept())

    async def _serve(self, node: int, stream: SocketStream) -> None:
        async with stream, anyio.create_task_group() as group:
            link = ServedLink(group.cancel_scope)
            self.links.setdefault(node, []).append(link)
            model = ModelConnection(self.cluster, node, link.send, link.finish)
            group.start_soon(link.run, stream)
            try:
                async for data in stream:
                    self.reads += 1
                    self.cluster.now_ms = boottime_ms()
                    model.receive(data)
            except anyio.BrokenResourceError:
                pass  # As when a client closes without reading everything.
            finally:
                model.lost()
                self.links[node].remove(link)
            group.cancel_scope.cancel()

    def cut(self) -> None:
        """Breaks all connections."""
        for links in self.links.values():
            for link in list(links):
                link.close()

    async def stop_listening(self) -> None:
        """Refuses new connections."""
        for listener in self._listeners.values():
            await listener.aclose()


@asynccontextmanager
async def serving(cluster: ModelCluster) -> AsyncIterator[ModelServer]:
    server = ModelServer(cluster)
    async with anyio.create_task_group() as group:
        await group.start(server.run)
        yield server
        group.cancel_scope.cancel()


async def until(condition: object, seconds: float = GUARD_S) -> None:
    """Waits until ``condition()`` holds; fails after ``seconds``."""
    end = time.monotonic() + seconds
    while not condition():  # type: ignore[operator]  # any callable
        assert time.monotonic() < end, "it did not come to be in time"
        await anyio.sleep(0.005)
