"""A client of the etcd API in the shape of the languages' programs, so that their callers can drive it."""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final

from h2.exceptions import ProtocolError

from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.etcd_client import EtcdClient, Refused
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.programs import Failed
from tests.scenarios.soak.hosts import NAMES, PROCESSES, Hosts

_RESET: Final = -1
"""The status of a stream that has ended without one."""


def _is_passing(error: Exception) -> bool:
    """Whether etcd's own clients would connect or log in again. No event makes a node fall silent."""
    if isinstance(error, Refused):
        return error.status in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.UNAUTHENTICATED, _RESET)
    if isinstance(error, ProtocolError):  # A stopping node still answers after its GOAWAY, which h2 refuses.
        return "ConnectionState.CLOSED" in str(error)
    return not isinstance(error, TimeoutError)


class Gateway:
    """One connection at a time, to any process. It logs in with the user's token as its password."""

    process: Final = SimpleNamespace(pid="etcd")

    def __init__(self, hosts: Hosts, random: Random) -> None:
        self.is_killed = False
        self._hosts, self._random = hosts, random
        self._stack: Final = ExitStack()
        self._client: EtcdClient | None = None

    def kill(self) -> None:
        self.is_killed = True
        self._stack.close()

    def _connect(self) -> EtcdClient:
        certs, host = self._hosts.certs, self._random.choice(NAMES)
        address = self._hosts.address(host, "etcd", self._random.randrange(PROCESSES))
        tls = ssl.create_default_context(cafile=certs / "ca.crt")
        tls.load_cert_chain(certs / "etcd.crt", certs / "etcd.key")
        with EtcdClient(address, GUARD_S, tls=tls) as client:
            password = self._token()
            try:
                login = client.ask("Authenticate", name="etcd", password=password)["token"]
            except Refused as error:
                if self._token() != password:
                    raise ConnectionError("the token was rotated during the login") from error
                raise
        return self._stack.enter_context(EtcdClient(address, GUARD_S, tls=tls, token=login))

    def _token(self) -> str:
        return self._hosts.token_file("etcd").read_text().strip()

    @contextmanager
    def _connected(self) -> Iterator[EtcdClient]:
        """Turns the errors that events may cause into Failed."""
        retry = "safe"
        try:
            self._client = self._client or self._connect()
            retry = "ambiguous"
            yield self._client
        except (OSError, ProtocolError, Refused) as error:
            self._client = None
            self._stack.close()
            if not _is_passing(error):
                raise
            raise Failed("Unavailable", retry, repr(error)) from error

    def client(self, type: str, name: str) -> Callable[..., Any]:
        """Opens a handle for the keys that begin with ``name``."""
        return partial(self._call, name)

    def _call(self, name: str, op: str, key: str, value: str = "", *, limit: float) -> Any:
        where = (name + key).encode()
        put = {"key": where, "value": value.encode()}
        with self._connected() as client:
            match op:
                case "put":
                    return client.ask("Put", **put)["header"]["revision"]
                case "get":
                    return next((one.decode() for one in client.values(where)), None)
                case "put_if_absent":
                    is_absent = {"key": where, "target": 1, "create_revision": 0}
                    return client.ask("Txn", compare=[is_absent], success=[{"request_put": put}])["succeeded"]
                case "remove":
                    return client.ask("DeleteRange", key=where)["deleted"] == 1
        raise ValueError(op)

    def watch(self, first: int, last_value: bytes) -> list[int]:
        """The revisions of all events from ``first`` until a put of that value. It resumes after errors."""
        seen: list[int] = []
        while not self.is_killed:
            with suppress(Failed), self._connected() as client:
                start = seen[-1] + 1 if seen else first
                for event in client.watch(b"\0", range_end=b"\0", start_revision=start).events():
                    seen.append(event["kv"]["mod_revision"])
                    if event["kv"]["value"] == last_value:
                        return seen
            time.sleep(0.2)
        return seen
