"""Authenticates the callers of all ports. When a caller loses access, the gate ends its connections, sessions
and streams."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple, NoReturn

import trio

from quorate.router.tls.certificates import Credentials
from quorate.router.tokens import split_token
from quorate.shards.engine.access.audit import Audit, Caller, NoAudit, Outcome
from quorate.shards.engine.access.guard import Subject
from quorate.shards.engine.access.standing import (
    BAD_TOKEN,
    REMEDY,
    Cause,
    Denial,
    find_denial,
    grants_of,
    needs_user,
)
from quorate.shards.frontends.gate.authenticator import Authenticator
from quorate.shards.frontends.gate.cluster_news import ClusterNews
from quorate.shards.replica.system.access import NO_ACCESS, RIGHT_NAMES, Access, cluster_wide_right, right_for
from quorate.shards.runtime.process.faults import ErrorBoundary

CHECK_S: Final = 1.0
"""How often the gate checks whether users, roles or tokens have changed."""
START_S: Final = 2.0
"""A starting node waits this many seconds for its peers to connect before it serves clients. The wait is only
a courtesy. Without it, a client's connection could be closed again as soon as a peer with access control
connects."""
UNKNOWN_TOKENS_MAX: Final = 10_000
NO_NEWS: Final = Denial(
    Cause.NO_NEWS, "the node has no news from the leader of group 0, so it does not know the current users"
)
LOCAL_CALLER: Final = Caller("", is_trusted=True)
"""The identity of the node's own in-process clients. Without TLS, other nodes cannot verify this identity. So
under access control, such a client can then watch only groups that have a replica on this node."""


class Denied(Exception):
    """Raised when the gate refuses a caller. The refusal is already recorded in the audit log."""

    def __init__(self, denial: Denial) -> None:
        super().__init__(denial.text)
        self.denial: Final = denial


class Need(NamedTuple):
    """A right that a caller needs for an operation that a port performs itself. Requests that reach the
    engine need no ``Need``, because the engine checks their rights."""

    operation: str
    right: int
    subject: Subject | None = None
    """The primitive that the right must cover; None if it must cover everything."""
    scope: str = "everything"
    """A description of ``subject``, for error messages."""


class Pass(NamedTuple):
    """A caller's permission to keep a connection, session or stream open. The gate calls ``end`` when the
    caller loses access."""

    caller: Caller
    need: Need | None
    end: Callable[[Denial], object]
    needs_news: bool = True
    """Whether the node's list of users must be confirmed as current by group 0. See :meth:`Gate.look`."""


