"""Quorate workloads that do more than repeat one call: leader elections, fan-out to many watchers, and
recovery from a killed node."""

from __future__ import annotations

import struct
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final, NoReturn
from urllib.request import urlopen

import anyio
import trio

from quorate.bench.load.fleet.clients import connected
from quorate.bench.load.fleet.files import check_servers
from quorate.bench.load.runs import fanout, recovery
from quorate.bench.load.runs.idle import keep_watching
from quorate.bench.load.runs.recording import CallTally, LoaderArguments, LoadFailed, Pace
from quorate.bench.load.runs.results import Load
from quorate.bench.load.targets.connections import REACH_SECONDS, Dialer, connect_node
from quorate.bench.load.targets.preparation import Preparation
from quorate.primitives.errors import QuorateError
from quorate.primitives.exception_groups import first_leaf_error
from quorate.primitives.types.election.handle import Election
from quorate.primitives.types.map.handle import Map
from quorate.router.addresses import parse_url
from quorate.router.client.client import Client, connect
from quorate.router.links.link import LinkLost
from quorate.router.slots import slot_of_name
from quorate.router.wire.connection import Connection, Role
from quorate.router.wire.frames import FrameKind
from quorate.router.wire.watchframes import PART_OVERHEAD_BYTES, WatchRequest, encode_watch

OnBegin = Callable[[], None]
"""Called when the warm-up is over."""
FANOUT: Final = "bench-fanout"
QUIET_MAP: Final = "bench-quiet"
RECOVERY: Final = "bench-recovery"
ELECTION: Final = "bench-election"
_CREDIT_BYTES: Final = 1 << 40
_LENGTH_PREFIX: Final = struct.Struct(">I")
_CONCURRENT_CONNECTS: Final = 16
"""How many watchers connect concurrently. With TLS, each needs four round trips."""
_POLL_SECONDS: Final = 0.01
_PROBE_SECONDS: Final = 1.0


# --- Elections ----------------------------------------------------------------------------------------


async def run_election(arguments: LoaderArguments, begun: OnBegin) -> Load:
    """Runs the ``election`` workload: leadership passes back and forth between two clients. Each latency is
    the time from when the leader begins to resign until the other client leads."""
    async with connect(arguments.target) as first_client, connect(arguments.target) as second_client:
        elections = [client.election(arguments.prefix + ELECTION) for client in (first_client, second_client)]
        expect_answer = Preparation.from_arguments(arguments).expect_answer
        with expect_answer(after=arguments.warm_up):
            await HandOvers(arguments.warm_up).run(elections)
        begun()
        with expect_answer(after=arguments.seconds):
            tally = await HandOvers(arguments.seconds).run(elections)
        return tally.to_load()


class HandOvers:
    """Measures leadership handovers between clients for a fixed time."""

    def __init__(self, seconds: float) -> None:
        self._tally: Final = CallTally()
        self._seconds: Final = seconds
        self._resigned_at: float | None = None
        """The time at which the previous leader began to resign. None if no handover is in progress."""

    async def run(self, elections: Sequence[Election]) -> CallTally:
        """Makes each client campaign repeatedly until the time is up, and returns the handover latencies."""
        tally, cpu, began = self._tally, time.process_time(), time.perf_counter()
        pace = Pace(None, began, self._seconds)
        async with trio.open_nursery() as nursery:
            for number, election in enumerate(elections):
                nursery.start_soon(self._campaign, election, number, pace)
        tally.seconds, tally.cpu_seconds = time.perf_counter() - began, time.process_time() - cpu
        return tally

    async def _campaign(self, election: Election, number: int, pace: Pace) -> None:
        while pace.next(time.perf_counter()) is not None:
            async with election.campaign(number):
                if self._resigned_at is not None:
                    self._tally.latencies.record(time.perf_counter() - self._resigned_at)
                    self._resigned_at = None
                while time.perf_counter() < pace.end:
                    if (await election.leadership()).candidates:
                        self._resigned_at = time.perf_counter()
                        break


