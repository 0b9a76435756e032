"""Runs one node of a test cluster in this process. The test controls it over a socket.

The node writes the line ``ready`` to the socket, or ``failed`` followed by the reason. The test may send the
commands ``cut`` and ``reconnect``, and the node echoes each one when it is done. The node stops when the
socket is closed.
"""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator
from functools import partial
from typing import Final

import msgspec
import trio

from quorate.ops.cli import logs
from quorate.ops.cli.exits import Failure, one_line, pick_main_error
from quorate.ops.cli.signals import stop_signal
from quorate.ops.nodes.config import build_settings
from quorate.ops.nodes.event_loop import run_process
from quorate.ops.nodes.options import Options
from quorate.ops.nodes.serve import node_config
from quorate.ops.testing.requests import Start
from quorate.ops.testing.severing import SeverableNetwork
from quorate.shards.node.node import run_node
from quorate.shards.node.platform import SystemPlatform
from quorate.shards.runtime.process.config import SALT_VARIABLE, NodeConfig, NodeFailed, StartError


class SeverablePlatform:
    """The host's real platform, but with a network that the test can disconnect."""

    def __init__(self) -> None:
        system = SystemPlatform()
        self.network: Final = SeverableNetwork()
        self.clock: Final = system.clock
        self.random: Final = system.random
        self.salt: Final = system.salt
        self.usage: Final = system.usage
        self.open_store: Final = system.open_store


def run(request: Start, channel: socket.socket) -> int:
    """Runs the node until TERM or until ``channel`` ends. Returns the exit code."""
    output = os.open(request.log, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
    for descriptor, target in ((0, os.open(os.devnull, os.O_RDONLY)), (1, output), (2, output)):
        os.dup2(target, descriptor)
    # The node's previous process may still be stopping. Wait for it: it holds this lock until it exits.
    lock = os.open(f"{request.options['data']}.lock", os.O_CREAT | os.O_RDWR, 0o600)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.environ[SALT_VARIABLE] = request.salt
    sys.path += [folder for folder in request.folders if folder not in sys.path]
    try:
        options = msgspec.convert(request.options, Options)
        node_settings = build_settings(options)
        logs.configure(node_settings.log_level)
        run_process(options, partial(_serve, node_config(node_settings), channel))
    except (Failure, StartError, NodeFailed, BaseExceptionGroup) as error:
        cause = pick_main_error(error)
        if not isinstance(cause, Failure | StartError | NodeFailed):
            raise
        channel.sendall(f"failed {one_line(cause)}\n".encode())
        return 1
    return 0


async def _serve(config: NodeConfig, channel: socket.socket) -> None:
    platform = SeverablePlatform()
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(channel))
    send_lock = trio.Lock()  # A command may arrive while `ready` is still being sent.
    with stop_signal(signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_handle_commands, stream, send_lock, platform.network, nursery.cancel_scope)
            nursery.start_soon(_cancel_on_signal, signals, nursery.cancel_scope)
            running = await nursery.start(partial(run_node, config, platform=platform))
            await running.ready.wait()
            async with send_lock:
                await stream.send_all(b"ready\n")


async def _handle_commands(
    stream: trio.SocketStream, send_lock: trio.Lock, network: SeverableNetwork, scope: trio.CancelScope
) -> None:
    """Executes the test's ``cut`` and ``reconnect`` commands. The test sends the next command only after the
    previous one is answered."""
    while command := await stream.receive_some():
        if command == b"cut\n":
            network.cut()
        else:
            network.reconnect()
        async with send_lock:
            await stream.send_all(command)
    scope.cancel()


async def _cancel_on_signal(signals: AsyncIterator[int], scope: trio.CancelScope) -> None:
    await anext(signals)
    scope.cancel()
