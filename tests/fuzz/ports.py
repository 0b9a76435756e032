"""Talks nonsense to every port of two running nodes, one of them with TLS, which must serve on.

A seed decides what the connections of a batch say. After each batch both nodes must run, serve a client,
answer health checks, and have logged no error.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Final
from urllib.request import urlopen

import quorate
import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from tests.fuzz.conversations import NODE, of_browsers, of_clients, of_nodes
from tests.fuzz.disorder import disordered
from tests.fuzz.hostile_tls import client, converse, signed
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S

HOST: Final = "127.0.0.1"
CONNECTIONS: Final = 40
"""Connections of a batch to each port."""
TOGETHER: Final = 8
PATIENCE_S: Final = 0.5
"""How long to wait for a node's reply. Whatever it does not answer is left."""
_PORTS: Final = ("client", "peer", "admin", "health")
_SPOKEN: Final = dict(zip(_PORTS, (of_clients(), of_nodes(), of_browsers(), of_browsers()), strict=True))
"""The conversations that belong to each port."""


class Served:
    """A node with all its ports."""

    def __init__(self, directory: Path, certificates: Path | None) -> None:
        self.certificates: Final = certificates
        first = free_port(4)
        self.ports: Final = {name: first + at for at, name in enumerate(_PORTS)}
        listen, peer, admin, health = (f"{HOST}:{port}" for port in self.ports.values())
        flags = ["--name", NODE, "--data", str(directory), "--listen", listen, "--cluster", f"{NODE}={peer}"]
        self.tls: quorate.Tls | None = None
        if certificates is not None:
            own, ca = certificates / f"{NODE}.crt", certificates / "ca.crt"
            admin = f"0.0.0.0:{self.ports['admin']}"  # At an address of this computer alone, it has no TLS.
            flags += ["--tls-cert", str(own), "--tls-key", str(own.with_suffix(".key")), "--tls-ca", str(ca)]
            flags.append("--allow-token-only")
            self.tls = quorate.Tls(ca, certificates / "root.crt", certificates / "root.key")
        self.process: Final = NodeProcess(
            [*flags, "--groups", "1", "--admin", admin, "--health", health], directory.with_suffix(".err")
        )

    def check(self) -> None:
        """Raises AssertionError unless the node serves, and has nothing to complain about."""
        assert self.process.process.poll() is None, f"the node has ended: {self.process.said()}"
        url = f"quorate://{HOST}:{self.ports['client']}"
        with quorate.blocking.connect(url, tls=self.tls) as one:
            one.counter("served").add(1, timeout=GUARD_S)
        for port, path in (("health", "livez"), ("admin", "metrics")):
            context = None
            if port == "admin" and self.certificates is not None:
                context = client(self.certificates, "root")
            scheme = "http" if context is None else "https"
            asked = f"{scheme}://{HOST}:{self.ports[port]}/{path}"
            with urlopen(asked, timeout=GUARD_S, context=context) as answer:
                assert answer.status == 200
        assert not self.process.said(), self.process.said()


@contextmanager
def nodes(directory: Path) -> Iterator[list[Served]]:
    """Two nodes, the second one with TLS."""
    certificates = directory / "certs"
    create_ca(certificates, 2)
    create_node(certificates, NODE, (), 2)
    for name in ("root", "bob"):
        create_client(certificates, name, 2)
    with ExitStack() as stack:
        found = []
        for name, place in (("plain", None), ("tls", certificates)):
            found.append(Served(directory / name, place))
            stack.callback(found[-1].process.end)
        for one in found:
            one.process.wait_until_ready()
        yield found


def talk(node: Served, port: str, seed: str) -> None:
    """Opens a connection to a port, and says something that a seed decides."""
    random = Random(seed)
    spoken = _SPOKEN[random.choice((port, port, port, *_PORTS))]
    others = [message for one in spoken for message in one]
    messages = disordered(random.choice(spoken), random, others)
    with suppress(OSError), socket.create_connection((HOST, node.ports[port]), GUARD_S) as stream:
        stream.settimeout(PATIENCE_S)
        certificates = node.certificates
        if certificates is not None and random.randrange(5):
            context = signed(certificates, random) if random.randrange(2) else None
            context = context or client(certificates, random.choice(("", "root", "bob", NODE)))
            converse(stream, context, messages, random)
        else:
            for message in messages:
                stream.sendall(message)
        if random.randrange(4):
            stream.shutdown(socket.SHUT_WR)
            while stream.recv(1 << 16):
                pass


def run_batch(served: Sequence[Served], seed: int, connections: int = CONNECTIONS) -> None:
    """Talks to all ports, and checks the nodes. Raises AssertionError."""
    with ThreadPoolExecutor(TOGETHER) as pool:
        calls = [
            pool.submit(talk, node, port, f"{seed} {at} {port}")
            for at, node, port in itertools.product(range(connections), served, _PORTS)
        ]
    for call in calls:
        call.result()
    for node in served:
        try:
            node.check()
        except BaseException as error:
            error.add_note(f"after the batch with seed {seed} the node had said: {node.process.said()}")
            raise
