"""Runs ``quorate`` commands, and short programs that use quorate, without loading it for each.

Loading takes a third of a second of processor time, and tests run hundreds of commands. So a process that has
loaded the client forks for each command, as the launcher of ``quorate.testing`` does for each node. A command
still runs in a process of its own, from the entry point to the end of the interpreter. After ``-c`` comes a
program in Python.
"""

from __future__ import annotations

import atexit
import gc
import marshal
import os
import secrets
import select
import signal
import socket
import subprocess
import sys
import warnings
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import Final

_CALLER: Final = Path(__file__).with_name("forwarding_command.py")


def start(environment: Mapping[str, str]) -> list[str]:
    """Starts the process that forks. Returns the words that begin a command line, in the place of ``python -m
    quorate``."""
    name = f"quorate-command-{secrets.token_hex(8)}"
    process = subprocess.Popen(
        [sys.executable, "-P", __file__, name],
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        process_group=0,
    )
    assert process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    atexit.register(_end, process, os.getpid())
    return [sys.executable, "-SEs", str(_CALLER), name]


def _end(process: subprocess.Popen[bytes], owner: int) -> None:
    """Ends the process, unless this is a fork of the program that started it."""
    if os.getpid() == owner:
        process.communicate()


class _Commands:
    """The commands that run. Ends them and this process when its standard input ends."""

    def __init__(self, name: str) -> None:
        self._listener: Final = socket.socket(socket.AF_UNIX)
        self._listener.bind(f"\0{name}")
        self._listener.listen(64)
        self._poll: Final = select.poll()
        self._running: Final[dict[int, tuple[int, int, socket.socket]]] = {}
        """By the descriptors of process and connection: process id, process, and connection to the caller."""

    def serve(self) -> None:
        """Forks for each command, and returns in the new process."""
        self._poll.register(0, select.POLLIN)
        self._poll.register(self._listener, select.POLLIN)
        print("ready", flush=True)
        while True:
            for descriptor, _ in self._poll.poll():
                if descriptor == 0:
                    self._end()
                elif descriptor == self._listener.fileno():
                    if self._start():
                        return
                elif descriptor in self._running:
                    self._finish(*self._running[descriptor])

    def _start(self) -> bool:
        """Starts a command. Returns whether this is its process."""
        connection, _ = self._listener.accept()
        size, streams, _, _ = socket.recv_fds(connection, 4, 3)
        with connection.makefile("rb") as file:
            request = file.read(int.from_bytes(size, "big"))
        pid = os.fork()
        if not pid:
            self._close()
            connection.close()
            _become(streams, *marshal.loads(request))
            return True
        for stream in streams:
            os.close(stream)
        process = os.pidfd_open(pid)
        for descriptor in (process, connection.fileno()):
            self._poll.register(descriptor, select.POLLIN)
            self._running[descriptor] = (pid, process, connection)
        return False

    def _finish(self, pid: int, process: int, connection: socket.socket) -> None:
        """Reports how a command ended. If its caller was killed, kills the command, too."""
        signal.pidfd_send_signal(process, signal.SIGKILL)  # Changes nothing if it has ended.
        _, status = os.waitpid(pid, 0)
        for descriptor in (process, connection.fileno()):
            self._poll.unregister(descriptor)
            del self._running[descriptor]
        os.close(process)
        with connection, suppress(BrokenPipeError):  # The caller was killed.
            connection.sendall(b"%d" % os.waitstatus_to_exitcode(status))

    def _close(self) -> None:
        """Closes what belongs to the process that forks."""
        self._listener.close()
        for _, process, connection in set(self._running.values()):
            os.close(process)
            connection.close()

    def _end(self) -> None:
        for pid, _, _ in set(self._running.values()):
            os.kill(pid, signal.SIGKILL)
        os._exit(0)


def _become(streams: list[int], words: list[str], folder: str, environment: dict[str, str]) -> None:
    """Gives this process the caller's streams, arguments, directory and environment."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = [sys.argv[0], *words]


def _run(program: str) -> None:
    """Does what ``python -W error -c`` does."""
    warnings.simplefilter("error")
    sys.argv = ["-c"]
    sys.path.insert(0, "")
    module = sys.modules["__main__"] = ModuleType("__main__")
    exec(compile(program, "<string>", "exec"), vars(module))


def _main() -> None:
    # What most commands and programs load. Each command loads its own module.
    import quorate.ops.cli.app
    import quorate.ops.cli.common
    import quorate.ops.cli.output
    import quorate.router.blocking.client
    import quorate.router.client.asyncio_driver
    import quorate.router.client.client
    import quorate.router.client.trio_driver  # noqa: F401
    from quorate.ops.cli.main import main

    gc.collect()
    gc.freeze()  # Commands share these objects' memory as long as no collection writes to them.
    _Commands(sys.argv[1]).serve()
    if sys.argv[1:2] == ["-c"]:
        _run(sys.argv[2])
    else:
        main()


if __name__ == "__main__":
    _main()