# --- Watchers -----------------------------------------------------------------------------------------


async def run_fanout(arguments: LoaderArguments, begun: OnBegin) -> Load:
    """Runs the ``fanout`` workload: callers write to a map, and many connections watch it. The connections
    are spread over the nodes. Raises QuorateError, OSError or LoadFailed."""
    addresses, board = parse_url(arguments.target).addresses, fanout.Board(arguments.shape.watchers)
    shape, name, dialer = arguments.shape, arguments.prefix + FANOUT, Dialer(arguments.target)
    async with connect(arguments.target) as client, trio.open_nursery() as nursery:
        with Preparation.from_arguments(arguments).expect_answer():
            request = await _make_watch_request(client, name)
        accepting_addresses = [address for address in addresses if await _can_watch(dialer, address, request)]
        addresses = (
            tuple(accepting_addresses) or addresses
        )  # If no node accepts, the first watcher reports why.

        async def start_watchers(first: int) -> None:
            for number in board.watchers[first::_CONCURRENT_CONNECTS]:
                receive = partial(board.receive, number)
                with anyio.fail_after(fanout.SETTLE_SECONDS):
                    await nursery.start(_watch, dialer, addresses[number % len(addresses)], request, receive)

        async with trio.open_nursery() as start_nursery:
            for first in range(_CONCURRENT_CONNECTS):
                start_nursery.start_soon(start_watchers, first)
        entries, value = client.map(name, pinned=True), b"x" * shape.value_bytes
        load = await fanout.measure(board, lambda caller: entries.put(caller, value), arguments, begun)
        nursery.cancel_scope.cancel()
    return load


async def watch_idly(arguments: LoaderArguments) -> NoReturn:
    """Keeps idle clients watching one key of a map forever. See ``idle.py``."""
    count, name = arguments.shape.idle_watchers, arguments.prefix + QUIET_MAP
    check_servers(arguments.pids, count, "--idle-watchers")
    preparation, watches = Preparation.from_arguments(arguments), []
    async with (
        connected(arguments.target, count, preparation=preparation) as clients,
        AsyncExitStack() as stack,
    ):
        await preparation.call(partial(clients[0].map(name).put, "key", 0))
        for client in clients:
            with preparation.expect_answer():
                watches.append(await stack.enter_async_context(client.map(name).watch("key")))
        await keep_watching(watches)


async def _make_watch_request(client: Client, name: str) -> WatchRequest:
    """Creates the map with a put, and returns a request to watch all changes after that put. A watch "from
    now" would start at its replica's current position, and a follower may not have applied the put yet."""
    revision = await client.map(name, pinned=True).put("made", True)
    [created] = [one.created async for one in client.primitives(name) if one.name == name]
    shard_map = await client.shard_map()
    slot = slot_of_name(shard_map.salt, client.namespace, name)
    return WatchRequest(
        watch=1,
        group=shard_map.group(slot),
        slot=slot,
        epoch=shard_map.epoch(slot),
        primitive_slot=slot,
        primitive_revision=created,
        partition=0,
        type=Map.TYPE,
        after=revision,
        flags=0,
        filter=b"",
        credit=_CREDIT_BYTES,
    )


