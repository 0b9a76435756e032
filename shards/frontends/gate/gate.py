"""Identifies the callers of all ports, and ends their work when they may no longer do it."""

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
    denial_of,
    grants_of,
    needs_user,
)
from quorate.shards.frontends.gate.authenticator import Authenticator
from quorate.shards.frontends.gate.cluster_news import ClusterNews
from quorate.shards.replica.system.access import NO_ACCESS, RIGHTS, Access, right_for, right_for_all
from quorate.shards.runtime.process.faults import Contained

CHECK_S: Final = 1.0
"""How often the gate checks whether users, roles or tokens have changed."""
START_S: Final = 2.0
"""The time that peers get to connect to a starting node. It only spares clients a connection that would end
when a peer with access control comes."""
MISSING_MAX: Final = 10_000
NO_NEWS: Final = Denial(
    Cause.NO_NEWS, "the node has no news from the leader of group 0, so it does not know the present users"
)
LOCAL_CALLER: Final = Caller("", is_trusted=True)
"""A client inside the node's process. Without TLS other nodes cannot recognize it, so under access control
its watches are refused for groups that have no replica on its node."""


class Denied(Exception):
    """The gate refuses a caller. The audit log already has the line."""

    def __init__(self, denial: Denial) -> None:
        super().__init__(denial.text)
        self.denial: Final = denial


class Need(NamedTuple):
    """A right for work that a port does itself. The engine checks every request that reaches it."""

    operation: str
    right: int
    subject: Subject | None = None
    """The primitive that the right must cover; None: everything."""
    scope: str = "everything"
    """The same in words."""


class Pass(NamedTuple):
    """The claim of a connection, session or stream to go on."""

    caller: Caller
    need: Need | None
    end: Callable[[Denial], object]
    needs_news: bool = True
    """See :meth:`Gate.look`."""


