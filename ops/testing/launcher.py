"""The process that starts the nodes of test clusters. It imports everything once, and then forks for each
node.

The imports of ``quorate serve`` take one second of CPU time. Forking avoids that cost, so each test can
afford a cluster of its own.

It serves one test program, over the socket that is its standard input. A request is a line with a number and
a JSON object. The answer is a line with the same number and a result. When the socket ends, for whatever
reason, this process kills all nodes, deletes their data and ends.
"""

from __future__ import annotations

import gc
import os
import shutil
import signal
import socket
import sys
import traceback
from contextlib import suppress
from typing import Final

import msgspec

from quorate.ops.cli.signals import keep_exit_codes
from quorate.ops.testing.node import run
from quorate.ops.testing.requests import Delete, Request, Signal, Start, Wait


class Launcher:
    """Starts, signals and waits for node processes on behalf of one test program."""

    def __init__(self, control: socket.socket) -> None:
        self._control: Final = control
        self._exit_codes: Final[dict[int, int | None]] = {}
        """The exit code of each process that was started; None while it runs."""
        self._directories: Final[list[str]] = []

    def serve(self) -> None:
        """Serves requests until the test program is gone."""
        decoder = msgspec.json.Decoder(Request)
        with suppress(ConnectionError):
            while True:
                line, descriptors = self._receive()
                if not line:
                    break
                number, _, request = line.partition(b" ")
                answer = self._handle_request(decoder.decode(request), descriptors)
                self._control.sendall(b"%s %d\n" % (number, answer))
        self._end()

    def _receive(self) -> tuple[bytes, list[int]]:
        """Reads the next request line, and returns it with the file descriptors that came with it. Reads byte
        by byte, because descriptors arrive with the first byte of their line."""
        line, descriptors = b"", []
        while not line.endswith(b"\n"):
            data, received, _, _ = socket.recv_fds(self._control, 1, 1)
            if not data:
                return b"", []
            line += data
            descriptors += received
        return line, descriptors

    def _handle_request(self, request: Request, descriptors: list[int]) -> int:
        if isinstance(request, Start):
            return self._start(request, descriptors[0])
        if isinstance(request, Signal):
            # An exited process keeps its pid until it is reaped here, so the signal cannot hit another
            # process.
            if self._reap(request.pid, os.WNOHANG) is None:
                os.kill(request.pid, request.number)
            return 0
        if isinstance(request, Wait):
            return self._reap(request.pid) or 0
        if isinstance(request, Delete):
            self._directories.append(request.directory)
        return 0

    def _start(self, request: Start, descriptor: int) -> int:
        pid = os.fork()
        if not pid:
            self._run_as_node(request, descriptor)
        os.close(descriptor)
        self._exit_codes[pid] = None
        return pid

    def _run_as_node(self, request: Start, descriptor: int) -> None:
        """Runs the node in this forked process, and then exits the process."""
        code = 1
        try:
            self._control.close()
            code = run(request, socket.socket(fileno=descriptor))
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(code)

    def _reap(self, pid: int, flags: int = 0) -> int | None:
        if self._exit_codes[pid] is None:
            exited_pid, status = os.waitpid(pid, flags)
            if exited_pid:
                self._exit_codes[pid] = os.waitstatus_to_exitcode(status)
        return self._exit_codes[pid]

    def _end(self) -> None:
        """Kills all nodes, waits for them, and deletes the registered directories."""
        for pid in self._exit_codes:
            if self._reap(pid, os.WNOHANG) is None:
                os.kill(pid, signal.SIGKILL)
        for pid in self._exit_codes:
            self._reap(pid)
        for directory in self._directories:
            shutil.rmtree(directory, ignore_errors=True)


def main() -> None:
    """Serves the test program at standard input."""
    keep_exit_codes()
    gc.collect()
    gc.freeze()  # Keeps the GC from writing to pages that the forked nodes share.
    Launcher(socket.socket(fileno=os.dup(sys.stdin.fileno()))).serve()


if __name__ == "__main__":
    main()
