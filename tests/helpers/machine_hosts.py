"""Hosts that each have their own copy of a state machine's module, as in a deployment."""

import subprocess
from contextlib import ExitStack, contextmanager

import quorate.blocking
from quorate.bench.harness.launcher import COMMAND
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.harness.ports import PEER_PORTS
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S

HOSTS = 4


class Hosts:
    """Four hosts with the module ``orders``. The flags ``together`` make a cluster of the first three."""

    def __init__(self, folder, ends):
        self._folder, self._ends, self._port, self._starts = folder, ends, free_port(HOSTS), 0
        self.peers = [f"127.0.0.1:{self._port + PEER_PORTS + host}" for host in range(HOSTS)]
        self.addresses = [f"127.0.0.1:{self._port + host}" for host in range(HOSTS)]
        self.url = "quorate://" + ",".join(self.addresses)
        self.together = "--cluster", ",".join(f"n{host}={self.peers[host]}" for host in range(3))

    def _deploy(self, source, host):
        folder = self._folder / str(host)
        folder.mkdir(exist_ok=True)
        (folder / "orders.py").write_text(source)
        return folder

    def launch(self, source, *flags, host=0, **options):
        """Starts a node, and does not wait for it. With an empty ``source``, it has no state machine."""
        self._starts += 1
        flags += "--name", f"n{host}", "--data", "data", "--peer", self.peers[host]
        flags += "--listen", self.addresses[host]
        flags += ("--machine", "orders") if source else ()
        flags += () if "--join" in flags else ("--groups", "2")
        flags += () if {"--join", "--cluster"} & {*flags} else ("--cluster", f"n{host}={self.peers[host]}")
        log = self._folder / f"{self._starts}.log"
        node = NodeProcess(flags, log, folder=self._deploy(source, host), **options)
        self._ends.callback(node.end)
        return node

    def start(self, source, *flags, **options):
        node = self.launch(source, *flags, **options)
        node.wait_until_ready()
        return node

    def start_three(self, source, **options):
        nodes = [self.launch(source, *self.together, host=host, **options) for host in range(3)]
        for node in nodes:
            node.wait_until_ready()
        return nodes

    def run(self, source, *words, host=0):
        options = {"cwd": self._deploy(source, host), "env": environment(QUORATE_URL=self.url)}
        return subprocess.run([*COMMAND, *words], capture_output=True, text=True, check=False, **options)

    def add(self, version=1):
        with quorate.blocking.connect(self.url) as client:
            return client.machine("shop", kind=f"Orders:{version}").call("add", timeout=GUARD_S)


@contextmanager
def some_hosts(folder):
    """Ends all their nodes afterwards."""
    with ExitStack() as ends:
        yield Hosts(folder, ends)