class Gate:
    """The gate of one node. Without arguments it knows no users, and lets every caller in."""

    def __init__(
        self,
        access: Callable[[], Access] = lambda: NO_ACCESS,
        *,
        news: ClusterNews | None = None,
        audit: Audit | None = None,
        credentials: Credentials | None = None,
        relay_key: bytes = b"",
    ) -> None:
        """``access`` returns the present users and tokens. With ``credentials``, callers need TLS. Standbys
        prove with ``relay_key`` where the connections that they pass on come from."""
        self.access: Final = access
        self.audit: Final = audit or NoAudit()
        self.credentials: Final = credentials
        self.relay_key: Final = relay_key
        self.revocations: Final[list[Callable[[], None]]] = []
        """For each door, what closes the connections with a revoked certificate."""
        self._news: Final = news
        self._tokens: Final = Authenticator(access)
        self._missing: Final[set[str]] = set()
        """Token ids that the cluster lacked when the node asked. Later calls with them need no question."""
        self._passes: Final[dict[object, Pass]] = {}
        self._missed_is_on: bool | None = None
        """None, unless the node has missed a change of users. Then: whether access control is on now."""

    # --- Who a caller is ------------------------------------------------------------------------------

    def look(self, shown: Caller, token: str, *, needs_news: bool = True) -> Caller | Denial | None:
        """Returns the caller or its denial; None if only :meth:`decide` can tell. ``shown`` has the address
        and certificate of the connection. Without ``needs_news``, the users that the node knows will do."""
        if self._must_ask(shown, token, needs_news) or (token and self._tokens.is_slow(token)):
            return None
        return self._judge(shown, token, needs_news)

    async def decide(self, shown: Caller, token: str, *, needs_news: bool = True) -> Caller | Denial:
        """Like :meth:`look`, but waits for news of the cluster and for the check of an older token."""
        if self._must_ask(shown, token, needs_news):
            if await self.catch_up():
                if len(self._missing) >= MISSING_MAX:
                    self._missing.clear()
                self._missing.add(split_token(token)[0])
            elif self._must_ask(shown, token, needs_news):  # Its start may be over by now.
                return NO_NEWS
        await self._tokens.learn(token, shown.address)
        return self._judge(shown, token, needs_news)

    async def identify(self, shown: Caller, token: str, *, needs_news: bool = True) -> Caller:
        """Like :meth:`decide`, but raises :class:`Denied`."""
        found = self.look(shown, token, needs_news=needs_news)
        if found is None:
            found = await self.decide(shown, token, needs_news=needs_news)
        if isinstance(found, Denial):
            raise self.refuse(shown, found, token=token)
        return found

    def is_unsure(self, caller: Caller) -> bool:
        """Whether the node has yet to learn if this caller needs a user; see ``cluster_news.py``."""
        return self._news is not None and self._news.are_needed and not caller.is_trusted

    @property
    def lacks_news(self) -> bool:
        """Whether the node refuses all callers until it has the first news of group 0."""
        news = self._news
        return news is not None and not news.have_come and (news.are_needed or bool(self.access().users))

    def _is_behind(self, caller: Caller, needs_news: bool) -> bool:
        if needs_news and self.is_unsure(caller):
            return True
        is_on = self._missed_is_on
        return is_on is not None and not caller.is_trusted and (is_on or needs_user(self.access(), caller))

    def _must_ask(self, shown: Caller, token: str, needs_news: bool) -> bool:
        if self._is_behind(shown, needs_news):
            return True
        access = self.access()
        if not (needs_news or needs_user(access, shown)):
            return False
        if token and (id := split_token(token)[0]) and id not in access.tokens and id not in self._missing:
            return True
        if self._news is None or self._news.have_come:
            return False
        # Without users there is no revocation to miss, so an operator can look at a node without a leader.
        return needs_news and bool(access.users) and shown != LOCAL_CALLER

    def _judge(self, shown: Caller, text: str, needs_news: bool) -> Caller | Denial:
        access, caller = self.access(), shown
        if text:
            token = self._tokens.recall(text)
            if token is not None and not self._tokens.has_expired(token.id):
                caller = Caller(shown.address, token.user, token.id, False, shown.needs_token, shown.via)
            elif needs_user(access, shown):
                return BAD_TOKEN
            elif shown.user:
                caller = shown._replace(has_bad_token=True)
        return self.denial(caller, needs_news=needs_news) or caller

    # --- What it may do -------------------------------------------------------------------------------

    def denial(self, caller: Caller, need: Need | None = None, *, needs_news: bool = True) -> Denial | None:
        """Why an identified caller may not go on now; None if it may."""
        if self._is_behind(caller, needs_news):
            return NO_NEWS
        access = self.access()
        has_expired = bool(caller.token) and self._tokens.has_expired(caller.token)
        found = denial_of(access, caller, has_expired=has_expired)
        if found is not None or need is None or not access.is_on:
            return found
        grants = grants_of(access, caller)
        right = right_for_all(grants) if need.subject is None else right_for(grants, *need.subject)
        if right >= need.right:
            return None
        text = f"{need.operation} needs the right {RIGHTS[need.right]} for {need.scope}"
        return Denial(Cause.RIGHT, f"{text}, which {caller.user} lacks{REMEDY}")

    def require(self, caller: Caller, need: Need | None = None, *, needs_news: bool = True) -> None:
        """Raises :class:`Denied` if an identified caller may not go on now."""
        found = self.denial(caller, need, needs_news=needs_news)
        if found is not None:
            raise self.refuse(caller, found, need)

    def refuse(self, caller: Caller, denial: Denial, need: Need | None = None, *, token: str = "") -> Denied:
        """Records a refusal in the audit log, and returns it. The line names the user of an expired token."""
        if denial.cause == Cause.RIGHT and need is not None:
            target = "cluster" if need.subject is None else need.subject.name
            self.audit.note(caller, need.operation, target, Outcome.REFUSED, denial.text)
        elif denial.cause != Cause.NO_NEWS:
            own = self._tokens.recall(token)
            named = caller if own is None else caller._replace(user=own.user)
            self.audit.note(named, "connect", "", Outcome.REFUSED, denial.text)
        return Denied(denial)

    # --- Until when -----------------------------------------------------------------------------------

    def issue(self, holder: object, granted: Pass) -> None:
        """Keeps a pass until :meth:`release`, or until the gate ends it. Raises :class:`Denied`."""
        # The next sweep comes only after another change.
        self.require(granted.caller, granted.need, needs_news=granted.needs_news)
        self._passes[holder] = granted

    def release(self, holder: object) -> None:
        """Forgets the pass of ``holder``, if it has one."""
        self._passes.pop(holder, None)

    @contextmanager
    def kept(self, caller: Caller, need: Need | None = None) -> Iterator[None]:
        """A block with a pass. When the pass ends, the block is cancelled and raises :class:`Denied`."""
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
        """Waits until the node knows the present users. False if it cannot know."""
        return self._news is None or await self._news.catch_up()

    def set_behind(self, is_on: bool | None) -> None:
        """A peer knows newer users, roles or tokens, with access control on or off. None: no longer."""
        self._missed_is_on = is_on
        if is_on is not None:
            self._sweep()

    @property
    def has_missed_users(self) -> bool:
        """Whether it sends all users to other nodes, since it has missed a change of them."""
        return self._missed_is_on is not None and (self._missed_is_on or self.access().is_on)

    def require_news(self) -> None:
        """Access control may be on at a peer that connects. Call this before the engine learns of the peer,
        so that no request of an unchecked caller reaches it."""
        if self._news is not None and not self._news.have_come:
            self._news.are_required = True
            self._sweep()

    def drop_revoked(self) -> None:
        """Closes the connections whose certificates are revoked. Call it when the CA's file has changed."""
        for drop in self.revocations:
            drop()

    async def run(self) -> NoReturn:
        """Ends the passes that no longer hold, until cancelled."""
        swept: tuple[Access, list[str]] = NO_ACCESS, []
        started_s = trio.current_time()
        while True:
            access, now_s = self.access(), time.time()
            if self._news is not None and not self._news.have_come:
                self._news.is_starting = trio.current_time() < started_s + START_S
                self._news.ask_ahead()  # The first caller may come in an outage, when there are none.
            expired = [id for id in access.expires if access.has_expired(id, now_s)]
            if access is not swept[0] or expired != swept[1]:
                swept = access, expired
                self._sweep()
            await trio.sleep(min([CHECK_S, *(at - now_s for at in access.expires.values() if at > now_s)]))

    def _sweep(self) -> None:
        for holder in list(self._passes):
            self.review(holder)

    def review(self, holder: object) -> None:
        """Ends the pass of ``holder`` now, if it no longer holds."""
        if (granted := self._passes.get(holder)) is None:
            return
        denial = self.denial(granted.caller, granted.need, needs_news=granted.needs_news)
        if denial is not None:
            del self._passes[holder]
            self.refuse(granted.caller, denial, granted.need)
            with Contained("ending the work of a refused caller"):
                granted.end(denial)
