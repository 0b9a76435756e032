"""Finds out who the callers of a port for etcd are, and records those that are refused in the audit log."""

from __future__ import annotations

from typing import Final

from quorate.shards.access.audit import Audit, Caller, Outcome
from quorate.shards.access.control import REMEDY, no_user
from quorate.shards.etcd.rights import Rights
from quorate.shards.etcd.space import NAME
from quorate.shards.etcd.wire.refusals import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    BAD_TOKEN,
    PERMISSION_DENIED,
    refusal,
)
from quorate.shards.process.authenticator import Authenticator
from quorate.shards.serving.calls import Failure, Peer

NO_USER: Final = "etcdserver: user name is empty"


class Logins:
    """The callers of one address."""

    def __init__(self, authenticator: Authenticator, rights: Rights, audit: Audit, namespace: str) -> None:
        self._authenticator: Final = authenticator
        self._rights: Final = rights
        self._audit: Final = audit
        self._key_space: Final = "the key space" + (f" of the namespace {namespace!r}" if namespace else "")
        self.strangers = 0
        """How many calls were refused because their clients did not show who they are."""

    @property
    def are_needed(self) -> bool:
        """Whether access control is on."""
        return self._authenticator.access().is_on

    def known(self, peer: Peer) -> Caller | None:
        """Whom the cluster sees; None if its token was not checked yet, or is not valid. Raises Failure if
        the caller has not shown who it is, although it must."""
        caller = peer.caller
        if not (caller.needs_token or self._authenticator.access().is_on):
            return caller  # Clients keep sending the token of a login after access control is switched off.
        if peer.token:
            token = self._authenticator.recall(peer.token)
            if token is None:
                return None
            return caller._replace(user=token.user, token=token.id, is_trusted=False)
        if caller.needs_token or not (caller.user or caller.is_trusted):
            raise self._stranger(caller, NO_USER)
        return caller

    async def caller(self, peer: Peer) -> Caller:
        """The same, but waits until the token is checked."""
        caller = self.known(peer)
        if caller is None:
            await self._authenticator.check(peer.token)
            caller = self.known(peer)
        if caller is None:
            raise self._stranger(peer.caller, BAD_TOKEN)
        return caller

    async def reader(self, peer: Peer) -> Caller:
        """The caller. Raises Failure unless it may read the key space."""
        caller = await self.caller(peer)
        text = self._rights.denial(caller)
        if text == PERMISSION_DENIED:
            raise self.denied(caller, "etcd call", NAME, f"the right read for {self._key_space}")
        if text:
            raise self._stranger(caller, text)
        return caller

    async def log_in(self, peer: Peer, name: str, password: str) -> Caller:
        """The user whose token the password is. Raises Failure."""
        if not self.are_needed:
            raise refusal(AUTH_NOT_ENABLED)
        token = await self._authenticator.check(password)
        if token is None or token.user != name:
            # What is no user's name may be a secret that was typed in the wrong place.
            is_user = name in self._authenticator.access().users
            raise self._stranger(peer.caller._replace(user=name) if is_user else peer.caller, AUTH_FAILED)
        return await self.caller(peer._replace(token=password))

    def denied(self, caller: Caller, operation: str, target: str, needed: str) -> Failure:
        """Notes that a caller lacks a right."""
        if caller.user in self._authenticator.access().users:
            text = f"{operation} needs {needed}, which {caller.user} lacks{REMEDY}"
            self._audit.note(caller, operation, target, Outcome.REFUSED, text)
        else:  # The name is that of a certificate.
            self._audit.note(caller, "connect", "", Outcome.REFUSED, no_user(caller.user))
        return refusal(PERMISSION_DENIED)

    def _stranger(self, caller: Caller, text: str) -> Failure:
        """Notes that a caller has not shown who it is."""
        self.strangers += 1
        self._audit.note(caller, "connect", "", Outcome.REFUSED, text)
        return refusal(text)
