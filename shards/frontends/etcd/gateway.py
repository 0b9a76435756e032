"""Serves the key space of one namespace to clients of etcd, at one address of the node.

Each caller acts through a client of Quorate inside this process, which has the caller's rights. So the engine
checks its rights and quotas, as for any client.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from random import Random
from typing import Final

import trio

from quorate.primitives.errors import OutcomeUnknown, QuorateError, SessionLost, Unavailable
from quorate.primitives.wire.ids import PrimitiveId
from quorate.router.client.client import Client, attach
from quorate.router.client.driver import ClientDriver, Soon
from quorate.router.links.link import ByteLink
from quorate.router.links.network import Poller, Transfer
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.etcd.client_limits import CALLER, ClientUsage
from quorate.shards.frontends.etcd.direct import PUT, RANGE, DirectCalls
from quorate.shards.frontends.etcd.leaders import Leaders, no_leader
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.logins import BACKUP, Logins, translated
from quorate.shards.frontends.etcd.services import keys, leases
from quorate.shards.frontends.etcd.services.alarms import ACTIVATE, GET, Alarms
from quorate.shards.frontends.etcd.services.candidates import Lines
from quorate.shards.frontends.etcd.services.cluster import Cluster
from quorate.shards.frontends.etcd.services.compaction import compact_regularly, policy_of
from quorate.shards.frontends.etcd.services.locks import Queues
from quorate.shards.frontends.etcd.services.probes import Probes
from quorate.shards.frontends.etcd.services.renewals import Renewals
from quorate.shards.frontends.etcd.services.snapshots import Snapshots
from quorate.shards.frontends.etcd.services.unserved import UNSERVED, Unserved
from quorate.shards.frontends.etcd.serving.json_calls import JsonCalls
from quorate.shards.frontends.etcd.space import REQUEST_S, KeySpace
from quorate.shards.frontends.etcd.watching.feed import Feed
from quorate.shards.frontends.etcd.watching.source import Source
from quorate.shards.frontends.etcd.watching.watches import serve_watches
from quorate.shards.frontends.etcd.wire.messages import Fields, Message, encode, request_of
from quorate.shards.frontends.etcd.wire.refusals import (
    STOPPED,
    TOO_MANY_REQUESTS,
    elsewhere,
    failure_of,
    refusal,
)
from quorate.shards.frontends.etcd.wire.weights import Weight, check_parts
from quorate.shards.frontends.gate.connection_limits import SessionShares
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import LOCAL_CALLER
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.dialect import Dialect
from quorate.shards.frontends.grpc.link import Direct, Link
from quorate.shards.frontends.grpc.methods import Exchange, Streaming, Unary
from quorate.shards.frontends.grpc.port import Port
from quorate.shards.frontends.grpc.wire.connection import Call
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.frontends.monitoring.measured import ApiCounts, MeasuredNode
from quorate.shards.logs import log
from quorate.shards.replica.system.access import Right
from quorate.shards.runtime.process.config import EtcdSettings
from quorate.shards.runtime.process.faults import Contained, keep_running
from quorate.shards.runtime.process.listeners import Listeners

IDLE_S: Final = 60.0
"""A caller's client is closed when nothing has used it for so long."""
CALLERS_MAX: Final = 10_000
"""Callers with a client at a time. Those with the same address, user and token count as one."""
SPARE_DIVISOR: Final = 10
"""Callers leave one in this many of the permitted connections to other clients."""
NEARLY_FULL: Final = 0.9
"""Above this share of the limit on callers, a client is closed once its last call must have ended."""
CREATE_S: Final = 1.0
"""The pause before the key space is asked for again, if the cluster has refused it."""
LATE_S: Final = 1.0
"""How often the gateway checks for direct calls that have timed out, and for idle clients."""

Method = Callable[["_Session", Message], Awaitable[Fields | bytes]]
"""Returns the fields of its answer, or the encoded answer."""


def _weigh(path: bytes, message: bytes) -> tuple[int, bool]:
    weight = Weight(path, message)
    return weight.entries, weight.is_local


