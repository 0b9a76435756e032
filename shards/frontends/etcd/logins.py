"""Authenticates and authorizes the callers of the etcd API through the gate, and translates its denials into
etcd's errors.

The engine checks each command and query itself. This module still requires the right to read for each call
and stream, for two reasons. First, the engine shows an empty key space to a user without rights, whereas etcd
refuses the call. Second, all watches get their events from one watch that runs with the node's own rights.

gRPC clients send their token in the ``token`` or ``authorization`` metadata, with or without ``Bearer`` in
any letter case. While access control is off, any token is accepted. The exception is a token that replaces a
certificate (``--allow-token-only``), which must be valid. When credentials change, clients see this:

- A stream that began without a user before ``access on`` ends with UNAVAILABLE, so that its client logs in
  and resumes.
- A write in flight when its token ends gets ``request timed out, possibly due to previous leader failure``,
  which is etcd's text for an unknown outcome.
- A client with a revoked certificate gets an HTTP/2 GOAWAY, and reports a broken connection. The node's log
  and the audit log name the certificate.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import trio

from quorate.primitives.types.etcd.machine import EtcdMachine
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.guard import Subject
from quorate.shards.engine.access.standing import Cause, Denial, needs_user
from quorate.shards.frontends.etcd.space import NAME, REQUEST_TIMEOUT_S
from quorate.shards.frontends.etcd.wire.refusals import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    BAD_TOKEN,
    PERMISSION_DENIED,
    TIMED_OUT,
    refusal,
    with_cause,
)
from quorate.shards.frontends.gate.gate import Denied, Gate, Need
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.replica.system.access import Right

NO_USER: Final = "etcdserver: user name is empty"
LOG_IN: Final = "etcdserver: access control was switched on: log in and call again"
BACKUP: Final = Need("backup", Right.ADMIN)
_PAUSE_S: Final = 0.1
"""The seconds between attempts to authenticate a caller. The pause is needed because the gate fails at once
before the cluster has formed."""
_TEXTS: Final = {Cause.ANONYMOUS: NO_USER, Cause.TOKEN: BAD_TOKEN, Cause.NO_NEWS: TIMED_OUT}


def translate_denial(denial: Denial) -> Failure:
    """Converts a denial by the gate to a failure with etcd's exact error text, which etcd clients match
    on."""
    failure = refusal(_TEXTS.get(denial.cause, PERMISSION_DENIED))
    return with_cause(failure, denial.text) if denial.cause == Cause.NO_NEWS else failure


class Logins:
    """Authenticates and authorizes the etcd callers at one address. The methods raise Failure when they
    refuse a caller."""

    def __init__(self, gate: Gate, namespace: str) -> None:
        self._gate: Final = gate
        scope = "the key space" + (f" of the namespace {namespace!r}" if namespace else "")
        self.read_need: Final = Need(
            "etcd call", Right.READ, Subject(namespace, EtcdMachine.TYPE, NAME), scope
        )
        self.unauthenticated_calls = 0
        """The number of calls that were refused because the gate could not identify their callers."""

    def is_login_required(self, peer: Peer) -> bool:
        """Whether a caller has to log in. That is so if access control is on, or if the caller needs a token
        in place of a certificate."""
        return needs_user(self._gate.access(), peer.caller)

    def find_permitted_reader(self, peer: Peer) -> Caller | None:
        """Returns the caller if the gate can confirm, without waiting, that it may read the key space.
        Otherwise returns None."""
        caller = self._identify_locally(peer)
        return caller if caller is not None and self.may_read(caller) else None

    def _identify_locally(self, peer: Peer, *, is_local: bool = False) -> Caller | None:
        if not is_local and self._gate.is_access_unknown(peer.caller):
            return None
        # Clients keep sending their login token after access control is switched off, so accept any token
        # then. Still identify the caller by a valid token, so that its calls continue when access control is
        # switched on again.
        is_optional = not self.is_login_required(peer)
        if is_optional and not peer.token:
            return peer.caller
        verdict = self._gate.look(peer.caller, peer.token, needs_news=not is_optional)
        return verdict if isinstance(verdict, Caller) else peer.caller if is_optional else None

    def may_read(self, caller: Caller) -> bool:
        """Whether an identified caller may read the key space now."""
        return self._gate.find_denial(caller, self.read_need) is None

    async def authorize(
        self, peer: Peer, need: Need, *, is_stream: bool = False, is_local: bool = False
    ) -> Caller:
        """Identifies the caller, checks that it has the right ``need``, and returns it. For a stream, this
        waits through an outage without a timeout. ``is_local`` says that the call needs no other node, so
        this node's possibly stale list of users is enough."""
        caller = self._identify_locally(peer, is_local=is_local)
        due_s = math.inf if is_stream else trio.current_time() + (0 if is_local else REQUEST_TIMEOUT_S)
        while caller is None:
            try:
                caller = await self._gate.identify(peer.caller, peer.token, needs_news=not is_local)
            except Denied as denied:
                # If other nodes already know the users, fail at once, so that the client tries another node.
                may_wait = trio.current_time() < due_s and not self._gate.has_missed_users
                if denied.denial.cause != Cause.NO_NEWS or not may_wait:
                    raise self._count_and_translate(denied) from None
                await trio.sleep(_PAUSE_S)
                caller = self._identify_locally(peer, is_local=is_local)
        try:
            self._gate.require(caller, need, needs_news=not is_local)
        except Denied as denied:
            raise self._count_and_translate(denied) from None
        return caller

    async def log_in(self, peer: Peer, name: str, password: str) -> Caller:
        """Checks that ``password`` is a valid token of the user ``name``, and returns the authenticated
        caller."""
        if not self.is_login_required(peer):
            raise refusal(AUTH_NOT_ENABLED)
        verdict = await self._gate.decide(peer.caller, password, needs_news=False)
        if isinstance(verdict, Caller) and verdict.token and verdict.user == name:
            return verdict
        if isinstance(verdict, Denial) and verdict.cause == Cause.NO_NEWS:
            raise translate_denial(verdict)
        # Keep an unknown user name out of the audit log: it may be a secret that was typed in the wrong
        # place.
        audited_caller = peer.caller._replace(user=name) if name in self._gate.access().users else peer.caller
        self._gate.refuse(audited_caller, Denial(Cause.TOKEN, AUTH_FAILED))
        self.unauthenticated_calls += 1
        raise refusal(AUTH_FAILED)

    @contextmanager
    def while_permitted(self, caller: Caller, need: Need) -> Iterator[None]:
        """A context manager for a stream or a waiting call. It ends the block with Failure when the caller
        loses the right ``need``."""
        try:
            with self._gate.while_permitted(caller, need):
                yield
        except Denied as denied:
            if denied.denial.cause == Cause.ANONYMOUS:  # Clients retry after this status, and then log in.
                raise Failure(Status.UNAVAILABLE, LOG_IN) from None
            raise translate_denial(denied.denial) from None

    def explain_denial(self, caller: Caller, failure: Failure) -> Failure:
        """Returns a more precise failure for a permission error, if the gate no longer admits the caller.
        Otherwise returns ``failure`` unchanged. The engine only says that a call is not permitted, but
        clients log in again only if the error names the real reason."""
        denial = self._gate.find_denial(caller) if failure.code == Status.PERMISSION_DENIED else None
        return translate_denial(denial) if denial is not None else failure

    def _count_and_translate(self, denied: Denied) -> Failure:
        self.unauthenticated_calls += denied.denial.cause in (Cause.ANONYMOUS, Cause.TOKEN)
        return translate_denial(denied.denial)
