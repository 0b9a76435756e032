"""Runs the proxy. After a stop signal, the proxy keeps running until no program uses it any more.

Callers authenticate with a secret. A caller that knows the secret acts with the proxy's certificate and
token.
"""

from __future__ import annotations

import gc
import hmac
import os
import secrets
import signal
import socket
import stat
import sys
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import Final

import anyio
import trio

from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import Failure, UsageError, notice, reported_as
from quorate.ops.cli.signals import receive_signals, wait_for_end_of_input
from quorate.primitives.wire.ids import GroupId
from quorate.router.addresses import parse_url
from quorate.router.client.client import Client, attach
from quorate.router.lines import write_line
from quorate.router.links.dialing import format_os_error
from quorate.router.small_files import NotText, decode_text, read_small
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.api.dialect import API
from quorate.shards.frontends.api.service import Login, Service
from quorate.shards.frontends.gate.connection_limits import ClientLimits
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.grpc.port import Port
from quorate.shards.logs import log
from quorate.shards.runtime.process.garbage import collect_garbage
from quorate.shards.runtime.process.tuning import raise_descriptor_limit
from quorate.shards.storage.store.atomic_files import write_atomically

CONNECTIONS_MAX: Final = 2000
SECRET_VARIABLE: Final = "QUORATE_PROXY_SECRET"
SECRET_FILE_VARIABLE: Final = "QUORATE_PROXY_SECRET_FILE"
SECRET_CHARS_MAX: Final = 1024
NO_SECRET: Final = Denial(
    Cause.TOKEN, "the proxy's secret is missing or wrong: send it as `authorization: Bearer SECRET`"
)
_PROGRAM: Final = Caller("")


def find_secret(file: str | None) -> bytes:
    """Returns the proxy's secret from ``file``, or else from the environment variables. Creates the secret
    file if it is missing. Raises Failure."""
    if not file and os.environ.get(SECRET_VARIABLE):
        return _validate_secret(os.environ[SECRET_VARIABLE], f"${SECRET_VARIABLE}")
    file = file or os.environ.get(SECRET_FILE_VARIABLE)
    if not file:
        raise UsageError(
            f"callers need a secret: set ${SECRET_VARIABLE}, or let --secret-file FILE create one"
        )
    path = Path(file)
    try:
        if not path.exists():
            with suppress(FileExistsError):  # Another proxy was faster.
                write_atomically(path, f"{secrets.token_urlsafe(32)}\n".encode(), overwrites=False)
        if path.stat().st_mode & (stat.S_IROTH | stat.S_IWOTH) and path.is_file():
            notice(f"other users have access to the secret: run `chmod 600 {file}`")
        return _validate_secret(decode_text(read_small(file, waits=True)), file)
    except NotText as error:
        raise Failure(f"cannot use the secret file {file}, {error}") from None
    except OSError as error:
        raise Failure(f"cannot use the secret file {file}: {format_os_error(error)}") from None


def _validate_secret(text: str, source: str) -> bytes:
    secret = text.strip()
    if not (0 < len(secret) <= SECRET_CHARS_MAX and secret.isascii() and secret.isprintable()):
        raise UsageError(f"{source}: a secret is one line of 1 to {SECRET_CHARS_MAX} ASCII characters")
    return secret.encode()


class _SecretGate(Gate):
    """Authenticates callers by one shared secret instead of user accounts. All programs that know the secret
    count as one caller."""

    def __init__(self, secret: bytes) -> None:
        super().__init__()
        self._secret: Final = secret

    def look(self, shown: Caller, token: str, *, needs_news: bool = True) -> Caller | Denial:
        return _PROGRAM if hmac.compare_digest(token.encode(), self._secret) else NO_SECRET


class Proxy:
    """Connects the gRPC service to the cluster when the service runs in a proxy, and not in a node. This
    class implements the service's ``Place`` protocol."""

    def __init__(self, cluster: CommonOptions, secret: bytes) -> None:
        """Raises Failure for an invalid URL, certificate or token. Does not contact a node."""
        with reported_as(UsageError, ValueError):
            self._url: Final = parse_url(cluster.address)
            self._identity: Final = cluster.identity()
        self.gate: Final = _SecretGate(secret)

    def connect(
        self, login: Login, timeout_s: float, namespace: str | None, name: str | None, session_id: bytes
    ) -> AbstractAsyncContextManager[Client]:
        """A client with the proxy's own certificate and token."""
        return attach(
            self._url.addresses,
            session_timeout=timeout_s,
            name=name,
            **self._identity,
            namespace=self._url.namespace if namespace is None else namespace,
            tell=lambda outage: log.warning(str(outage)),
            session_id=session_id,
        )

    def can_move_sessions(self) -> bool:
        """Always False. Sessions need not move, because the proxy survives node failures, and there is no
        other proxy to move them to."""
        return False

    def cluster_id(self) -> bytes:
        """Always empty: each session's client finds out which cluster answers at the proxy's addresses."""
        return b""

    def unavailable_reason(self) -> str:
        """Always returns an empty string, which means "available". The proxy's programs have no other
        endpoint to switch to, and their sessions survive an outage."""
        return ""

    def is_cut_off(self, group: GroupId) -> bool:
        """Always False: the proxy's programs have no other endpoint to switch to."""
        return False

    def lacks_leader(self, group: GroupId) -> bool:
        """Always False: the proxy's programs have no other endpoint to switch to."""
        return False


async def run(proxy: Proxy, listener: socket.socket, address: str, is_child: bool) -> None:
    """Serves the gRPC API on a listening socket until the proxy is stopped. Leaves the socket open."""
    service, stop = Service(proxy, proxy.gate), trio.Event()
    door = Door(proxy.gate, "the proxy", ClientLimits(CONNECTIONS_MAX))
    port = Port(API, door, service.unary, service.streaming)
    # Import anyio's trio backend now. If it were imported on first use, the delay would count against the
    # timeout for a node's answer.
    anyio.current_time()
    raise_descriptor_limit()
    gc.freeze()
    with receive_signals(signal.SIGTERM, signal.SIGHUP, *([] if is_child else [signal.SIGINT])) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_stop_on_signals, signals, stop, nursery.cancel_scope)
            nursery.start_soon(collect_garbage)
            if is_child:
                nursery.start_soon(wait_for_end_of_input, stop.set)
            await nursery.start(service.run)
            await nursery.start(
                port.run, [trio.SocketListener(trio.socket.from_stdlib_socket(listener.dup()))]
            )
            write_line(sys.stdout, f"ready: {address}")
            await stop.wait()
            await service.wait_until_unused()
            await port.leave()
            nursery.cancel_scope.cancel()


async def _stop_on_signals(signals: AsyncIterator[int], stop: trio.Event, scope: trio.CancelScope) -> None:
    await anext(signals)
    log.info("the proxy stops when no session is left; a second signal stops it now")
    stop.set()
    await anext(signals)
    scope.cancel()