ETCD: Final = Dialect(
    "etcd",
    stopped=STOPPED,
    overloaded=TOO_MANY_REQUESTS,
    urgent=(b"/LeaseKeepAlive", b"/lease/keepalive"),
    weigh=_weigh,
    refuse=translated,
    check=check_parts,
    direct_read=b"/etcdserverpb.KV/Range",
    may_use_tls_1_2=True,
    has_silent_streams=True,
)


class _Session:
    """One caller's client, and its calls to the key space."""

    def __init__(
        self, space: KeySpace, lines: Lines, random: Random, driver: ClientDriver, direct: DirectCalls
    ) -> None:
        self.space: Final = space
        self.driver: Final = driver
        self.direct: Final = direct
        self.feed: Final = lines.feed
        self.random: Final = random
        self.queues: Final = Queues(space, lines, random)
        self.renewals: Final = Renewals()
        self.uses = 0
        """Calls under way."""
        self.used_s = trio.current_time()
        self.ended: Final = trio.Event()
        self._begun = 0

    @property
    def is_used(self) -> bool:
        """Whether a call is under way, with a task or direct."""
        return self.uses > 0 or self.direct.is_busy

    def idle_s(self, now_s: float) -> float:
        """For how long nothing has used it. Direct calls count when this is asked."""
        if self.uses or self.direct.begun != self._begun:
            self.used_s, self._begun = now_s, self.direct.begun
        return now_s - self.used_s