async def _watch(
    dialer: Dialer,
    address: str,
    request: WatchRequest,
    receive: Callable[[int], None],
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Opens a raw connection with one watch, and counts its events without decoding them. A real client would
    use more CPU time than the nodes being measured. Runs until it is cancelled. Raises QuorateError or
    OSError if the connection ends."""
    try:
        async with dialer.link(address) as link:
            protocol = Connection(Role.CLIENT)
            link.send(protocol.prepare_send(dialer.hello(address, "quorate.bench.fanout")))
            while True:
                for kind, payload in protocol.receive(await link.receive()):
                    if kind == FrameKind.EVENTS:
                        receive(_count_events(payload))
                    elif kind == FrameKind.WELCOME:
                        link.send(protocol.prepare_send(encode_watch(request)))
                    elif kind == FrameKind.WATCHING:
                        task_status.started()
                    elif kind in (FrameKind.REFUSED, FrameKind.WATCH_ENDED):
                        raise OSError(f"{address} refused the watch: {payload!r}")
    except* LinkLost as lost:
        raise OSError(f"{address} closed a connection: {first_leaf_error(lost)}") from None


async def _can_watch(dialer: Dialer, address: str, request: WatchRequest) -> bool:
    """Whether a node accepts watches. False for a standby, and for a node that is down."""
    accepts = False
    try:
        with trio.move_on_after(REACH_SECONDS):
            async with trio.open_nursery() as nursery:
                await nursery.start(_watch, dialer, address, request, lambda events: None)
                accepts = True
                nursery.cancel_scope.cancel()
    except* OSError, QuorateError:
        accepts = False
    return accepts


def _count_events(payload: bytes) -> int:
    """Counts the events in an EVENTS frame by following their length prefixes, without decoding them."""
    count = offset = 0
    while offset < len(payload):
        end = offset + _LENGTH_PREFIX.size + int(_LENGTH_PREFIX.unpack_from(payload, offset)[0])
        offset += PART_OVERHEAD_BYTES
        while offset < end:
            offset += _LENGTH_PREFIX.size + int(_LENGTH_PREFIX.unpack_from(payload, offset)[0])
            count += 1
    return count


# --- Recovery -----------------------------------------------------------------------------------------


async def run_recovery(arguments: LoaderArguments, begun: OnBegin) -> Load:
    """Writes to a map, and meanwhile kills the leader of the map's group. Raises LoadFailed or
    QuorateError."""
    addresses, pids = parse_url(arguments.target).addresses, arguments.pids
    if len(pids) != len(addresses):
        raise LoadFailed(f"recovery needs --pids, one for each of {len(addresses)} nodes, not {len(pids)}")
    health = arguments.health
    if health and len(health) != len(addresses):
        raise LoadFailed(f"--health needs an address for each of {len(addresses)} nodes, not {len(health)}")
    value = b"x" * arguments.shape.value_bytes
    async with connect(arguments.target) as client:
        entries = client.map(arguments.prefix + RECOVERY, pinned=True)
        system = recovery.System(
            put=lambda number: entries.put(number, value),
            leader=partial(_find_leader_index, client, arguments.prefix + RECOVERY, addresses),
            serves=lambda number: (
                _is_ready(health[number]) if health else is_serving(arguments.target, addresses[number])
            ),
            failures=(QuorateError,),
        )
        return await recovery.measure(system, arguments, begun)


async def _find_leader_index(client: Client, name: str, addresses: Sequence[str]) -> int:
    """Returns the index in ``addresses`` of the node that leads the map's group. Waits until there is a
    leader."""
    shard_map = await client.shard_map()
    group = shard_map.group(slot_of_name(shard_map.salt, client.namespace, name))
    while True:
        status = await client.status()
        leader = next((one["leader"] for one in status["groups"] if one["group"] == group), None)
        for node in status["nodes"]:
            if leader is not None and node["node"] == leader:
                return addresses.index(node["client"])
        await trio.sleep(_POLL_SECONDS)


async def _is_ready(address: str) -> bool:
    """Whether ``/readyz`` succeeds, which means that a Quorate process on PostgreSQL is serving or could take
    over."""
    try:
        answer = await trio.to_thread.run_sync(urlopen, f"http://{address}/readyz", None, _PROBE_SECONDS)
    except OSError:
        return False
    answer.close()
    return True


async def is_serving(target: str, address: str) -> bool:
    """Whether a node accepts clients and knows the leader of every group. Each attempt uses a new client,
    so that no reconnect backoff delays it."""
    host, _, port = address.rpartition(":")
    try:
        async with await trio.open_tcp_stream(host.strip("[]"), int(port)):
            pass
    except OSError:
        return False
    with trio.move_on_after(_PROBE_SECONDS):
        try:
            async with connect_node(target, address) as client:
                return bool((await client.status())["ready"])
        except QuorateError:
            return False
    return False
