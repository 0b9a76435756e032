"""Measures a system whose nodes are far apart, for ``quorate bench run --delay``.

Each node is a zone, and relays delay all connections between zones. The load is in the zone of the leader or
of a follower, and gets that node's address. Quorate's leaders are all on one node, like etcd's only leader.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from quorate.bench.harness import etcd
from quorate.bench.harness.delays import DelayingRelay, Relays
from quorate.bench.harness.launcher import COMMAND, child_environment
from quorate.bench.harness.ports import HOST, find_free_ports
from quorate.bench.harness.servers import Servers, make_directory, node_names
from quorate.bench.load.runs.quorate_subject import READY_SECONDS
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.subjects import Cluster, Subject
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.targets.connections import connect_node

PLACES: Final = ("leader", "follower")
_QUORATE_SUBJECTS: Final = ("quorate", "quorate-asyncio")
ZONED_SUBJECTS: Final = (*_QUORATE_SUBJECTS, "etcd", "etcd-native", "etcd36-native")
"""The subjects that can run in zones."""
_STATUS_SECONDS: Final = 10.0


def in_both_places(shapes: Sequence[Shape], round_trip_s: float) -> list[Shape]:
    """Returns each shape beside the leader and beside a follower."""
    return [
        replace(shape, delay_ms=round_trip_s * 1000, beside=place) for shape in shapes for place in PLACES
    ]


class ZonedCluster:
    """Servers behind relays; see :class:`quorate.bench.load.runs.subjects.Cluster`."""

    def __init__(
        self, directory: Path, nodes: int, round_trip_s: float, leads: Callable[[str], bool]
    ) -> None:
        """Reserves the ports and starts the relays, but no server. ``leads`` is as for :class:`Servers`."""
        ports = find_free_ports(2 * nodes)
        self._round_trip_s: Final = round_trip_s
        self._relays: Final = Relays()
        self._client_ports: Final = ports[:nodes]
        self._peer_ports: Final = ports[nodes:]
        self._client_relays: Final = [self._relays.add(port, 0.0) for port in self._client_ports]
        self._peer_relays: Final = [self._relays.add(port, round_trip_s) for port in self._peer_ports]
        self._names: Final = node_names(nodes)
        self._leads: Final = leads
        self._servers: Final = Servers(directory)
        self._servers.addresses = [f"{HOST}:{port}" for port in self._client_ports]
        self._scheme = ""
        self.target = ""

    def start_quorate(self, groups: int) -> None:
        """Starts the nodes, and waits until one leads all groups. Raises RuntimeError."""
        self._scheme = "quorate://"
        members = ",".join(map("{}={}".format, self._names, map(_address_of, self._peer_relays)))
        for number, name in enumerate(self._names):
            options = {
                "name": name,
                "data": make_directory(self._servers.directory, name),
                "listen": self._servers.addresses[number],
                "advertise": _address_of(self._client_relays[number]),
                "peer": f"{HOST}:{self._peer_ports[number]}",
                "cluster": members,
                "groups": groups,
                "leaders": "together",
            }
            flags = [f"--{flag}={value}" for flag, value in options.items()]
            self._servers.start(name, [*COMMAND, "serve", *flags], child_environment())
        self._servers.wait(lambda: any(map(_leads_all_groups, self._servers.addresses)), READY_SECONDS)

    def start_etcd(self) -> None:
        """Starts the servers, and waits until they serve. Raises RuntimeError."""
        clients, peers = ([one.port for one in relays] for relays in (self._client_relays, self._peer_relays))
        for number, name in enumerate(self._names):
            data = make_directory(self._servers.directory, name)
            listen = self._client_ports[number], self._peer_ports[number]
            self._servers.start(name, etcd.command(self._names, clients, peers, number, data, listen))
        self._servers.wait(lambda: all(map(etcd.is_etcd_serving, self._servers.addresses)))

    def move_load(self, beside: str) -> None:
        """Puts the next load into the zone of the current leader, or of a follower. Raises RuntimeError."""
        leader = next(filter(self._leads, self._servers.addresses), None)
        if leader is None:
            raise RuntimeError("no node leads all groups; choose a shorter --delay")
        near = next(one for one in self._servers.addresses if (one == leader) == (beside == "leader"))
        for address, relay in zip(self._servers.addresses, self._client_relays, strict=True):
            relay.round_trip_s = 0.0 if address == near else self._round_trip_s
            if address == near:
                self.target = self._scheme + _address_of(relay)

    @property
    def pids(self) -> list[int]:
        return self._servers.pids

    def last_words(self) -> str:
        return self._servers.last_words()

    def stop(self) -> None:
        try:
            self._servers.stop()
        finally:
            self._relays.close()


class ZonedSubject:
    """One of ``ZONED_SUBJECTS`` in zones; see :class:`quorate.bench.load.runs.subjects.Subject`."""

    def __init__(self, subject: Subject, round_trip_s: float) -> None:
        self._subject: Final = subject
        self._round_trip_s: Final = round_trip_s
        self.name, self.title, self.server = subject.name, subject.title, subject.server
        self.spreads, self.options = subject.spreads, subject.options
        self.note = "one node leads, and the load has only the address of the node in its zone"
        self.workloads = frozenset(
            name for name in subject.workloads if not (WORKLOADS[name].ends_servers or WORKLOADS[name].holds)
        )

    def why_unavailable(self) -> str | None:
        return self._subject.why_unavailable()

    def version(self) -> str:
        return self._subject.version().replace("leaders spread", "leaders together")

    def start(self, directory: Path, nodes: int, groups: int) -> Cluster:
        is_quorate = self.name in _QUORATE_SUBJECTS
        leads = _leads_all_groups if is_quorate else etcd.etcd_leads
        cluster = ZonedCluster(directory, nodes, self._round_trip_s, leads)
        try:
            if is_quorate:
                cluster.start_quorate(groups)
            else:
                cluster.start_etcd()
        except BaseException:
            cluster.stop()
            raise
        return cluster

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        assert isinstance(cluster, ZonedCluster)
        cluster.move_load(shape.beside)
        return self._subject.load(cluster, shape, seconds, warm_up)


def _address_of(relay: DelayingRelay) -> str:
    return f"{HOST}:{relay.port}"


def _leads_all_groups(address: str) -> bool:
    """Whether the Quorate node at ``address`` answers, and leads all groups."""

    async def ask() -> bool:
        with trio.move_on_after(_STATUS_SECONDS):
            async with connect_node(f"quorate://{address}", address) as client:
                status = await client.status()
            return {group["leader"] for group in status["groups"]} == {status["node"]}
        return False

    return trio.run(ask)