class Gateway:
    """One address."""

    def __init__(
        self,
        node: MeasuredNode,
        address: str,
        namespace: str,
        connect: Callable[[Caller], ByteLink],
        *,
        door: Door,
        random: Random,
        poller: Poller,
        transfer: Transfer,
        soon: Soon,
        settings: EtcdSettings,
    ) -> None:
        """``connect`` opens a connection to the node inside this process, for a caller. The node has
        ``address`` for its own clients. ``soon`` is that of the node's ``Loop``."""
        gate, limits = door.gate, door.limits
        self._node: Final = node
        self._address: Final = address
        self._namespace: Final = namespace
        self._connect: Final = connect
        self._random: Final = random
        self._soon: Final = soon
        self._settings: Final = settings
        self._logins: Final = Logins(gate, namespace)
        self._view: Final = LocalView(node.engine, namespace)
        self._leaders: Final = Leaders(self._view)
        self._alarms: Final = Alarms(node.engine, self._view)
        self._cluster: Final = Cluster(node, namespace, self._view, self._alarms)
        self._snapshots: Final = Snapshots(settings.stream_backup)
        # Their clients count as connections of the node's own port, which must keep room for others.
        self._callers_max: Final = min(CALLERS_MAX, limits.all - limits.all // SPARE_DIVISOR)
        self._shares: Final = SessionShares(self._callers_max, limits)
        self._sessions: Final[dict[Caller, _Session]] = {}
        self._opening: Final[dict[Caller, trio.Event]] = {}
        self._nursery: trio.Nursery | None = None
        self._usage: Final = ClientUsage(namespace, lambda: node.cluster.settings, gate.audit)
        self._source: Final = Source(
            self._view, address, namespace, partial(connect, LOCAL_CALLER), gate=gate, soon=soon
        )
        self._feed: Feed | None = None
        self._lines: Lines | None = None
        self._own: KeySpace | None = None
        """The key space, with the rights of the node itself."""
        self._ready: Final = trio.Event()
        self._lack = ""
        """Why the cluster refuses to create the key space."""
        self._probes: Final = Probes(
            self._view,
            self._cluster,
            self._alarms,
            self._leaders,
            ready=self._ready,
            watches=lambda: self._usage.watches,
        )
        refusals: dict[bytes, Unary] = {one.path: partial(_refuse, one) for one in UNSERVED}
        unary = {path: self._leaders.unary(one) for path, one in {**self._unary(), **refusals}.items()}
        streaming = {path: self._leaders.streaming(one) for path, one in self._streaming().items()}
        self.port: Final = Port(
            ETCD,
            door,
            unary,
            streaming,
            http=self._probes.page,
            poller=poller,
            transfer=transfer,
            direct={PUT: self._direct(DirectCalls.put), RANGE: self._direct(DirectCalls.range)},
            plain=JsonCalls(unary, streaming).begin,
        )

    async def run(self, listeners: Listeners) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self.port.run, listeners)
            nursery.start_soon(keep_running, "ending late calls of etcd's clients", self._end_late)
            nursery.start_soon(keep_running, "looking for etcd's leader", self._leaders.run, self._ask)
            await keep_running("following the keys of etcd's clients", self._follow)

    async def _follow(self) -> None:
        """Creates the key space, and follows its changes."""
        async with attach([self._address], partial(self._dial, LOCAL_CALLER), name="etcd") as client:
            client.driver.soon = self._soon
            await self._create(self._space(client))
            self._own = self._space(client)
            if self._feed is None:
                self._feed = Feed(self._own, self._source, self._usage, lambda: self._view.leader() != 0)
                self._lines = Lines(self._feed)
            self._feed.space = self._own
            await self._ask()  # Otherwise the first answers of a node without a replica have too low a term.
            self._ready.set()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(keep_running, "compacting etcd's keys", self._compact, self._own)
                await self._feed.run()

    async def _ask(self) -> bool:
        """Asks the key space's leader if the node has no replica. Returns whether it did."""
        if self._own is None or self._view.driver is not None:
            return False
        await self._view.ask(self._own)
        return True

    async def _compact(self, space: KeySpace) -> None:
        """Compacts the key space regularly, if the settings say so."""
        view = self._view
        policy = policy_of(self._settings, self._node.data, self._namespace, view.headers.cluster())
        if policy is not None:
            await compact_regularly(space, policy, view.known, lambda: view.leader() == view.headers.member)

    async def _create(self, space: KeySpace) -> None:
        """Creates the key space, as soon as the cluster permits it: one that is being upgraded does not."""
        while not self._view.resolve(space.ref):  # A node that has it needs no leader to begin.
            try:
                await space.create()
            except (Unavailable, OutcomeUnknown, SessionLost):
                self._lack = ""  # An outage is no refusal: streams wait for its end.
            except QuorateError as error:
                if str(error) != self._lack:
                    self._lack = str(error)
                    log.warning("clients of etcd cannot be served yet", reason=self._lack)
            else:
                break
            await trio.sleep(CREATE_S)
        self._lack = ""

    # --- For the metrics ------------------------------------------------------------------------------

    def counts(self) -> ApiCounts:
        refused = self._logins.unauthenticated_calls + self.port.unauthenticated_calls
        return ApiCounts(self.port.door, refused, watches=self._usage.watches)

    def alarms(self) -> list[str]:
        """The names of the alarms that are raised in the key space."""
        return sorted({alarm.name for alarm in self._alarms.raised()})

    def quota_use(self) -> tuple[PrimitiveId, int, int] | None:
        """The key space, with the watches and the waiting calls that the engine does not count."""
        feed, usage, key_space = self._feed, self._usage, self._source.primitive
        if feed is None or key_space is None:
            return None
        return key_space, usage.watches - feed.inner_watches, usage.waiting

    # --- Callers --------------------------------------------------------------------------------------

    async def _dial(self, caller: Caller, address: str) -> ByteLink:
        await trio.lowlevel.checkpoint()
        if address != self._address:
            raise ConnectionRefusedError("other nodes are reached through this one")
        session = self._sessions.get(caller)
        if not (self._logins.may_read(caller) or (session is not None and session.is_used)):
            self._end(caller)  # It would dial again and again, and the audit log would have each refusal.
            raise ConnectionRefusedError("the caller may not read any more")
        return self._connect(caller)

    def _space(self, client: Client) -> KeySpace:
        space = KeySpace(client, self._namespace, self._view.headers.encode)
        self._view.resolve(space.ref)
        return space

    @asynccontextmanager
    async def _session(
        self, peer: Peer, *, is_stream: bool = False, waits: bool = False
    ) -> AsyncIterator[_Session]:
        """The caller's session, for the length of a call. A stream ends when the caller may not read any
        more. A call that ``waits`` for a lock ends when it may not write."""
        logins = self._logins
        caller = await logins.caller(peer, logins.reading, is_stream=is_stream)
        if not self._ready.is_set():
            await self._until_ready(is_stream=is_stream)
            # The node may not have known the users before.
            caller = await logins.caller(peer, logins.reading, is_stream=is_stream)
        CALLER.set(caller)
        session = self._sessions.get(caller)
        if session is None:
            session = await self._open(caller)
        session.uses += 1
        try:
            need = logins.reading._replace(right=Right.WRITE) if waits else logins.reading
            with logins.kept(caller, need) if is_stream or waits else nullcontext():
                yield session
        except Failure as failure:
            raise logins.explained(caller, failure) from None
        finally:
            session.uses -= 1
            session.used_s = trio.current_time()

    async def _until_ready(self, *, is_stream: bool) -> None:
        """Waits until the key space exists. A stream outlasts any outage."""
        with trio.move_on_after(math.inf if is_stream else REQUEST_S):
            while not self._ready.is_set() and not self._lack:
                with trio.move_on_after(CREATE_S):
                    await self._ready.wait()
        if not self._ready.is_set():
            raise Failure(Status.UNAVAILABLE, self._lack) if self._lack else failure_of(trio.TooSlowError())

    async def _open(self, caller: Caller) -> _Session:
        await self._until_ready(is_stream=False)
        session = self._sessions.get(caller)
        if session is not None:  # Another call has opened it meanwhile.
            return session
        opened = self._opening.get(caller)
        if opened is None and self._nursery is not None:
            if len(self._sessions) + len(self._opening) >= self._callers_max or self._shares.take(caller):
                raise refusal(TOO_MANY_REQUESTS)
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
                        session = self._begun(caller, client, self._lines)
                        await self._offer(caller, session, opened)
        finally:
            self._shares.release(caller)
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
                await session.ended.wait()
            finally:
                if self._sessions.get(caller) is session:
                    self._end(caller)
            nursery.cancel_scope.cancel()

    def _end(self, caller: Caller) -> None:
        """Closes the caller's client, if it has one."""
        session = self._sessions.pop(caller, None)
        if session is not None:
            session.ended.set()

    def _end_idle(self) -> None:
        """Closes the clients that nothing has used for a while, or whose callers may not read any more."""
        is_nearly_full = len(self._sessions) >= NEARLY_FULL * self._callers_max
        most_s, now_s = REQUEST_S + LATE_S if is_nearly_full else IDLE_S, trio.current_time()
        for caller, session in list(self._sessions.items()):
            if session.idle_s(now_s) >= most_s or not (session.is_used or self._logins.may_read(caller)):
                self._end(caller)

    @asynccontextmanager
    async def _second_space(self, caller: Caller) -> AsyncIterator[KeySpace]:
        """The key space through another client of the caller, whose commands have a queue of their own."""
        name = f"etcd client at {caller.address}, renewing leases"
        async with attach([self._address], partial(self._dial, caller), name=name) as client:
            client.driver.soon = self._soon
            yield self._space(client)

    def _begun(self, caller: Caller, client: Client, lines: Lines) -> _Session:
        space, driver = self._space(client), client.driver
        space.keeper = lines.feed.space
        direct = DirectCalls(
            driver,
            space.ref,
            self._view.headers,
            self._soon,
            explain=lambda error: self._leaders.explained(self._logins.explained(caller, failure_of(error))),
            leave=self.port.begin,
        )
        return _Session(space, lines, self._random, driver, direct)

    # --- Direct calls ---------------------------------------------------------------------------------

    def _direct(self, method: Callable[[DirectCalls, Link, Call, bytes], bool]) -> Direct:
        """Wraps a direct method, so that a task takes the calls that the method cannot begin."""

        def begin(link: Link, call: Call, message: bytes) -> None:
            peer = link.peer(call)
            may_begin = not peer.needs_leader or self._view.leader()
            caller = self._logins.reader(peer) if may_begin else None
            session = None if caller is None else self._sessions.get(caller)
            try:
                if session is None or not method(session.direct, link, call, message):
                    self.port.begin(link, call, message, is_end=True)
            except QuorateError as error:
                raise failure_of(error) from error

        return begin

    async def _end_late(self) -> None:
        """Ends direct calls that take too long, and idle clients."""
        while True:
            await trio.sleep(LATE_S)
            for session in self._sessions.values():
                session.direct.end_late(session.driver.clock() - int(REQUEST_S * 1000), trio.TooSlowError())
            self._end_idle()

    # --- Methods --------------------------------------------------------------------------------------

    def _unary(self) -> Mapping[bytes, Unary]:
        cluster, found = self._cluster, dict[bytes, Unary]()
        for path, method in (
            ("etcdserverpb.KV/Range", _of_space(keys.read_range)),
            ("etcdserverpb.KV/Put", _of_space(keys.put)),
            ("etcdserverpb.KV/DeleteRange", _of_space(keys.delete_range)),
            ("etcdserverpb.KV/Txn", _of_space(partial(keys.transact, width_max=self._settings.max_txn_ops))),
            ("etcdserverpb.KV/Compact", _of_space(keys.compact)),
            ("etcdserverpb.Lease/LeaseGrant", partial(_grant, self._node.engine)),
            ("etcdserverpb.Lease/LeaseRevoke", _of_space(leases.revoke)),
            ("etcdserverpb.Lease/LeaseTimeToLive", _of_space(leases.time_to_live)),
            ("etcdserverpb.Lease/LeaseLeases", _of_space(leases.leases)),
            ("etcdserverpb.Maintenance/Defragment", _of_space(cluster.defragment)),
            ("etcdserverpb.Maintenance/Hash", _of_space(cluster.hash_of_all)),
            ("etcdserverpb.Maintenance/HashKV", _of_space(cluster.hash_of_keys)),
            ("v3lockpb.Lock/Lock", _of_queues("lock")),
            ("v3lockpb.Lock/Unlock", _of_queues("unlock")),
            ("v3electionpb.Election/Campaign", _of_queues("campaign")),
            ("v3electionpb.Election/Proclaim", _of_queues("proclaim")),
            ("v3electionpb.Election/Leader", _of_queues("leader")),
            ("v3electionpb.Election/Resign", _of_queues("resign")),
        ):
            name = path.rpartition("/")[2]
            found[f"/{path}".encode()] = self._served(name, method, waits=name in ("Lock", "Campaign"))
        found[b"/etcdserverpb.Cluster/MemberList"] = self._members
        found[b"/etcdserverpb.Maintenance/Status"] = self._status
        found[b"/etcdserverpb.Maintenance/Alarm"] = self._alarm
        found[b"/grpc.health.v1.Health/Check"] = self._probes.check
        found[b"/etcdserverpb.Auth/Authenticate"] = self._authenticate
        found[b"/etcdserverpb.Auth/AuthStatus"] = self._tell_auth
        return found

    def _served(self, name: str, method: Method, *, waits: bool = False) -> Unary:
        """``waits``: the call may wait for long, so it ends when its caller may not write any more."""
        stem = "Compaction" if name == "Compact" else name  # All other messages are named after the method.
        asked, told = f"{stem}Request", f"{stem}Response"

        async def serve(peer: Peer, data: bytes) -> bytes:
            message = request_of(asked, data)
            async with self._session(peer, waits=waits) as session:
                answer = await method(session, message)
            return answer if isinstance(answer, bytes) else encode(told, answer)

        return serve

    def _streaming(self) -> Mapping[bytes, Streaming]:
        return {
            b"/etcdserverpb.Watch/Watch": self._watch,
            b"/etcdserverpb.Lease/LeaseKeepAlive": self._keep_alive,
            b"/v3electionpb.Election/Observe": self._observe,
            b"/etcdserverpb.Maintenance/Snapshot": self._snapshot,
            b"/grpc.health.v1.Health/Watch": self._probes.watch,
        }

    async def _watch(self, exchange: Exchange) -> None:
        async with self._session(exchange.peer, is_stream=True) as session:
            await serve_watches(exchange, session.space, session.feed, self._settings.progress_interval_s)

    async def _keep_alive(self, exchange: Exchange) -> None:
        async with self._session(exchange.peer, is_stream=True) as session:
            await session.renewals.serve(exchange)

    async def _observe(self, exchange: Exchange) -> None:
        async with self._session(exchange.peer, is_stream=True) as session:
            await session.queues.observe(exchange)

    async def _snapshot(self, exchange: Exchange) -> None:
        """``Snapshot``: it has everything of the cluster, so only administrators of the cluster get it."""
        await self._logins.caller(exchange.peer, BACKUP)
        await self._until_ready(is_stream=False)
        caller = await self._logins.caller(exchange.peer, BACKUP)
        name = f"etcd client at {caller.address}, saving a backup"
        with self._logins.kept(caller, BACKUP):
            await self._snapshots.send(
                exchange, partial(attach, [self._address], partial(self._dial, caller), name=name)
            )

    async def _alarm(self, peer: Peer, data: bytes) -> bytes:
        """``Alarm``: only administrators of the key space raise and disarm them."""
        request = request_of("AlarmRequest", data)
        async with self._session(peer) as session:
            if request.action == GET:
                return encode("AlarmResponse", await self._alarms.listed(session.space, request))
            operation = "alarm-raise" if request.action == ACTIVATE else "alarm-disarm"
            need = self._logins.reading._replace(operation=operation, right=Right.ADMIN)
            await self._logins.caller(peer, need)  # Some requests send the engine no command to check.
            return encode("AlarmResponse", await self._alarms.change(session.space, request))

    async def _members(self, peer: Peer, data: bytes) -> bytes:
        """``MemberList``: needs no other node, unless the caller asks for a linearizable answer."""
        if request_of("MemberListRequest", data).linearizable:
            async with self._session(peer) as session:
                header = session.space.header((await session.space.state()).revision)
        else:
            await self._logins.caller(peer, self._logins.reading, is_local=True)
            header = self._header(0)
        members = self._cluster.members(uses_tls=peer.caller.uses_tls)
        return encode("MemberListResponse", {"header": header, "members": list(members)})

    async def _status(self, peer: Peer, data: bytes) -> bytes:
        """``Status``: needs no other node."""
        await self._logins.caller(peer, self._logins.reading, is_local=True)
        header = self._header(self._view.revision())
        return encode("StatusResponse", {"header": header, **self._cluster.status()})

    async def _authenticate(self, peer: Peer, data: bytes) -> bytes:
        """``Authenticate``: the password is a token of the user, which then identifies each call."""
        request = request_of("AuthenticateRequest", data)
        if self._node.engine.cluster is None:  # The node does not know yet whether access control is on.
            await self._until_ready(is_stream=False)
        caller = await self._logins.log_in(peer, request.name, request.password)
        header = self._header(self._view.revision() if self._logins.may_read(caller) else 0)
        return encode("AuthenticateResponse", {"header": header, "token": request.password})

    async def _tell_auth(self, peer: Peer, data: bytes) -> bytes:
        """``AuthStatus``: answers any caller, and so does not tell the revision."""
        await self._until_ready(is_stream=False)
        answer = {"header": self._header(0), "enabled": self._logins.are_needed(peer), "authRevision": 1}
        return encode("AuthStatusResponse", answer)

    def _header(self, revision: int) -> bytes:
        """The header of an answer from this node alone. Raises Failure before the cluster has formed."""
        if self._node.engine.shard_map is None:
            raise no_leader()
        return self._view.headers.encode(revision)


def _of_space(function: Callable[[KeySpace, Message], Awaitable[Fields | bytes]]) -> Method:
    return lambda session, request: function(session.space, request)


def _of_queues(name: str) -> Method:
    return lambda session, request: getattr(session.queues, name)(request)


def _grant(engine: Engine, session: _Session, request: Message) -> Awaitable[Fields]:
    return leases.grant(session.space, request, session.random, engine.timing.election_ms)


async def _refuse(method: Unserved, peer: Peer, data: bytes) -> bytes:
    raise elsewhere(method.what, method.command)
