"""Serves the key space of one namespace to clients of etcd, at one address of the node.

Each caller acts through a client of Quorate inside this process, which has the caller's rights, so that
nothing is checked here that is not checked for everybody. """

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from typing import Any, Final

import trio

from quorate.primitives.errors import QuorateError
from quorate.primitives.ids import PrimitiveId
from quorate.router.certificates import Credentials
from quorate.router.client.client import Client, attach
from quorate.router.client.driver import ClientDriver, Soon
from quorate.router.grpc.connection import Call
from quorate.router.grpc.status import Status
from quorate.router.link import ByteLink
from quorate.router.network import Poller
from quorate.shards.access.audit import Audit, Caller, Outcome
from quorate.shards.etcd import keys, leases
from quorate.shards.etcd.calls import Failure, Peer
from quorate.shards.etcd.candidates import Lines
from quorate.shards.etcd.cluster import VERSION, Cluster
from quorate.shards.etcd.crowd import Crowd
from quorate.shards.etcd.direct import PUT, RANGE, DirectCalls
from quorate.shards.etcd.feed import Feed
from quorate.shards.etcd.link import Direct, Link
from quorate.shards.etcd.locks import Queues
from quorate.shards.etcd.messages import Fields, Malformed, Message, decode, encode
from quorate.shards.etcd.methods import Exchange, Streaming, Unary
from quorate.shards.etcd.port import Port
from quorate.shards.etcd.refusals import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    BAD_TOKEN,
    STOPPED,
    elsewhere,
    failure_of,
    refusal,
)
from quorate.shards.etcd.renewals import Renewals
from quorate.shards.etcd.rights import Rights
from quorate.shards.etcd.space import REQUEST_S, KeySpace, Member
from quorate.shards.etcd.unserved import UNSERVED, Unserved
from quorate.shards.etcd.watches import serve_watches
from quorate.shards.monitoring.measured import MeasuredNode
from quorate.shards.process.authenticator import Authenticator
from quorate.shards.process.config import EtcdSettings
from quorate.shards.process.connection_limits import ClientLimits
from quorate.shards.process.faults import Contained, keep_running
from quorate.shards.process.logs import log
from quorate.shards.process.refused_clients import RefusedClients

IDLE_S: Final = 60.0
"""A caller's client is closed when nothing has used it for so long."""
NO_USER: Final = "etcdserver: user name is empty"
CREATE_S: Final = 1.0
"""The pause before the key space is asked for again, if the cluster has refused it."""
LATE_S: Final = 1.0
"""How often direct calls are looked for that take too long."""
_ITSELF: Final = Caller("", is_trusted=True)
_TERM: Final = 1
_NAME_SHOWN: Final = 100
"""The audit log has so much of a name that failed to log in."""

Method = Callable[["_Session", Message], Awaitable[Fields | bytes]]
"""Returns the fields of its answer, or the encoded answer."""


class _Session:
    """What one caller uses of the key space."""

    def __init__(
        self, space: KeySpace, lines: Lines, random: Random, driver: ClientDriver, direct: DirectCalls
    ) -> None:
        self.space: Final = space
        self.driver: Final = driver
        """That of the caller's client."""
        self.direct: Final = direct
        self.feed: Final = lines.feed
        self.random: Final = random
        self.queues: Final = Queues(space, lines, random)
        self.renewals: Final = Renewals()
        self.uses = 0
        """Calls under way."""
        self.used_s = trio.current_time()

    async def until_idle(self) -> None:
        """Waits until nothing has used it for a while."""
        begun = -1
        while self.uses or self.direct.begun != begun or trio.current_time() < self.used_s + IDLE_S:
            begun = self.direct.begun
            await trio.sleep(IDLE_S)


