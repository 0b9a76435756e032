"""Multiplexers on real sockets, each with an owner that records what arrives."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
import trio.testing

from quorate.router.tls.certificates import Credentials
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.messages.wire import SectionKind, encode_section, split_sections
from quorate.shards.runtime.peers.bootstrap import BootstrapStatement, encode_statement
from quorate.shards.runtime.peers.handshake import PEER_VERSION, Feature, Hello, PeerRefused, Refusal
from quorate.shards.runtime.peers.membership import Admission, JoinRequest
from quorate.shards.runtime.peers.mux import Mux, MuxTiming
from quorate.shards.runtime.process.config import Address
from tests.helpers.frame_stream import Witness
from tests.helpers.ports import free_ports
from tests.helpers.waiting import GUARD_S

QUICK = MuxTiming(
    connect_s=GUARD_S,
    handshake_s=2 * GUARD_S,
    pause_s_min=0.005,
    pause_s_max=0.05,
    probe_s=0.05,
    beat_s=0.05,
    silent_beats_max=round(2 * GUARD_S / 0.05),
)
"""Connects quickly, and waits long for a silent peer, since the host may be busy."""


class Owner(Witness):
    """Accepts every listed node and records what happens."""

    def __init__(self, name: str, cluster: dict[str, Address], boot_id: bytes) -> None:
        super().__init__()
        self.name = name
        self.boot_id = boot_id
        self.formed = True
        self.events: list[tuple[str, ...]] = []
        self.payloads: list[tuple[str, bytes]] = []
        self.refusal: Refusal | None = None
        """The refusal for every peer."""
        self.refusals: list[Refusal] = []
        listed = tuple(sorted((each, "x:1") for each in cluster))
        self.said = BootstrapStatement(name, self.store_id, "c:1", "p:1", listed, 1, 1, (), False, (), 0)

    def build_hello(self, purpose: int, expected: str) -> Hello:
        hello = Hello(PEER_VERSION, purpose, self.name, expected, self.store_id, self.boot_id, b"")
        return hello._replace(features=Feature.PACING)

    @property
    def store_id(self) -> bytes:
        return self.name.encode().ljust(16)

    def build_founding_frame(self) -> bytes:
        return encode_statement(self.said)

    def check(self, hello: Hello, theirs: BootstrapStatement) -> None:
        if self.refusal is not None:
            raise PeerRefused(self.refusal)

    def on_refused(self, refusal: Refusal) -> PeerRefused:
        self.refusals.append(refusal)
        self.wake()
        return PeerRefused(refusal, by_peer=True)

    def on_peer_up(self, hello: Hello, theirs: BootstrapStatement) -> None:
        self.event("up", hello.name, hello.boot_id.decode().strip())

    def on_peer_statement(self, name: str, theirs: BootstrapStatement) -> None:
        self.event("statement", name)

    def on_peer_congestion(self, name: str, is_congested: bool) -> None:
        pass

    def on_peer_sections(self, name: str, payload: bytes) -> None:
        self.payloads += [(name, part) for _, part in split_sections(payload)]
        self.wake()

    def on_peer_down(self, name: str) -> None:
        self.event("down", name)

    async def admit(self, hello: Hello, request: JoinRequest) -> Admission:
        raise AssertionError("no node joins here")

    def event(self, *what: str) -> None:
        self.events.append(what)
        self.wake()

    async def saw(self, *what: str, times: int = 1) -> None:
        await self.until(lambda: self.events.count(what) >= times)


class Place:
    """A node's address, and its multiplexer, which can end and start again."""

    def __init__(self, name: str, cluster: dict[str, Address], timing: MuxTiming) -> None:
        self.name, self.cluster, self.timing = name, cluster, timing
        self.boots = 0
        self.credentials: Credentials | None = None
        self.owner: Owner
        self.mux: Mux

    @asynccontextmanager
    async def running(self, *, formed: bool = True) -> AsyncIterator[Owner]:
        self.boots += 1
        boot_id = f"{self.name}{self.boots}".encode().ljust(16)
        self.owner = Owner(self.name, self.cluster, boot_id)
        self.owner.formed = formed
        self.mux = Mux(
            self.name, self.cluster, self.owner, random.Random(1), self.timing, credentials=self.credentials
        )
        listeners = await trio.open_tcp_listeners(self.cluster[self.name][1], host="127.0.0.1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.mux.run, listeners)
            yield self.owner
            nursery.cancel_scope.cancel()


def places(names: str, timing: MuxTiming = QUICK) -> list[Place]:
    """Nodes with free ports."""
    cluster = {name: ("127.0.0.1", port) for name, port in zip(names, free_ports(len(names)), strict=True)}
    return [Place(name, cluster, timing) for name in names]


def log(data: bytes, kind: int = SectionKind.RAFT) -> tuple[int, bytes]:
    return Priority.LOG, encode_section(kind, data)