class Gate:
    """Authenticates and authorizes the callers of all ports of one node. Without arguments it knows no users,
    and admits every caller."""

    def __init__(
        self,
        access: Callable[[], Access] = lambda: NO_ACCESS,
        *,
        news: ClusterNews | None = None,
        audit: Audit | None = None,
        credentials: Credentials | None = None,
        relay_key: bytes = b"",
    ) -> None:
        """``access`` returns the current users and tokens. With ``credentials``, callers need TLS. Standbys
        use ``relay_key`` to sign the original addresses of the connections that they relay."""
        self.access: Final = access
        self.audit: Final = audit or NoAudit()
        self.credentials: Final = credentials
        self.relay_key: Final = relay_key
        self.revocation_callbacks: Final[list[Callable[[], None]]] = []
        """One callback for each port, which closes its connections whose certificates are revoked."""
        self._news: Final = news
        self._tokens: Final = Authenticator(access)
        self._unknown_token_ids: Final[set[str]] = set()
        """The token ids that were still unknown after catching up with group 0. Later calls with these ids do
        not trigger another catch-up."""
        self._passes: Final[dict[object, Pass]] = {}
        self._peer_access_is_on: bool | None = None
        """Whether access control is on at a peer that knows newer users than this node. It is None while this
        node has missed no change to the users."""

    # --- Who a caller is ------------------------------------------------------------------------------

    def look(self, peer_identity: Caller, token: str, *, needs_news: bool = True) -> Caller | Denial | None:
        """Authenticates a caller without waiting. Returns the caller, a denial, or None if the decision needs
        :meth:`decide`. ``peer_identity`` has the connection's address and certificate. If ``needs_news`` is
        False, the node may rely on the users that it knows, without confirming them with group 0."""
        if self._must_catch_up(peer_identity, token, needs_news) or (
            token and self._tokens.needs_slow_check(token)
        ):
            return None
        return self._authenticate(peer_identity, token, needs_news)

    async def decide(self, peer_identity: Caller, token: str, *, needs_news: bool = True) -> Caller | Denial:
        """Authenticates a caller, and returns the caller or a denial. Unlike :meth:`look`, it can wait to
        catch up with group 0, and for the slow check of a token with a random salt."""
        if self._must_catch_up(peer_identity, token, needs_news):
            if await self.catch_up():
                if len(self._unknown_token_ids) >= UNKNOWN_TOKENS_MAX:
                    self._unknown_token_ids.clear()
                self._unknown_token_ids.add(split_token(token)[0])
            elif self._must_catch_up(
                peer_identity, token, needs_news
            ):  # Check again: the startup wait may have ended meanwhile.
                return NO_NEWS
        await self._tokens.run_slow_check(token, peer_identity.address)
        return self._authenticate(peer_identity, token, needs_news)

    async def identify(self, peer_identity: Caller, token: str, *, needs_news: bool = True) -> Caller:
        """Authenticates a caller like :meth:`decide`, and returns it. Raises :class:`Denied` instead of
        returning a denial."""
        verdict = self.look(peer_identity, token, needs_news=needs_news)
        if verdict is None:
            verdict = await self.decide(peer_identity, token, needs_news=needs_news)
        if isinstance(verdict, Denial):
            raise self.refuse(peer_identity, verdict, token=token)
        return verdict

    def is_access_unknown(self, caller: Caller) -> bool:
        """Whether the node does not know yet if this caller must authenticate, because it has not caught up
        with group 0; see ``cluster_news.py``."""
        return self._news is not None and self._news.must_catch_up and not caller.is_trusted

    @property
    def lacks_news(self) -> bool:
        """Whether the node refuses all callers because it has not caught up with group 0 since it started."""
        news = self._news
        return (
            news is not None and not news.has_caught_up and (news.must_catch_up or bool(self.access().users))
        )

    def _is_behind(self, caller: Caller, needs_news: bool) -> bool:
        if needs_news and self.is_access_unknown(caller):
            return True
        is_on = self._peer_access_is_on
        return is_on is not None and not caller.is_trusted and (is_on or needs_user(self.access(), caller))

    def _must_catch_up(self, peer_identity: Caller, token: str, needs_news: bool) -> bool:
        if self._is_behind(peer_identity, needs_news):
            return True
        access = self.access()
        if not (needs_news or needs_user(access, peer_identity)):
            return False
        if (
            token
            and (id := split_token(token)[0])
            and id not in access.tokens
            and id not in self._unknown_token_ids
        ):
            return True
        if self._news is None or self._news.has_caught_up:
            return False
        # A cluster without users has no revocations that this node could have missed. So serve the caller,
        # which lets an operator inspect a node that has no leader.
        # Neither do the rights of a node's certificate depend on the users.
        is_node = peer_identity == LOCAL_CALLER or (peer_identity.is_trusted and not token)
        return needs_news and bool(access.users) and not is_node

    def _authenticate(self, peer_identity: Caller, token_text: str, needs_news: bool) -> Caller | Denial:
        access, caller = self.access(), peer_identity
        if token_text:
            token = self._tokens.match_token(token_text)
            if token is not None and not self._tokens.has_expired(token.id):
                caller = Caller(
                    peer_identity.address,
                    token.user,
                    token.id,
                    False,
                    peer_identity.needs_token,
                    peer_identity.via,
                )
            elif needs_user(access, peer_identity):
                return BAD_TOKEN
            elif peer_identity.user:
                caller = peer_identity._replace(has_bad_token=True)
        return self.find_denial(caller, needs_news=needs_news) or caller

    # --- What it may do -------------------------------------------------------------------------------

    def find_denial(
        self, caller: Caller, need: Need | None = None, *, needs_news: bool = True
    ) -> Denial | None:
        """Checks an identified caller's access, and the right ``need`` if it is given. Returns the reason for
        refusing the caller, or None if the caller may continue."""
        if self._is_behind(caller, needs_news):
            return NO_NEWS
        access = self.access()
        has_expired = bool(caller.token) and self._tokens.has_expired(caller.token)
        denial = find_denial(access, caller, has_expired=has_expired)
        if denial is not None or need is None or not access.is_on:
            return denial
        grants = grants_of(access, caller)
        right = cluster_wide_right(grants) if need.subject is None else right_for(grants, *need.subject)
        if right >= need.right:
            return None
        text = f"{need.operation} needs the right {RIGHT_NAMES[need.right]} for {need.scope}"
        return Denial(Cause.RIGHT, f"{text}, which {caller.user} lacks{REMEDY}")

    def require(self, caller: Caller, need: Need | None = None, *, needs_news: bool = True) -> None:
        """Raises :class:`Denied` if an identified caller may not continue now."""
        denial = self.find_denial(caller, need, needs_news=needs_news)
        if denial is not None:
            raise self.refuse(caller, denial, need)

    def refuse(self, caller: Caller, denial: Denial, need: Need | None = None, *, token: str = "") -> Denied:
        """Records a refusal in the audit log, and returns the exception to raise. If ``token`` is an expired
        token, the log line names its user."""
        if denial.cause == Cause.RIGHT and need is not None:
            target = "cluster" if need.subject is None else need.subject.name
            self.audit.note(caller, need.operation, target, Outcome.REFUSED, denial.text)
        elif denial.cause != Cause.NO_NEWS:
            known_token = self._tokens.match_token(token)
            audited_caller = caller if known_token is None else caller._replace(user=known_token.user)
            self.audit.note(audited_caller, "connect", "", Outcome.REFUSED, denial.text)
        return Denied(denial)

    # --- Until when -----------------------------------------------------------------------------------

    def issue(self, holder: object, new_pass: Pass) -> None:
        """Registers a pass for ``holder``, which lasts until :meth:`release` or until its caller loses
        access. Raises :class:`Denied`."""
        # Check now: the passes are only rechecked after the next change to users or tokens.
        self.require(new_pass.caller, new_pass.need, needs_news=new_pass.needs_news)
        self._passes[holder] = new_pass

    def release(self, holder: object) -> None:
        """Forgets the pass of ``holder``. Does nothing if ``holder`` has no pass."""
        self._passes.pop(holder, None)

    @contextmanager
    def while_permitted(self, caller: Caller, need: Need | None = None) -> Iterator[None]:
        """A context manager for work that needs permission. If ``caller`` loses access, or loses the right
        ``need``, it cancels the block and raises :class:`Denied`."""
        denials: list[Denial] = []

        def end(denial: Denial) -> None:
            denials.append(denial)
            scope.cancel()

        scope = trio.CancelScope()
        self.issue(scope, Pass(caller, need, end))
        try:
            with scope:
                yield
        finally:
            self.release(scope)
        if scope.cancelled_caught:
            raise Denied(denials[0])

    async def catch_up(self) -> bool:
        """Waits until the node knows the current users. Returns False if it cannot confirm them with group
        0."""
        return self._news is None or await self._news.catch_up()

    def set_behind(self, is_on: bool | None) -> None:
        """Records that a peer knows newer users, roles or tokens than this node. ``is_on`` says whether
        access control is on at that peer. Pass None when this node has caught up."""
        self._peer_access_is_on = is_on
        if is_on is not None:
            self._sweep()

    @property
    def has_missed_users(self) -> bool:
        """Whether this node has missed a change to the users while access control is on. It then refuses all
        users, so that they try other nodes."""
        return self._peer_access_is_on is not None and (self._peer_access_is_on or self.access().is_on)

    def require_news(self) -> None:
        """Makes the node refuse clients until it has caught up with group 0. Call it when a peer connects
        that may have access control on. The call must come before the engine learns of the peer, so that no
        request from an unchecked caller is forwarded to that peer."""
        if self._news is not None and not self._news.has_caught_up:
            self._news.is_catch_up_required = True
            self._sweep()

    def drop_revoked(self) -> None:
        """Closes the connections whose certificates are revoked. Call it when the CA's file has changed."""
        for drop in self.revocation_callbacks:
            drop()

    async def run(self) -> NoReturn:
        """Ends the passes whose callers have lost access, whenever users change or tokens expire. Runs until
        cancelled."""
        last_swept: tuple[Access, list[str]] = NO_ACCESS, []
        started_s = trio.current_time()
        while True:
            access, now_s = self.access(), time.time()
            if self._news is not None and not self._news.has_caught_up:
                self._news.is_starting = trio.current_time() < started_s + START_S
                # Catch up early, because group 0 may be down by the time a caller arrives.
                self._news.send_query()
            expired = [id for id in access.expires if access.has_expired(id, now_s)]
            if access is not last_swept[0] or expired != last_swept[1]:
                last_swept = access, expired
                self._sweep()
            await trio.sleep(
                min(
                    [CHECK_S, *(expiry_s - now_s for expiry_s in access.expires.values() if expiry_s > now_s)]
                )
            )

    def _sweep(self) -> None:
        for holder in list(self._passes):
            self.review(holder)

    def review(self, holder: object) -> None:
        """Rechecks the pass of ``holder``, and ends it now if its caller has lost access."""
        if (held_pass := self._passes.get(holder)) is None:
            return
        denial = self.find_denial(held_pass.caller, held_pass.need, needs_news=held_pass.needs_news)
        if denial is not None:
            del self._passes[holder]
            self.refuse(held_pass.caller, denial, held_pass.need)
            with ErrorBoundary("ending the work of a refused caller"):
                held_pass.end(denial)
