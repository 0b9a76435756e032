"""The proxy's socket. It has no TLS, so only this host may reach it."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.ops.cli.exits import Failure, UsageError
from quorate.router.addresses import parse_ip_address, split_address
from quorate.shards.runtime.process.config import format_host_port

UNIX_PREFIX: Final = "unix:"


@contextmanager
def open_listener(address: str) -> Iterator[tuple[socket.socket, str]]:
    """Yields a socket that listens at ``address``, and the address by which clients reach it. Raises
    Failure."""
    with ExitStack() as stack:
        try:
            if address.startswith(UNIX_PREFIX):
                listener = stack.enter_context(
                    _listen_unix(address.removeprefix(UNIX_PREFIX).removeprefix("//"))
                )
            else:
                listener = stack.enter_context(_listen_tcp(address))
                address = format_host_port(listener.getsockname()[:2])
        except OSError as error:
            reason = os.strerror(error.errno).lower() if error.errno else str(error)
            raise Failure(f"cannot listen at {address}: {reason}; choose another --listen") from None
        yield listener, address


def _listen_tcp(address: str) -> socket.socket:
    try:
        host, port = split_address(address)
    except ValueError:
        raise UsageError(f"--listen {address}: expected HOST:PORT or unix:PATH") from None
    if port > 65535:
        raise UsageError(f"--listen {address}: the port must be from 0 to 65535")
    number = parse_ip_address("127.0.0.1" if host == "localhost" else host)
    if number is None or not number.is_loopback:
        raise UsageError(
            f"--listen {address}: the proxy has no TLS, so use 127.0.0.1, [::1] or unix:PATH; "
            "`quorate serve --grpc` serves other hosts"
        )
    family = socket.AF_INET if number.version == 4 else socket.AF_INET6
    return socket.create_server((str(number), port), family=family, backlog=socket.SOMAXCONN)


@contextmanager
def _listen_unix(name: str) -> Iterator[socket.socket]:
    if not name:
        raise UsageError("--listen unix: needs a path, as in unix:/run/app/quorate.sock")
    path = Path(name)
    if _is_stale(path):
        path.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(name)
        bound_stat = path.stat()
        try:
            path.chmod(0o600)  # Safe: no client can connect before listen().
            listener.listen(socket.SOMAXCONN)
            yield listener
        finally:
            with suppress(FileNotFoundError):
                if os.path.samestat(bound_stat, path.stat()):  # Otherwise the file belongs to a newer proxy.
                    path.unlink()


def _is_stale(path: Path) -> bool:
    """Whether the path is a Unix socket that a killed process has left behind."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        return path.is_socket() and probe.connect_ex(str(path)) == errno.ECONNREFUSED
