"""Serves HTTPS to a browser that has no certificate, and passes everything on to a port that wants one.

Chromium takes client certificates only from the user's key store, and asks which one to use.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.helpers.waiting import GUARD_S


@contextmanager
def relay(target: int, certs: Path, *, server: str, client: str) -> Iterator[str]:
    """The URL of the relay for a port of this computer. ``server`` and ``client`` name the certificates that
    it shows to the browser and to the port."""
    accepting = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    accepting.load_cert_chain(certs / f"{server}.crt", certs / f"{server}.key")
    dialling = ssl.create_default_context(cafile=str(certs / "ca.crt"))
    dialling.check_hostname = False
    dialling.load_cert_chain(certs / f"{client}.crt", certs / f"{client}.key")

    writers: set[asyncio.StreamWriter] = set()
    failures: list[Exception] = []
    started: Future[tuple[asyncio.AbstractEventLoop, asyncio.Event, int]] = Future()

    async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await source.read(65536):
                sink.write(data)
                await sink.drain()
        sink.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.add(writer)
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target, ssl=dialling)
        except OSError:  # The node has stopped.
            writer.close()
            return
        writers.add(far_writer)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async def serve_and_report(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await serve(reader, writer)
        except Exception as error:  # asyncio would only log it.
            failures.append(error)
            writer.close()

    async def run() -> None:
        ended = asyncio.Event()
        async with await asyncio.start_server(serve_and_report, "127.0.0.1", 0, ssl=accepting) as listener:
            started.set_result((asyncio.get_running_loop(), ended, listener.sockets[0].getsockname()[1]))
            await ended.wait()
            listener.close()
            for writer in writers:
                writer.transport.abort()
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(asyncio.run, run())
        loop, ended, port = started.result(GUARD_S)
        try:
            yield f"https://localhost:{port}/"
        finally:
            loop.call_soon_threadsafe(ended.set)
            running.result(GUARD_S)
            if failures:
                raise ExceptionGroup("the relay has failed", failures)
