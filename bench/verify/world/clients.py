"""Simulates one client process. It contains the real session core, its connections, and the callers that use
its handles."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final, Protocol

from xxhash import xxh3_64_intdigest

from quorate.bench.verify.checker.record import Recorder
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.world.clock import PPM, Clock, Heap, Seed, Trace
from quorate.bench.verify.world.port import SimPort
from quorate.bench.verify.world.target import CLOCK_DRIFT_PPM_MAX
from quorate.bench.verify.world.tasks import Cancelled, Future, Task
from quorate.bench.verify.world.wires import REFUSAL_MS, TIMEOUT_MS, Listener, Wire
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.handles.holding import RELEASED, Held
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.ids import NodeId
from quorate.router.client.openers import Openers
from quorate.router.session.core import Output, SessionCore
from quorate.router.session.settings import SessionSettings

POLLS_MAX: Final = 10_000
"""The maximum number of consecutive polls without new input. If the session core needs more polls, it is
busy-looping."""


class Addresses(Protocol):
    """A cluster that a client can dial."""

    @property
    def nodes(self) -> Sequence[NodeId]:
        """All nodes that have not been removed permanently."""

    @property
    def addresses(self) -> Mapping[str, NodeId]:
        """Nodes by their client addresses."""


class SimClient(Openers):
    """A client with an identity and a session of its own."""

    def __init__(
        self,
        *,
        number: int,
        heap: Heap,
        trace: Trace,
        seed: Seed,
        cluster: Addresses,
        listeners: dict[NodeId, Listener],
        timeout_ms: int,
        addresses: Sequence[str] | None = None,
        history: tuple[Recorder, Collection[str]] | None = None,
    ) -> None:
        """``addresses`` are the node addresses that the client starts with; if None, the seed picks them.
        ``history`` is a pair: the recorder, and the names of the objects whose calls it records."""
        self.number: Final = number
        self.alive = True
        self.may_lose_leases = True
        self._heap = heap
        self._trace = trace
        self._cluster = cluster
        self._listeners = listeners
        self._trace_name = f"c{number}"
        self._random = seed.stream(f"wires/{number}")
        random = seed.stream(f"client/{number}")
        rate = PPM + random.randint(-CLOCK_DRIFT_PPM_MAX, CLOCK_DRIFT_PPM_MAX)
        self.clock: Final = Clock(heap, start_ms=random.randint(0, 1 << 30), rate_ppm=rate)
        live_addresses = [address for address, node in cluster.addresses.items() if node in cluster.nodes]
        identity = random.randbytes(16)
        self._initial_addresses: Final = addresses or random.sample(
            live_addresses, random.randint(1, len(live_addresses))
        )
        self.core: Final = SessionCore(
            identity,
            self._initial_addresses,
            seed.stream(f"session/{number}"),
            name=self._trace_name,
            settings=SessionSettings(timeout_ms=timeout_ms),
        )
        port = SimPort(self)
        super().__init__("", port)
        self.openers: Final[Openers] = (
            self
            if history is None
            else RecordingClient(
                "",
                port,
                history[0],
                client=self._trace_name,
                names=history[1],
                granted=partial(self._on_granted, history[0]),
            )
        )
        """The client that callers use. It is ``self``, or a wrapper that records the calls if ``history`` was
        given."""
        self._grants: dict[Held, Callable[[], None]] = {}
        """Maps each grant that may still be held to a callback that records the loss of its lease."""
        self._wires: dict[int, Wire] = {}
        self._tasks: list[Task[Any]] = []
        self._counted_tasks: list[Task[Any]] = []
        self._backlog: list[Callable[[], None]] = []
        self._paused = False
        self._cuts = 0
        self._polling = False
        self._dirty = False
        self._leaving = False
        self._wake_at = -1
        self.touch()

    def _on_granted(self, recorder: Recorder, grant: Held, kind: str, name: str) -> None:
        """Tracks a new grant, so that the loss of its lease is recorded. The lease is lost when the Raft
        group reports the loss, or when the lease expires by this client's clock. That clock keeps running
        while the process is paused or dead."""
        token = grant.token
        self._grants[grant] = lambda: recorder.expire(kind, name, token, lets_go=self._leaving)
        recorder.follow(kind, name, token, lambda: grant.remaining() * PPM / self.clock.rate_ppm)
        self._poll_grant(grant)

    def _poll_grant(self, grant: Held) -> None:
        if grant.state == RELEASED:
            self._grants.pop(grant, None)
            return
        left_ms = math.ceil(grant.remaining() * 1000)
        self._record_losses()
        if grant in self._grants:
            self._heap.after(self.clock.true_delay_ms(max(left_ms, 1)), partial(self._poll_grant, grant))

    def _record_losses(self) -> None:
        for grant in [grant for grant in self._grants if grant.state == LeaseState.LOST]:
            self._grants.pop(grant)()

    @property
    def salt(self) -> bytes:
        """The salt of the shard map, which the client must have received."""
        assert self.core.shard_map is not None
        return self.core.shard_map.salt

    async def admin(self, operation: str, *arguments: Any) -> Any:
        """Runs an admin operation, as ``Client.admin`` does."""
        done = Future()
        call = self.core.node_requests.admin(operation, list(arguments), token=done)
        self.touch()
        try:
            await done
        except Cancelled:
            self.core.cancel(self.now_ms(), call)
            raise
        if call.error is not None:
            raise call.error
        return None if call.answer is None else decode_value(call.answer.result)

    def now_ms(self) -> int:
        """The time of this client's clock."""
        return self.clock.monotonic_ms()

    def after(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Runs an action in the client's process after ``delay_ms``, as measured by the client's clock."""
        self._heap.after(self.clock.true_delay_ms(delay_ms), lambda: self._run(action))

    def run_batched(self, action: Callable[[], None]) -> None:
        if self._polling:
            action()
            return
        self._polling = True
        try:
            action()
        finally:
            self._polling = False
        if self._dirty:
            self.touch()

    def track(self, task: Task[Any], *, counted: bool = False) -> None:
        """Registers a task to be dropped when the process dies. :meth:`die` returns how many ``counted``
        tasks were still running."""
        self._tasks = [other for other in self._tasks if not other.is_done]
        self._tasks.append(task)
        if counted:
            self._counted_tasks.append(task)

    def touch(self) -> None:
        """Polls the session core until it has nothing more to do."""
        self._dirty = True
        if self._polling:
            return
        self._polling = True
        try:
            for _ in range(POLLS_MAX):
                if not self._dirty or not self.alive:
                    return
                self._dirty = False
                self._apply_output(self.core.poll(self.now_ms()))
        finally:
            self._polling = False
        raise InvariantViolation(f"client {self.number}'s core has more to do after each poll")

    # --- Faults -------------------------------------------------------------------------------------

    @property
    def is_cut_off(self) -> bool:
        return self._cuts > 0

    @property
    def is_stranded(self) -> bool:
        """Whether the client can never connect: it has no shard map yet, and all its initial nodes were
        removed permanently."""
        nodes, addresses = self._cluster.nodes, self._cluster.addresses
        return self.core.shard_map is None and all(
            addresses[address] not in nodes for address in self._initial_addresses
        )

    def pause(self, length_ms: int) -> None:
        """Pauses the process for a while, as SIGSTOP does. Its clock keeps running."""
        if not self._paused:
            self._paused = True
            self._heap.after(length_ms, self._resume)

    def disconnect(self) -> None:
        """Breaks all connections."""
        for wire in list(self._wires.values()):
            wire.disconnect()

    def drop_one(self, pick: int) -> None:
        """Breaks one connection, chosen by ``pick``."""
        if self._wires:
            self._wires[sorted(self._wires)[pick % len(self._wires)]].disconnect()

    def isolate(self, length_ms: int) -> None:
        """Partitions the client from all nodes for ``length_ms``."""
        self._cuts += 1
        self._heap.after(length_ms, self._end_isolation)

    def die(self) -> int:
        """Kills the process. Returns how many of its counted tasks had not ended."""
        self.alive = False
        unfinished = 0
        for task in self._counted_tasks:
            unfinished += not task.is_done and not task.dropped
        for task in self._tasks:
            task.drop()
        for wire in list(self._wires.values()):
            wire.disconnect(client_knows=True)
        self._wires.clear()
        return unfinished

    def heal(self) -> None:
        """Ends all faults of this client."""
        if self._cuts:
            self._cuts = 1
            self._end_isolation()
        self._resume()

    def close(self) -> None:
        """Starts a clean shutdown: the client releases its leases, and then its process ends."""
        self._leaving = True
        self.touch()

    def report(self) -> str:
        """Returns a human-readable summary of the client's state."""
        if not self.alive:
            return f"c{self.number}: gone"
        now = self.now_ms()
        groups = "; ".join(
            f"g{group} {session.own.state.value} number {session.own.number}"
            for group, session in sorted(self.core.groups.items())
        )
        tasks = sum(not task.is_done for task in self._counted_tasks)
        return f"c{self.number}: {self.core.state(now)}, {len(self._wires)} wires, {tasks} tasks; {groups}"

    # --- Connections --------------------------------------------------------------------------------

    def receive(self, connection: int, data: bytes) -> None:
        self._run(lambda: self._on_received(connection, data))

    def on_disconnected(self, connection: int) -> None:
        self._run(lambda: self._on_disconnected(connection))

    def _on_received(self, connection: int, data: bytes) -> None:
        if connection in self._wires:
            digest = xxh3_64_intdigest(data)
            self._trace(self._trace_name, f"hears on {connection}: {len(data)} bytes, {digest:016x}")
            self.core.on_received(self.now_ms(), connection, data)
            self.touch()

    def _on_disconnected(self, connection: int) -> None:
        self._trace(self._trace_name, f"loses connection {connection}")
        self._wires.pop(connection, None)
        self.core.on_disconnected(self.now_ms(), connection)
        self.touch()

    def _dial(self, connection: int, address: str) -> None:
        # The shard map lists a new node before it starts for the first time.
        node = self._cluster.addresses.get(address)
        listener = None if node is None else self._listeners.get(node)
        if self.is_cut_off:
            self._heap.after(self._random.randint(*TIMEOUT_MS), lambda: self.on_disconnected(connection))
        elif listener is None or not listener.is_open:
            self._heap.after(self._random.randint(*REFUSAL_MS), lambda: self.on_disconnected(connection))
        else:
            wire = Wire(self._heap, self._random, self, connection, listener)
            self._wires[connection] = wire
            listener.accept(wire)
            self._heap.after(
                self._random.randint(*REFUSAL_MS), lambda: self._run(lambda: self._on_connected(wire))
            )

    def _on_connected(self, wire: Wire) -> None:
        if not wire.broken:
            self._trace(
                self._trace_name, f"connection {wire.connection} to n{wire.listener.node.node} stands"
            )
            self.core.on_connected(self.now_ms(), wire.connection)
            self.touch()

    # --- The core -----------------------------------------------------------------------------------

    def _run(self, action: Callable[[], None]) -> None:
        """Runs an action in the client's process. If the process is paused, queues the action until the
        process resumes."""
        if self._paused:
            self._backlog.append(action)
        elif self.alive:
            action()

    def _apply_output(self, output: Output) -> None:
        for connection, data in output.frames:
            wire = self._wires.get(connection)
            if wire is not None:
                wire.to_node(data)
        for connection in output.close:
            wire = self._wires.pop(connection, None)
            if wire is not None:
                wire.disconnect(client_knows=True)
        for connection, address in output.dial:
            self._trace(self._trace_name, f"dials {address} as connection {connection}")
            self._dial(connection, address)
        for lease in output.lost:
            self._trace(self._trace_name, f"judges its lease with g{lease.group} lost, number {lease.number}")
            if not self.may_lose_leases:
                raise InvariantViolation(f"client {self.number} lost a lease, although its keepalives arrive")
        if output.lost:
            self._record_losses()
        for call in output.finished:
            if isinstance(call.token, Future):
                call.token.resume(call)
        for watch in output.watches:
            if isinstance(watch.token, Future):
                watch.token.resume()
        if self._leaving and self.core.end_sessions(self.now_ms()):
            self.die()
        elif self._wake_at != output.wake_ms:
            self._wake_at = output.wake_ms
            self.after(max(output.wake_ms - self.now_ms(), 1), lambda: self._wake(output.wake_ms))

    def _wake(self, wake_ms: int) -> None:
        if wake_ms == self._wake_at:
            self._wake_at = -1
            self.touch()

    def _resume(self) -> None:
        if not self._paused:
            return
        self._paused = False
        self._trace(self._trace_name, "goes on after a pause")
        backlog, self._backlog = self._backlog, []
        for action in backlog:
            self._run(action)

    def _end_isolation(self) -> None:
        if self._cuts == 0:
            return
        self._cuts -= 1
        if self._cuts == 0:
            for wire in list(self._wires.values()):
                wire.release()
