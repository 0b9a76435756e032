"""What callers may do with a key space, as etcd tells them.

The cluster checks each command and query itself. But to a user without any right, a key space looks as if it
had no keys, where etcd refuses. And the events of all watches come from one watch of the node. So the right
to read is checked here, before each call, and again while a stream is open. """

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import trio

from quorate.primitives.types.etcd.machine import EtcdMachine
from quorate.router.grpc.status import Status
from quorate.shards.access.audit import Caller
from quorate.shards.etcd.space import NAME
from quorate.shards.etcd.wire.refusals import BAD_TOKEN, PERMISSION_DENIED, refusal
from quorate.shards.process.authenticator import Authenticator
from quorate.shards.serving.calls import Failure
from quorate.shards.system.access import Access, Right, right_for

CHECK_S: Final = 1.0
"""How often the rights behind open streams are looked at."""
KNOWN_MAX: Final = 10_000
LOG_IN: Final = "etcdserver: access control was switched on: log in and call again"


class Rights:
    """The rights to read one key space."""

    def __init__(self, authenticator: Authenticator, namespace: str) -> None:
        self._authenticator: Final = authenticator
        self._namespace: Final = namespace
        self._streams: Final[dict[trio.CancelScope, Caller]] = {}
        """What ends each open stream, and whose it is."""
        self._access: Access | None = None
        self._known: Final[dict[Caller, str]] = {}
        """What :meth:`denial` has found for the present users and roles."""

    def check(self, caller: Caller) -> None:
        """Raises Failure if the caller may not read."""
        text = self.denial(caller)
        if text:
            raise refusal(text)

    def denial(self, caller: Caller) -> str:
        """Why the caller may not read, in etcd's words; empty if it may."""
        access = self._authenticator.access()
        if access is not self._access:
            self._access = access
            self._known.clear()
        if caller.token and self._authenticator.has_expired(caller.token):
            return BAD_TOKEN
        text = self._known.get(caller)
        if text is None:
            if len(self._known) >= KNOWN_MAX:
                self._known.clear()
            text = self._known[caller] = self._denial(access, caller)
        return text

    def _denial(self, access: Access, caller: Caller) -> str:
        if caller.is_trusted or not (access.is_on or caller.needs_token):
            return ""
        if caller.token:
            token = access.tokens.get(caller.token)
            if token is None or token.user != caller.user:
                return BAD_TOKEN
        grants = access.grants_of(caller.user)
        if grants is not None and not access.is_on:
            return ""
        right = right_for(grants or (), self._namespace, EtcdMachine.TYPE, NAME)
        return "" if right >= Right.READ else PERMISSION_DENIED

    def is_administrator(self, caller: Caller, *, of_cluster: bool) -> bool:
        """Whether the caller has the right admin for the key space, or for everything."""
        access = self._authenticator.access()
        if self.denial(caller):
            return False
        if caller.is_trusted or not access.is_on:
            return True
        if of_cluster:
            return access.is_administrator(caller.user)
        grants = access.grants_of(caller.user) or ()
        return right_for(grants, self._namespace, EtcdMachine.TYPE, NAME) >= Right.ADMIN

    @contextmanager
    def kept(self, caller: Caller) -> Iterator[None]:
        """A block that serves a stream. It ends, and Failure is raised, when the caller loses the right."""
        self.check(caller)
        with trio.CancelScope() as scope:
            self._streams[scope] = caller
            try:
                yield
            finally:
                del self._streams[scope]
        if scope.cancelled_caught:
            if not caller.user:  # Clients try again after this status, and then they log in.
                raise Failure(Status.UNAVAILABLE, LOG_IN)
            raise refusal(self.denial(caller) or PERMISSION_DENIED)  # The right may be back by now.

    async def run(self) -> None:
        """Ends streams whose right is lost, until cancelled."""
        while True:
            await trio.sleep(CHECK_S)
            for scope, caller in self._streams.items():
                if self.denial(caller):
                    scope.cancel()