class Gateway:
    """One address."""

    def __init__(
        self, node: MeasuredNode, address: str, namespace: str, connect: Callable[[Caller], ByteLink],
        authenticator: Authenticator, random: Random, poller: Poller, credentials: Credentials | None,
        soon: Soon, audit: Audit, limits: ClientLimits, settings: EtcdSettings,
    ) -> None:  # fmt: skip
        """``connect`` opens a connection to the node inside this process, for a caller. The node has
        ``address`` for its own clients. ``soon`` is that of the node's ``Waker``."""
        self._node: Final = node
        self._address: Final = address
        self._namespace: Final = namespace
        self._connect: Final = connect
        self._authenticator: Final = authenticator
        self._random: Final = random
        self._soon: Final = soon
        self._audit: Final = audit
        self._settings: Final = settings
        self._rights: Final = Rights(authenticator, namespace)
        self._cluster: Final = Cluster(node, namespace, is_secured=credentials is not None)
        self._sessions: Final[dict[Caller, _Session]] = {}
        self._opening: Final[dict[Caller, trio.Event]] = {}
        self._nursery: trio.Nursery | None = None
        self._crowd: Final = Crowd(namespace, lambda: node.cluster.settings)
        self._feed: Feed | None = None
        self._lines: Lines | None = None
        self._own: KeySpace | None = None
        """The key space, with the rights of the node itself."""
        self._ready: Final = trio.Event()
        self._lack = ""
        """Why the cluster refuses to create the key space."""
        self.strangers = 0
        """How many calls were refused because their clients did not show who they are."""
        refusals = {one.path: partial(_refuse, one) for one in UNSERVED}
        self.port: Final = Port(
            {**self._unary(), **refusals}, self._streaming(),
            {PUT: self._direct(DirectCalls.put), RANGE: self._direct(DirectCalls.range)},
            http=self._plain, credentials=credentials, poller=poller, connections_max=limits.all,
            per_address_max=limits.per_address, per_user_max=limits.per_user,
        )  # fmt: skip

    async def run(self, listeners: Sequence[trio.abc.Listener[Any]]) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self.port.run, listeners)
            nursery.start_soon(keep_running, "ending late calls of etcd's clients", self._end_late)
            nursery.start_soon(keep_running, "looking for lost rights of etcd's clients", self._rights.run)
            await keep_running("following the keys of etcd's clients", self._follow)

    async def _follow(self) -> None:
        """Creates the key space, and follows its changes."""
        async with attach([self._address], partial(self._dial, _ITSELF), name="etcd") as client:
            client.driver.soon = self._soon
            await self._create(self._space(client))
            self._own = self._space(client)  # By now the node knows its cluster's id.
            if self._feed is None:
                self._feed = Feed(self._own, self._crowd, self._cluster.has_leader)
                self._lines = Lines(self._feed)
            self._feed.space = self._own
            self._ready.set()
            await self._feed.run()

    async def _create(self, space: KeySpace) -> None:
        """Creates the key space, as soon as the cluster permits it: one that is being upgraded does not."""
        while True:
            try:
                await space.create()
            except QuorateError as error:
                if str(error) != self._lack:
                    self._lack = str(error)
                    log.warning("clients of etcd cannot be served yet", reason=self._lack)
            else:
                self._lack = ""
                return
            await trio.sleep(CREATE_S)

    # --- For the metrics ------------------------------------------------------------------------------

    @property
    def connections(self) -> int:
        """Open connections."""
        return self.port.connections

    @property
    def clients_max(self) -> int:
        """How many there may be."""
        return self.port.connections_max

    @property
    def refused(self) -> RefusedClients:
        """The connections that were refused."""
        return self.port.refused

    @property
    def watches(self) -> int:
        """Open watches."""
        return self._crowd.watches

    def quota_use(self) -> tuple[PrimitiveId, int, int] | None:
        """The key space, with the watches and the waiting calls that the engine does not count."""
        feed, crowd = self._feed, self._crowd
        if feed is None or feed.space.ref.primitive is None:
            return None
        return feed.space.ref.primitive, crowd.watches - feed.inner_watches, crowd.waiting

    # --- Callers --------------------------------------------------------------------------------------

    async def _dial(self, caller: Caller, address: str) -> ByteLink:
        await trio.lowlevel.checkpoint()
        if address != self._address:
            raise ConnectionRefusedError("other nodes are reached through this one")
        return self._connect(caller)

    def _space(self, client: Client) -> KeySpace:
        shard_map = self._node.engine.shard_map
        cluster = 1 if shard_map is None else int.from_bytes(shard_map.cluster_id[:8], "big") or 1
        return KeySpace(client, self._namespace, Member(cluster, int(self._node.engine.node), _TERM))

    def _known(self, peer: Peer) -> Caller | None:
        """Whom the cluster sees; None if its token was not checked yet, or is not valid. Raises Failure if
        the caller has not shown who it is, although it must."""
        caller = peer.caller
        if peer.token:
            token = self._authenticator.recall(peer.token)
            if token is None:
                return None
            return caller._replace(user=token.user, token=token.id, is_trusted=False)
        if caller.needs_token or not (
            caller.user or caller.is_trusted or not self._authenticator.access().is_on
        ):
            raise self._refused(peer, NO_USER)
        return caller

    async def _caller(self, peer: Peer) -> Caller:
        """The same, but waits until the token is checked."""
        caller = self._known(peer)
        if caller is None and await self._authenticator.check(peer.token) is not None:
            caller = self._known(peer)
        if caller is None:
            raise self._refused(peer, BAD_TOKEN)
        return caller

    def _refused(self, peer: Peer, text: str, name: str = "") -> Failure:
        """Notes that a caller has not shown who it is. ``name``: who it says that it is."""
        self.strangers += 1
        caller = peer.caller._replace(user=name[:_NAME_SHOWN]) if name else peer.caller
        self._audit.note(caller, "connect", "", Outcome.REFUSED, text)
        return refusal(text)

    @asynccontextmanager
    async def _session(self, peer: Peer) -> AsyncIterator[_Session]:
        """The caller's session, for the length of a call."""
        caller = await self._caller(peer)
        session = self._sessions.get(caller)
        if session is None:
            session = await self._open(caller)
        session.uses += 1
        try:
            if self._rights.denial(caller):
                await session.space.state()  # The audit log has what the cluster refuses.
                self._rights.check(caller)
            yield session
        finally:
            session.uses -= 1
            session.used_s = trio.current_time()

    async def _open(self, caller: Caller) -> _Session:
        with trio.move_on_after(0 if self._lack else REQUEST_S):
            await self._ready.wait()
        if self._lack:
            raise Failure(Status.UNAVAILABLE, self._lack)
        if not self._ready.is_set():
            raise failure_of(trio.TooSlowError())
        session = self._sessions.get(caller)
        if session is not None:  # Another call has opened it meanwhile.
            return session
        opened = self._opening.get(caller)
        if opened is None and self._nursery is not None:
            opened = self._opening[caller] = trio.Event()
            self._nursery.start_soon(self._keep, caller, opened)
        if opened is not None:
            await opened.wait()
        session = self._sessions.get(caller)
        if session is None:
            raise Failure(Status.UNAVAILABLE, STOPPED)
        return session

    async def _keep(self, caller: Caller, opened: trio.Event) -> None:
        """Keeps a caller's client open until nothing uses it any more."""
        name = f"etcd client at {caller.address}"
        try:
            with Contained(name):
                async with attach([self._address], partial(self._dial, caller), name=name) as client:
                    client.driver.soon = self._soon
                    if self._lines is not None:
                        session = self._begun(client, self._lines)
                        await self._offer(caller, session, opened)
        finally:
            if self._opening.get(caller) is opened:
                del self._opening[caller]
            opened.set()

    async def _offer(self, caller: Caller, session: _Session, opened: trio.Event) -> None:
        """Lets the caller's calls use the session until it is idle."""
        self._sessions[caller] = session
        del self._opening[caller]
        opened.set()
        async with trio.open_nursery() as nursery:
            renew = partial(session.renewals.run, partial(self._second_space, caller))
            nursery.start_soon(keep_running, "renewing leases of etcd's clients", renew)
            try:
                await session.until_idle()
            finally:
                del self._sessions[caller]
            nursery.cancel_scope.cancel()

    @asynccontextmanager
    async def _second_space(self, caller: Caller) -> AsyncIterator[KeySpace]:
        """The key space through another client of the caller, whose commands have a queue of their own."""
        name = f"etcd client at {caller.address}, renewing leases"
        async with attach([self._address], partial(self._dial, caller), name=name) as client:
            client.driver.soon = self._soon
            yield self._space(client)

    def _begun(self, client: Client, lines: Lines) -> _Session:
        space, driver = self._space(client), client.driver
        space.keeper = lines.feed.space
        direct = DirectCalls(
            driver, space.ref, space.header_parts, self._soon, failure_of, self.port.begin
        )
        return _Session(space, lines, self._random, driver, direct)

    # --- Direct calls ---------------------------------------------------------------------------------

    def _direct(self, method: Callable[[DirectCalls, Link, Call, bytes], bool]) -> Direct:
        """Has a method begin calls, unless only a task can do that."""

        def begin(link: Link, call: Call, message: bytes) -> None:
            caller = self._known(link.peer(call))
            session = None if caller is None else self._sessions.get(caller)
            try:
                if session is None or not method(session.direct, link, call, message):
                    self.port.begin(link, call, message, is_end=True)
            except QuorateError as error:
                raise failure_of(error) from error

        return begin

    async def _end_late(self) -> None:
        """Ends direct calls that take too long."""
        while True:
            await trio.sleep(LATE_S)
            for session in self._sessions.values():
                session.direct.end_late(session.driver.clock() - int(REQUEST_S * 1000), trio.TooSlowError())

    # --- Methods --------------------------------------------------------------------------------------

    def _unary(self) -> Mapping[bytes, Unary]:
        cluster, found = self._cluster, dict[bytes, Unary]()
        for path, request, response, method in (
            ("KV/Range", "Range", "Range", _of_space(keys.read_range)),
            ("KV/Put", "Put", "Put", _of_space(keys.put)),
            ("KV/DeleteRange", "DeleteRange", "DeleteRange", _of_space(keys.delete_range)),
            ("KV/Txn", "Txn", "Txn", _of_space(partial(keys.transact, width_max=self._settings.max_txn_ops))),
            ("KV/Compact", "Compaction", "Compaction", _of_space(keys.compact)),
            ("Lease/LeaseGrant", "LeaseGrant", "LeaseGrant", _grant),
            ("Lease/LeaseRevoke", "LeaseRevoke", "LeaseRevoke", _of_space(leases.revoke)),
            ("Lease/LeaseTimeToLive", "LeaseTimeToLive", "LeaseTimeToLive", _of_space(leases.time_to_live)),
            ("Lease/LeaseLeases", "LeaseLeases", "LeaseLeases", _of_space(leases.leases)),
            ("Cluster/MemberList", "MemberList", "MemberList", _of_space(cluster.members)),
            ("Maintenance/Status", "Status", "Status", _of_space(cluster.status)),
            ("Maintenance/Alarm", "Alarm", "Alarm", _of_space(cluster.alarm)),
            ("Maintenance/Defragment", "Defragment", "Defragment", _of_space(cluster.defragment)),
            ("Maintenance/Hash", "Hash", "Hash", _of_space(cluster.hash_of_all)),
            ("Maintenance/HashKV", "HashKV", "HashKV", _of_space(cluster.hash_of_keys)),
        ):
            found[f"/etcdserverpb.{path}".encode()] = self._served(request, response, method)
        for path, method in (
            ("v3lockpb.Lock/Lock", _of_queues("lock")), ("v3lockpb.Lock/Unlock", _of_queues("unlock")),
            ("v3electionpb.Election/Campaign", _of_queues("campaign")),
            ("v3electionpb.Election/Proclaim", _of_queues("proclaim")),
            ("v3electionpb.Election/Leader", _of_queues("leader")),
            ("v3electionpb.Election/Resign", _of_queues("resign")),
        ):  # fmt: skip
            name = path.rpartition("/")[2]
            found[f"/{path}".encode()] = self._served(name, name, method)
        found[b"/etcdserverpb.Auth/Authenticate"] = self._authenticate
        found[b"/etcdserverpb.Auth/AuthStatus"] = self._tell_auth
        return found

    def _served(self, request: str, response: str, method: Method) -> Unary:
        asked, told = f"{request}Request", f"{response}Response"

        async def serve(peer: Peer, data: bytes) -> bytes:
            try:
                message = decode(asked, data)
            except Malformed as error:
                text = f"grpc: error unmarshalling request: {error}"
                raise Failure(Status.INTERNAL, text) from None
            async with self._session(peer) as session:
                answer = await method(session, message)
                return answer if isinstance(answer, bytes) else encode(told, answer)

        return serve

    def _streaming(self) -> Mapping[bytes, Streaming]:
        return {
            b"/etcdserverpb.Watch/Watch": self._watch,
            b"/etcdserverpb.Lease/LeaseKeepAlive": self._keep_alive,
            b"/v3electionpb.Election/Observe": self._observe,
        }

    @asynccontextmanager
    async def _stream(self, exchange: Exchange) -> AsyncIterator[_Session]:
        """The same for a stream, which ends when the caller may not read any more."""
        async with self._session(exchange.peer) as session:
            with self._rights.kept(await self._caller(exchange.peer)):
                yield session

    async def _watch(self, exchange: Exchange) -> None:
        async with self._stream(exchange) as session:
            await serve_watches(exchange, session.space, session.feed, self._settings.progress_interval_s)

    async def _keep_alive(self, exchange: Exchange) -> None:
        async with self._stream(exchange) as session:
            await session.renewals.serve(exchange)

    async def _observe(self, exchange: Exchange) -> None:
        async with self._stream(exchange) as session:
            await session.queues.observe(exchange)

    async def _authenticate(self, peer: Peer, data: bytes) -> bytes:
        """``Authenticate``: the password is a token of the user, which then identifies each call."""
        request = decode("AuthenticateRequest", data)
        if not self._authenticator.access().is_on:
            raise refusal(AUTH_NOT_ENABLED)
        token = await self._authenticator.check(request.password)
        if token is None or token.user != request.name:
            raise self._refused(peer, AUTH_FAILED, request.name)
        caller = await self._caller(peer._replace(token=request.password))
        header = await self._header(tells_revision=not self._rights.denial(caller))
        return encode("AuthenticateResponse", {"header": header, "token": request.password})

    async def _tell_auth(self, peer: Peer, data: bytes) -> bytes:
        """``AuthStatus``: answers everybody, and so does not tell the revision."""
        header = await self._header(tells_revision=False)
        answer = {"header": header, "enabled": self._authenticator.access().is_on, "authRevision": 1}
        return encode("AuthStatusResponse", answer)

    async def _header(self, *, tells_revision: bool) -> bytes:
        """The header of an answer to a caller without a session."""
        await self._ready.wait()
        if self._own is None:
            raise Failure(Status.UNAVAILABLE, STOPPED)
        return self._own.header((await self._own.state()).revision if tells_revision else 0)

    def _plain(self, target: str) -> tuple[int, bytes] | None:
        """What programs ask by plain HTTP."""
        path = target.partition("?")[0]
        if path == "/version":
            return 200, f'{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}'.encode()
        if path == "/health":
            if self._ready.is_set() and self._cluster.has_leader():
                return 200, b'{"health":"true","reason":""}'
            return 503, b'{"health":"false","reason":"RAFT NO LEADER"}'
        return None


def _of_space(function: Callable[[KeySpace, Message], Awaitable[Fields | bytes]]) -> Method:
    return lambda session, request: function(session.space, request)


def _of_queues(name: str) -> Method:
    return lambda session, request: getattr(session.queues, name)(request)


def _grant(session: _Session, request: Message) -> Awaitable[Fields]:
    return leases.grant(session.space, request, session.random)


async def _refuse(method: Unserved, peer: Peer, data: bytes) -> bytes:
    raise elsewhere(method.what, method.command)
