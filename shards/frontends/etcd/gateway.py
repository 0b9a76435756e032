"""Serves the key space of one namespace to clients of etcd, at one address of the node.

Each caller gets its own Quorate client inside this process. That client has the caller's rights, so the
engine checks rights and quotas as it does for any client.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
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
from quorate.shards.frontends.etcd.leaders import LeaderMonitor, no_leader_failure
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.logins import BACKUP, Logins, translate_denial
from quorate.shards.frontends.etcd.services import keys, leases
from quorate.shards.frontends.etcd.services.alarms import ACTIVATE, GET, Alarms
from quorate.shards.frontends.etcd.services.candidates import WaitQueues
from quorate.shards.frontends.etcd.services.cluster import Cluster
from quorate.shards.frontends.etcd.services.compaction import compact_regularly, policy_of
from quorate.shards.frontends.etcd.services.locks import Queues
from quorate.shards.frontends.etcd.services.probes import Probes
from quorate.shards.frontends.etcd.services.renewals import Renewals
from quorate.shards.frontends.etcd.services.snapshots import Snapshots
from quorate.shards.frontends.etcd.services.unserved import UNSERVED, UnservedMethod
from quorate.shards.frontends.etcd.serving.json_calls import JsonCalls
from quorate.shards.frontends.etcd.space import REQUEST_TIMEOUT_S, KeySpace
from quorate.shards.frontends.etcd.watching.feed import Feed
from quorate.shards.frontends.etcd.watching.source import EventSource
from quorate.shards.frontends.etcd.watching.watches import serve_watches
from quorate.shards.frontends.etcd.wire.messages import Fields, Message, decode_request, encode
from quorate.shards.frontends.etcd.wire.refusals import (
    STOPPED,
    TOO_MANY_REQUESTS,
    failure_of,
    refusal,
    unserved_failure,
)
from quorate.shards.frontends.etcd.wire.weights import RequestCost, check_parts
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
from quorate.shards.runtime.process.faults import ErrorBoundary, keep_running
from quorate.shards.runtime.process.listeners import Listeners

IDLE_S: Final = 60.0
"""A caller's client is closed after it has been unused for this many seconds."""
CALLERS_MAX: Final = 10_000
"""The maximum number of callers that have an open client at once. Callers with the same address, user and
token count as one."""
SPARE_DIVISOR: Final = 10
"""The node's connection limit, divided by this value, is the number of connections reserved for clients that
do not use the etcd API."""
NEARLY_FULL: Final = 0.9
"""Once the number of callers reaches this fraction of its limit, idle clients are closed early. A client is
then closed as soon as it has been idle for longer than the request timeout."""
CREATE_RETRY_S: Final = 1.0
"""The seconds to wait before retrying to create the key space, after an attempt has failed."""
SWEEP_INTERVAL_S: Final = 1.0
"""The interval at which the gateway closes idle clients, and fails timed-out direct calls (calls that run
without a task)."""

Method = Callable[["_Session", Message], Awaitable[Fields | bytes]]
"""The handler of a unary etcd method. It returns the fields of the response, or the encoded response."""


def _estimate_cost(path: bytes, message: bytes) -> tuple[int, bool]:
    weight = RequestCost(path, message)
    return weight.entries, weight.is_local


ETCD: Final = Dialect(
    "etcd",
    stopped=STOPPED,
    overloaded=TOO_MANY_REQUESTS,
    urgent=(b"/LeaseKeepAlive", b"/lease/keepalive"),
    weigh=_estimate_cost,
    refuse=translate_denial,
    check=check_parts,
    direct_read=b"/etcdserverpb.KV/Range",
    may_use_tls_1_2=True,
    has_silent_streams=True,
)


class _Session:
    """The state for one etcd caller: its in-process Quorate client, and its calls in progress."""

    def __init__(
        self,
        space: KeySpace,
        wait_queues: WaitQueues,
        random: Random,
        driver: ClientDriver,
        direct: DirectCalls,
    ) -> None:
        self.space: Final = space
        self.driver: Final = driver
        self.direct: Final = direct
        self.feed: Final = wait_queues.feed
        self.random: Final = random
        self.queues: Final = Queues(space, wait_queues, random)
        self.renewals: Final = Renewals()
        self.active_calls = 0
        """The number of calls in progress that run in a task."""
        self.last_used_s = trio.current_time()
        self.ended: Final = trio.Event()
        self._direct_calls_seen = 0

    @property
    def is_used(self) -> bool:
        """Whether any call is in progress, either in a task or on the direct path without a task."""
        return self.active_calls > 0 or self.direct.is_busy

    def idle_s(self, now_s: float) -> float:
        """Returns the seconds since the session was last used. Direct calls (those without a task) made since
        the last check count as a use at ``now_s``."""
        if self.active_calls or self.direct.started_count != self._direct_calls_seen:
            self.last_used_s, self._direct_calls_seen = now_s, self.direct.started_count
        return now_s - self.last_used_s


