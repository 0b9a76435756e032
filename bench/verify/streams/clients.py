"""Simulates a client process: runs the real client on its own host, and provides the runtime for the tasks
that call it."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from random import Random
from typing import Final, TypeVar

import trio

from quorate.bench.verify.checker.record import Recorder
from quorate.bench.verify.streams.boots import CLIENT_PORT, WHO, SpinGuardClock
from quorate.bench.verify.streams.internet import Internet
from quorate.bench.verify.streams.schedule import TrioHeap
from quorate.bench.verify.streams.trio_runtime import TrioRuntime
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.world.clock import PPM, Clock, Seed, Trace
from quorate.bench.verify.world.target import CLOCK_DRIFT_PPM_MAX
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.handles.holding import Held
from quorate.router.addresses import split_address
from quorate.router.client.client import Client, attach
from quorate.router.client.openers import Openers
from quorate.router.links.link import ByteLink, SocketLink

T = TypeVar("T")
EARLY_MS: Final = 2
EARLY_CANCEL_ONE_IN: Final = 8
"""Calls with a timeout are sometimes cancelled long before that timeout. The probability is 1 divided by this
number."""
EARLY_CANCEL_MIN_MS: Final = 100
"""Calls with a shorter timeout than this are never cancelled early."""


class StreamRuntime(TrioRuntime):
    """The runtime of one caller, under simulated time.

    Some calls are cancelled early: while they are still being sent, or just before their answer comes.
    """

    def __init__(self, heap: TrioHeap, random: Random) -> None:
        super().__init__(random)
        self._heap: Final = heap

    def now_ms(self) -> int:
        return self._heap.now_ms

    async def within(self, limit_ms: int, call: Callable[[], Awaitable[T]]) -> T:
        if limit_ms >= EARLY_CANCEL_MIN_MS and not self.random.randrange(EARLY_CANCEL_ONE_IN):
            limit_ms = self.random.choice((0, 1, 3, 6, 10, 20))
        return await super().within(limit_ms, call)


class ClientProcess:
    """A client with an identity and a session of its own."""

    def __init__(
        self,
        number: int,
        heap: TrioHeap,
        trace: Trace,
        seed: Seed,
        internet: Internet,
        *,
        nodes: int,
        timeout_ms: int,
        history: tuple[Recorder, Collection[str]] | None = None,
    ) -> None:
        """``history`` is a pair: the recorder, and the names of the objects whose calls it records."""
        self.number: Final = number
        self.name: Final = f"c{number}"
        self.openers: Openers | None = None
        """The client through which callers open primitives. None until the client has connected."""
        self.is_dying = False
        self.has_ended = False
        self.host: Final = internet.host(self.name)
        self._heap: Final = heap
        self._trace: Final = trace
        self._internet: Final = internet
        self._timeout_ms: Final = timeout_ms
        self._scope: Final = trio.CancelScope()
        self._session: Final = seed.stream(f"session/{number}")
        random = seed.stream(f"client/{number}")
        rate = PPM + random.randint(-CLOCK_DRIFT_PPM_MAX, CLOCK_DRIFT_PPM_MAX)
        self._clock: Final = Clock(heap, start_ms=random.randint(0, 1 << 30), rate_ppm=rate)
        known = [f"n{node}:{CLIENT_PORT}" for node in range(1, nodes + 1)]
        self._addresses: Final = random.sample(known, random.randint(1, len(known)))
        self._history: Final = history
        self._guarded_clock: Final = SpinGuardClock(heap, self._clock, self.name)

    async def run(self, body: Callable[[Client, Openers], Awaitable[None]]) -> None:
        """Connects, runs ``body`` with the client, and disconnects. Stops early if the process is killed."""
        WHO.set(self.name)
        self._trace(self.name, f"is given {', '.join(self._addresses)}")
        with self._scope:
            async with attach(
                self._addresses,
                self._dial,
                session_timeout=self._timeout_ms / 1000,
                name=self.name,
                clock=self._guarded_clock.monotonic_ms,
                random=self._session,
            ) as client:
                self.openers = client
                if self._history is not None:
                    recorder, names = self._history
                    granted = partial(self._on_granted, recorder)
                    self.openers = RecordingClient(
                        client.namespace, client, recorder, client=self.name, names=names, granted=granted
                    )
                await body(client, self.openers)
        self.has_ended = True
        if self.host.sockets:
            open_sockets = ", ".join(socket.name for socket in self.host.sockets.values())
            raise InvariantViolation(f"{self.name} has ended and left open {open_sockets}")
        self._trace(self.name, "is gone")

    def die(self, *, silently: bool) -> None:
        """Kills the process. With ``silently``, its host dies too, so its connections are not reset."""
        self.is_dying = True
        self._internet.kill(self.host, silently=silently)
        self._scope.cancel()

    def _on_granted(self, recorder: Recorder, grant: Held, kind: str, name: str) -> None:
        recorder.follow(kind, name, grant.token, lambda: grant.remaining() * PPM / self._clock.rate_ppm)
        self._record_expiry(recorder, grant, kind, name)

    def _record_expiry(self, recorder: Recorder, grant: Held, kind: str, name: str) -> None:
        """Records an expiry event when the grant's lease runs out, and reschedules itself until then. The
        lease is timed by this client's clock, which keeps running after the process dies. The expiry is
        recorded slightly early, because the next holder may get the lock at the very moment of the expiry.
        The expiry is recorded even if a release is in progress."""
        lease = grant._lease
        left_ms = math.floor(lease.remaining() * 1000)
        if lease.state == LeaseState.LOST or left_ms <= EARLY_MS:
            recorder.expire(kind, name, grant.token)
            return
        delay_ms = self._clock.true_delay_ms(left_ms - EARLY_MS)
        self._heap.after(delay_ms, partial(self._record_expiry, recorder, grant, kind, name))

    async def _dial(self, address: str) -> ByteLink:
        return SocketLink(await self.host.dial(*split_address(address)), self.host)
