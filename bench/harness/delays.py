"""Relays on loopback that delay TCP connections, as distance would. They need neither root nor ``netem``."""

from __future__ import annotations

import socket
from contextlib import ExitStack, suppress
from typing import Final

import anyio.from_thread
import trio

from quorate.bench.harness.ports import HOST

_CHUNK_BYTES: Final = 1 << 16
_CHUNKS_MAX: Final = 1024
"""The most chunks that a relay buffers in one direction of a connection. Then the sender waits."""


class DelayingRelay:
    """Forwards the connections that it accepts at ``port`` to the port ``target``."""

    def __init__(self, target: int, round_trip_s: float) -> None:
        self._target: Final = target
        self._socket: Final = socket.create_server((HOST, 0), backlog=socket.SOMAXCONN)
        self.port: Final[int] = self._socket.getsockname()[1]
        self.round_trip_s = round_trip_s
        """Each direction takes half of this. It may be changed at any time."""

    async def serve(self) -> None:
        """Runs until it is cancelled."""
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._socket))
        await trio.serve_listeners(self._forward, [listener])

    async def _forward(self, near: trio.SocketStream) -> None:
        await trio.sleep(self.round_trip_s)  # The TCP handshake, which the kernel has answered at once.
        # If the server is down or either end resets the connection, the other end sees it close. Unlike
        # ``except``, ``suppress`` also looks into the nursery's exception group.
        with suppress(OSError, trio.BrokenResourceError):
            async with await trio.open_tcp_stream(HOST, self._target) as far, trio.open_nursery() as tasks:
                for source, sink in (near, far), (far, near):
                    send, receive = trio.open_memory_channel[tuple[float, bytes]](_CHUNKS_MAX)
                    tasks.start_soon(self._read, source, send)
                    tasks.start_soon(_write, receive, sink)

    async def _read(
        self, source: trio.SocketStream, chunks: trio.abc.SendChannel[tuple[float, bytes]]
    ) -> None:
        async with chunks:
            while data := await source.receive_some(_CHUNK_BYTES):
                await chunks.send((trio.current_time() + self.round_trip_s / 2, data))


async def _write(chunks: trio.abc.ReceiveChannel[tuple[float, bytes]], sink: trio.SocketStream) -> None:
    async for due, data in chunks:
        await trio.sleep_until(due)
        await sink.send_all(data)
    await sink.send_eof()


class Relays:
    """Runs relays in one thread, until :meth:`close`."""

    def __init__(self) -> None:
        self._stack: Final = ExitStack()
        self._portal: Final = self._stack.enter_context(anyio.from_thread.start_blocking_portal("trio"))

    def add(self, target: int, round_trip_s: float) -> DelayingRelay:
        """Starts a relay to the port ``target``."""
        relay = DelayingRelay(target, round_trip_s)
        serving = self._portal.start_task_soon(relay.serve)
        self._stack.callback(lambda: serving.cancel() or serving.result())  # Raises a relay's error.
        return relay

    def close(self) -> None:
        """Ends all connections. Safe to call repeatedly."""
        self._stack.close()