class Gateway:
    """Serves the etcd API for one namespace at one listening address of the node."""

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
        hosts: Sequence[str] = (),
    ) -> None:
        """``connect`` opens a connection to the node inside this process, for a caller. ``address`` is the
        node's address for native clients. ``soon`` is the node's ``Loop.call_soon``. ``hosts`` has the
        names of this host."""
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
        self._leaders: Final = LeaderMonitor(self._view)
        self._alarms: Final = Alarms(node.engine, self._view)
        self._cluster: Final = Cluster(node, namespace, self._view, self._alarms)
        self._snapshots: Final = Snapshots(settings.stream_backup)
        # Each caller's client counts as a connection to the node's native port, which must keep room for
        # other clients.
        self._callers_max: Final = min(CALLERS_MAX, limits.all - limits.all // SPARE_DIVISOR)
        self._shares: Final = SessionShares(self._callers_max, limits)
        self._sessions: Final[dict[Caller, _Session]] = {}
        self._opening: Final[dict[Caller, trio.Event]] = {}
        self._nursery: trio.Nursery | None = None
        self._usage: Final = ClientUsage(namespace, lambda: node.cluster.settings, gate.audit)
        self._source: Final = EventSource(
            self._view, address, namespace, partial(connect, LOCAL_CALLER), gate=gate, soon=soon
        )
        self._feed: Feed | None = None
        self._lines: WaitQueues | None = None
        self._node_space: KeySpace | None = None
        """The key space, accessed with the node's own rights rather than a caller's."""
        self._ready: Final = trio.Event()
        self._creation_refusal = ""
        """Why the cluster refuses to create the key space; empty if it has not refused."""
        self._probes: Final = Probes(
            self._view,
            self._cluster,
            self._alarms,
            self._leaders,
            ready=self._ready,
            watches=lambda: self._usage.watches,
        )
        refusals: dict[bytes, Unary] = {method.path: partial(_refuse, method) for method in UNSERVED}
        unary = {
            path: self._leaders.wrap_unary(handler)
            for path, handler in {**self._unary_handlers(), **refusals}.items()
        }
        streaming = {
            path: self._leaders.wrap_streaming(handler)
            for path, handler in self._streaming_handlers().items()
        }
        self.port: Final = Port(
            ETCD,
            door,
            unary,
            streaming,
            http=self._probes.page,
            poller=poller,
            transfer=transfer,
            direct={
                PUT: self._with_task_fallback(DirectCalls.put),
                RANGE: self._with_task_fallback(DirectCalls.range),
            },
            plain=JsonCalls(unary, streaming).begin,
            hosts=hosts,
        )

    async def run(self, listeners: Listeners) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self.port.run, listeners)
            nursery.start_soon(keep_running, "ending late calls of etcd's clients", self._sweep_regularly)
            nursery.start_soon(
                keep_running, "looking for etcd's leader", self._leaders.run, self._poll_leader
            )
            await keep_running("following the keys of etcd's clients", self._follow_key_space)

    async def _follow_key_space(self) -> None:
        """Creates the key space, and follows its changes."""
        async with attach([self._address], partial(self._dial, LOCAL_CALLER), name="etcd") as client:
            client.driver.soon = self._soon
            await self._create(self._make_space(client))
            self._node_space = self._make_space(client)
            if self._feed is None:
                self._feed = Feed(
                    self._node_space, self._source, self._usage, lambda: self._view.leader() != 0
                )
                self._lines = WaitQueues(self._feed)
            self._feed.space = self._node_space
            await (
                self._poll_leader()
            )  # Learn the current term first. A node without a replica would report too low a term.
            self._ready.set()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(keep_running, "compacting etcd's keys", self._compact, self._node_space)
                await self._feed.run()

    async def _poll_leader(self) -> bool:
        """Queries the key space's leader for its state, if this node has no replica of the key space. Returns
        whether it sent the query."""
        if self._node_space is None or self._view.driver is not None:
            return False
        await self._view.ask(self._node_space)
        return True

    async def _compact(self, space: KeySpace) -> None:
        """Compacts the key space regularly, if the settings say so."""
        view = self._view
        policy = policy_of(self._settings, self._node.data, self._namespace, view.headers.cluster())
        if policy is not None:
            await compact_regularly(
                space, policy, view.known_state, lambda: view.leader() == view.headers.member
            )

    async def _create(self, space: KeySpace) -> None:
        """Creates the key space, retrying until the cluster permits it. A cluster refuses while it is being
        upgraded."""
        while not self._view.resolve(space.ref):  # If the key space is known locally, no leader is needed.
            try:
                await space.create()
            except Unavailable, OutcomeUnknown, SessionLost:
                self._creation_refusal = ""  # An outage is not a refusal, so streams keep waiting.
            except QuorateError as error:
                if str(error) != self._creation_refusal:
                    self._creation_refusal = str(error)
                    log.warning("clients of etcd cannot be served yet", reason=self._creation_refusal)
            else:
                break
            await trio.sleep(CREATE_RETRY_S)
        self._creation_refusal = ""

    # --- For the metrics ------------------------------------------------------------------------------

    def counts(self) -> ApiCounts:
        refused = self._logins.unauthenticated_calls + self.port.unauthenticated_calls
        return ApiCounts(self.port.door, refused, watches=self._usage.watches)

    def alarms(self) -> list[str]:
        """Returns the names of the alarms that are raised in the key space."""
        return sorted({alarm.name for alarm in self._alarms.list_stored()})

    def quota_use(self) -> tuple[PrimitiveId, int, int] | None:
        """Returns the key space's id, and the numbers of watches and waiting calls that count toward its
        quotas but that the engine cannot see. Returns None until the key space is ready."""
        feed, usage, key_space = self._feed, self._usage, self._source.primitive
        if feed is None or key_space is None:
            return None
        return key_space, usage.watches - feed.internal_watches, usage.waiting

    # --- Callers --------------------------------------------------------------------------------------

    async def _dial(self, caller: Caller, address: str) -> ByteLink:
        await trio.lowlevel.checkpoint()
        if address != self._address:
            raise ConnectionRefusedError("other nodes are reached through this one")
        session = self._sessions.get(caller)
        if not (self._logins.may_read(caller) or (session is not None and session.is_used)):
            self._end_session(caller)  # Otherwise the client would keep redialing, and flood the audit log.
            raise ConnectionRefusedError("the caller may not read any more")
        return self._connect(caller)

    def _make_space(self, client: Client) -> KeySpace:
        space = KeySpace(client, self._namespace, self._view.headers.encode)
        self._view.resolve(space.ref)
        return space

    @asynccontextmanager
    async def _use_session(
        self, peer: Peer, *, is_stream: bool = False, waits: bool = False
    ) -> AsyncIterator[_Session]:
        """Yields the caller's session for the duration of a call. A stream is ended when the caller loses the
        right to read. A call that ``waits`` for a lock is ended when the caller loses the right to write."""
        logins = self._logins
        caller = await logins.authorize(peer, logins.read_need, is_stream=is_stream)
        if not self._ready.is_set():
            await self._wait_until_ready(is_stream=is_stream)
            # Authenticate again: the node may not have known the users before it was ready.
            caller = await logins.authorize(peer, logins.read_need, is_stream=is_stream)
        CALLER.set(caller)
        session = self._sessions.get(caller)
        if session is None:
            session = await self._open_session(caller)
        session.active_calls += 1
        try:
            need = logins.read_need._replace(right=Right.WRITE) if waits else logins.read_need
            with logins.while_permitted(caller, need) if is_stream or waits else nullcontext():
                yield session
        except Failure as failure:
            raise logins.explain_denial(caller, failure) from None
        finally:
            session.active_calls -= 1
            session.last_used_s = trio.current_time()

    async def _wait_until_ready(self, *, is_stream: bool) -> None:
        """Waits until the key space exists. Raises Failure if the cluster refuses to create it, or after a
        timeout; streams have no timeout."""
        with trio.move_on_after(math.inf if is_stream else REQUEST_TIMEOUT_S):
            while not self._ready.is_set() and not self._creation_refusal:
                with trio.move_on_after(CREATE_RETRY_S):
                    await self._ready.wait()
        if not self._ready.is_set():
            raise (
                Failure(Status.UNAVAILABLE, self._creation_refusal)
                if self._creation_refusal
                else failure_of(trio.TooSlowError())
            )

    async def _open_session(self, caller: Caller) -> _Session:
        await self._wait_until_ready(is_stream=False)
        session = self._sessions.get(caller)
        if session is not None:  # Another call has opened the session meanwhile.
            return session
        opened = self._opening.get(caller)
        if opened is None and self._nursery is not None:
            if len(self._sessions) + len(self._opening) >= self._callers_max or self._shares.take(caller):
                raise refusal(TOO_MANY_REQUESTS)
            opened = self._opening[caller] = trio.Event()
            self._nursery.start_soon(self._run_client, caller, opened)
        if opened is not None:
            await opened.wait()
        session = self._sessions.get(caller)
        if session is None:
            raise Failure(Status.UNAVAILABLE, STOPPED)
        return session

    async def _run_client(self, caller: Caller, opened: trio.Event) -> None:
        """Keeps a caller's client open until nothing uses it any more."""
        name = f"etcd client at {caller.address}"
        try:
            with ErrorBoundary(name):
                async with attach([self._address], partial(self._dial, caller), name=name) as client:
                    client.driver.soon = self._soon
                    if self._lines is not None:
                        session = self._make_session(caller, client, self._lines)
                        await self._serve_session(caller, session, opened)
        finally:
            self._shares.release(caller)
            if self._opening.get(caller) is opened:
                del self._opening[caller]
            opened.set()

    async def _serve_session(self, caller: Caller, session: _Session, opened: trio.Event) -> None:
        """Makes the session available to the caller's calls, and runs its lease renewals until the session
        ends."""
        self._sessions[caller] = session
        del self._opening[caller]
        opened.set()
        async with trio.open_nursery() as nursery:
            renew = partial(session.renewals.run, partial(self._open_renewal_space, caller))
            nursery.start_soon(keep_running, "renewing leases of etcd's clients", renew)
            try:
                await session.ended.wait()
            finally:
                if self._sessions.get(caller) is session:
                    self._end_session(caller)
            nursery.cancel_scope.cancel()

    def _end_session(self, caller: Caller) -> None:
        """Closes the caller's in-process client, if that client is open."""
        session = self._sessions.pop(caller, None)
        if session is not None:
            session.ended.set()

    def _end_idle_sessions(self) -> None:
        """Closes the in-process clients that have been idle for a while, or whose callers have lost the right
        to read."""
        is_nearly_full = len(self._sessions) >= NEARLY_FULL * self._callers_max
        idle_limit_s, now_s = (
            REQUEST_TIMEOUT_S + SWEEP_INTERVAL_S if is_nearly_full else IDLE_S,
            trio.current_time(),
        )
        for caller, session in list(self._sessions.items()):
            if session.idle_s(now_s) >= idle_limit_s or not (
                session.is_used or self._logins.may_read(caller)
            ):
                self._end_session(caller)

    @asynccontextmanager
    async def _open_renewal_space(self, caller: Caller) -> AsyncIterator[KeySpace]:
        """Yields the key space as seen through a second client for ``caller``. Lease renewals use that
        client, so that they do not queue behind the caller's other commands."""
        name = f"etcd client at {caller.address}, renewing leases"
        async with attach([self._address], partial(self._dial, caller), name=name) as client:
            client.driver.soon = self._soon
            yield self._make_space(client)

    def _make_session(self, caller: Caller, client: Client, wait_queues: WaitQueues) -> _Session:
        space, driver = self._make_space(client), client.driver
        space.keeper = wait_queues.feed.space
        direct = DirectCalls(
            driver,
            space.ref,
            self._view.headers,
            self._soon,
            explain=lambda error: self._leaders.add_outage_cause(
                self._logins.explain_denial(caller, failure_of(error))
            ),
            leave=self.port.begin,
        )
        return _Session(space, wait_queues, self._random, driver, direct)

    # --- Direct calls ---------------------------------------------------------------------------------

    def _with_task_fallback(self, method: Callable[[DirectCalls, Link, Call, bytes], bool]) -> Direct:
        """Wraps a method of ``DirectCalls``, which serves calls without a task. Calls that the method cannot
        start are handed to a task."""

        def begin(link: Link, call: Call, message: bytes) -> None:
            peer = link.peer(call)
            may_begin = not peer.needs_leader or self._view.leader()
            caller = self._logins.find_permitted_reader(peer) if may_begin else None
            session = None if caller is None else self._sessions.get(caller)
            try:
                if session is None or not method(session.direct, link, call, message):
                    self.port.begin(link, call, message, is_end=True)
            except QuorateError as error:
                raise failure_of(error) from error

        return begin

    async def _sweep_regularly(self) -> None:
        """Periodically fails the direct calls that have timed out, and closes idle clients."""
        while True:
            await trio.sleep(SWEEP_INTERVAL_S)
            for session in self._sessions.values():
                session.direct.fail_overdue(
                    session.driver.clock() - int(REQUEST_TIMEOUT_S * 1000), trio.TooSlowError()
                )
            self._end_idle_sessions()

    # --- Methods --------------------------------------------------------------------------------------

    def _unary_handlers(self) -> Mapping[bytes, Unary]:
        cluster, handlers = self._cluster, dict[bytes, Unary]()
        for path, method in (
            ("etcdserverpb.KV/Range", _key_space_method(keys.read_range)),
            ("etcdserverpb.KV/Put", _key_space_method(keys.put)),
            ("etcdserverpb.KV/DeleteRange", _key_space_method(keys.delete_range)),
            (
                "etcdserverpb.KV/Txn",
                _key_space_method(partial(keys.transact, width_max=self._settings.max_txn_ops)),
            ),
            ("etcdserverpb.KV/Compact", _key_space_method(keys.compact)),
            ("etcdserverpb.Lease/LeaseGrant", partial(_grant, self._node.engine)),
            ("etcdserverpb.Lease/LeaseRevoke", _key_space_method(leases.revoke)),
            ("etcdserverpb.Lease/LeaseTimeToLive", _key_space_method(leases.time_to_live)),
            ("etcdserverpb.Lease/LeaseLeases", _key_space_method(leases.leases)),
            ("etcdserverpb.Maintenance/Defragment", _key_space_method(cluster.defragment)),
            ("etcdserverpb.Maintenance/Hash", _key_space_method(cluster.hash_of_all)),
            ("etcdserverpb.Maintenance/HashKV", _key_space_method(cluster.hash_of_keys)),
            ("v3lockpb.Lock/Lock", _queue_method("lock")),
            ("v3lockpb.Lock/Unlock", _queue_method("unlock")),
            ("v3electionpb.Election/Campaign", _queue_method("campaign")),
            ("v3electionpb.Election/Proclaim", _queue_method("proclaim")),
            ("v3electionpb.Election/Leader", _queue_method("leader")),
            ("v3electionpb.Election/Resign", _queue_method("resign")),
        ):
            name = path.rpartition("/")[2]
            handlers[f"/{path}".encode()] = self._make_handler(
                name, method, waits=name in ("Lock", "Campaign")
            )
        handlers[b"/etcdserverpb.Cluster/MemberList"] = self._serve_member_list
        handlers[b"/etcdserverpb.Maintenance/Status"] = self._serve_status
        handlers[b"/etcdserverpb.Maintenance/Alarm"] = self._serve_alarm
        handlers[b"/grpc.health.v1.Health/Check"] = self._probes.check
        handlers[b"/etcdserverpb.Auth/Authenticate"] = self._serve_authenticate
        handlers[b"/etcdserverpb.Auth/AuthStatus"] = self._serve_auth_status
        return handlers

    def _make_handler(self, name: str, method: Method, *, waits: bool = False) -> Unary:
        """Returns the gRPC handler that decodes a request, runs ``method`` in the caller's session, and
        encodes the response. ``waits`` says that the call may block for a long time. Such a call is ended if
        its caller loses the right to write."""
        stem = "Compaction" if name == "Compact" else name  # All other messages are named after the method.
        request_type, response_type = f"{stem}Request", f"{stem}Response"

        async def serve(peer: Peer, data: bytes) -> bytes:
            message = decode_request(request_type, data)
            async with self._use_session(peer, waits=waits) as session:
                answer = await method(session, message)
            return answer if isinstance(answer, bytes) else encode(response_type, answer)

        return serve

    def _streaming_handlers(self) -> Mapping[bytes, Streaming]:
        return {
            b"/etcdserverpb.Watch/Watch": self._watch,
            b"/etcdserverpb.Lease/LeaseKeepAlive": self._serve_keep_alive,
            b"/v3electionpb.Election/Observe": self._serve_observe,
            b"/etcdserverpb.Maintenance/Snapshot": self._serve_snapshot,
            b"/grpc.health.v1.Health/Watch": self._probes.watch,
        }

    async def _watch(self, exchange: Exchange) -> None:
        async with self._use_session(exchange.peer, is_stream=True) as session:
            await serve_watches(exchange, session.space, session.feed, self._settings.progress_interval_s)

    async def _serve_keep_alive(self, exchange: Exchange) -> None:
        async with self._use_session(exchange.peer, is_stream=True) as session:
            await session.renewals.serve(exchange)

    async def _serve_observe(self, exchange: Exchange) -> None:
        async with self._use_session(exchange.peer, is_stream=True) as session:
            await session.queues.observe(exchange)

    async def _serve_snapshot(self, exchange: Exchange) -> None:
        """Serves ``Snapshot``. The snapshot contains all data of the cluster, so only cluster administrators
        may get it."""
        await self._logins.authorize(exchange.peer, BACKUP)
        await self._wait_until_ready(is_stream=False)
        caller = await self._logins.authorize(exchange.peer, BACKUP)
        name = f"etcd client at {caller.address}, saving a backup"
        with self._logins.while_permitted(caller, BACKUP):
            await self._snapshots.send(
                exchange, partial(attach, [self._address], partial(self._dial, caller), name=name)
            )

    async def _serve_alarm(self, peer: Peer, data: bytes) -> bytes:
        """Serves ``Alarm``. Only administrators of the key space may raise or disarm alarms."""
        request = decode_request("AlarmRequest", data)
        async with self._use_session(peer) as session:
            if request.action == GET:
                return encode("AlarmResponse", await self._alarms.serve_get(session.space, request))
            operation = "alarm-raise" if request.action == ACTIVATE else "alarm-disarm"
            need = self._logins.read_need._replace(operation=operation, right=Right.ADMIN)
            await self._logins.authorize(
                peer, need
            )  # Check here: some requests never reach the engine's check.
            return encode("AlarmResponse", await self._alarms.change(session.space, request))

    async def _serve_member_list(self, peer: Peer, data: bytes) -> bytes:
        """Serves ``MemberList`` from this node alone, unless the caller asks for a linearizable answer."""
        if decode_request("MemberListRequest", data).linearizable:
            async with self._use_session(peer) as session:
                header = session.space.header((await session.space.state()).revision)
        else:
            await self._logins.authorize(peer, self._logins.read_need, is_local=True)
            header = self._encode_header(0)
        members = self._cluster.members(uses_tls=peer.caller.uses_tls)
        return encode("MemberListResponse", {"header": header, "members": list(members)})

    async def _serve_status(self, peer: Peer, data: bytes) -> bytes:
        """Serves ``Status`` from this node alone, without contacting other nodes."""
        await self._logins.authorize(peer, self._logins.read_need, is_local=True)
        header = self._encode_header(self._view.revision())
        return encode("StatusResponse", {"header": header, **self._cluster.status()})

    async def _serve_authenticate(self, peer: Peer, data: bytes) -> bytes:
        """Serves ``Authenticate``. The password must be one of the user's tokens, and is returned as the
        token for later calls."""
        request = decode_request("AuthenticateRequest", data)
        if self._node.engine.cluster is None:  # The node does not know yet whether access control is on.
            await self._wait_until_ready(is_stream=False)
        caller = await self._logins.log_in(peer, request.name, request.password)
        header = self._encode_header(self._view.revision() if self._logins.may_read(caller) else 0)
        return encode("AuthenticateResponse", {"header": header, "token": request.password})

    async def _serve_auth_status(self, peer: Peer, data: bytes) -> bytes:
        """Serves ``AuthStatus``. It answers even unauthenticated callers, so it does not reveal the
        revision."""
        await self._wait_until_ready(is_stream=False)
        answer = {
            "header": self._encode_header(0),
            "enabled": self._logins.is_login_required(peer),
            "authRevision": 1,
        }
        return encode("AuthStatusResponse", answer)

    def _encode_header(self, revision: int) -> bytes:
        """Returns an encoded response header, built from this node's own knowledge. Raises Failure before the
        cluster has formed."""
        if self._node.engine.shard_map is None:
            raise no_leader_failure()
        return self._view.headers.encode(revision)


def _key_space_method(function: Callable[[KeySpace, Message], Awaitable[Fields | bytes]]) -> Method:
    return lambda session, request: function(session.space, request)


def _queue_method(name: str) -> Method:
    return lambda session, request: getattr(session.queues, name)(request)


def _grant(engine: Engine, session: _Session, request: Message) -> Awaitable[Fields]:
    return leases.grant(session.space, request, session.random, engine.timing.election_ms)


async def _refuse(method: UnservedMethod, peer: Peer, data: bytes) -> bytes:
    raise unserved_failure(method.what, method.command)
