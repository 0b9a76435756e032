"""The clusters that the table runs on. Each has TLS, access control and an audit log."""

from __future__ import annotations

import itertools
import math
import os
import signal
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.ops.nodes import issuing
from quorate.ops.nodes.new_tokens import new_token
from tests.helpers.audit_log import whole_lines
from tests.helpers.databases import a_server
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until

HOST = "127.0.0.1"
SHOP, OTHER, FULL, BUSY = NAMESPACES = "shop", "other", "full", "busy"
"""``FULL`` reaches its quota of keys, and ``BUSY`` its quotas of watches and waiting calls."""
MEMBER = "member"
"""The role that may write in all these namespaces but ``OTHER``."""
GUEST = "guest"
"""The name of a certificate that has no user."""
FILLER = "filler"
"""The name of the map that uses up the quotas."""
KEY = "k"
"""The one key of each map."""
DAYS = 365
"""Of certificates: long enough that nodes log no reminder."""
_numbers = itertools.count(1)


def barrier_of(name):
    """Names the barrier at which the cell with the map ``name`` waits."""
    return f"{name}-barrier"


def queue_of(name):
    """Names the queue of the cell with the map ``name``."""
    return f"{name}-queue"


class User(NamedTuple):
    """A user with a token, or else with a certificate."""

    name: str
    token: str = ""
    expires_s: float = math.inf

    @property
    def token_id(self):
        return self.token.split("_")[1]


class Node:
    """The addresses and the files of a node that has every listener."""

    def __init__(self, name, folder):
        self.name, self.folder, self.audit = name, folder, folder / f"{name}.audit"
        first = free_port(4 + len(NAMESPACES))
        self.ports = dict(zip(("listen", "grpc", "admin", "health"), itertools.count(first)))
        """By the name of the option."""
        self.ports["peer"] = first + 100
        self.etcd_ports = dict(zip(NAMESPACES, itertools.count(first + 4)))

    def address(self, option):
        # The admin endpoint uses TLS unless its host is a loopback number or, to the letter, "localhost".
        return f"{'LOCALHOST' if option == 'admin' else HOST}:{self.ports[option]}"

    def start(self, certificates, *more):
        if not (certificates / f"{self.name}.crt").exists():
            issuing.create_node(certificates, self.name, (), DAYS)
        self.process = NodeProcess(
            [
                f"--name={self.name}",
                f"--data={self.folder / self.name}",
                "--groups=1",
                f"--audit={self.audit}",
                f"--tls-ca={certificates}/ca.crt",
                f"--tls-cert={certificates / self.name}.crt",
                f"--tls-key={certificates / self.name}.key",
                "--allow-token-only",
                *(f"--{option}={self.address(option)}" for option in self.ports if option != "peer"),
                *(f"--etcd={HOST}:{port}/{namespace}" for namespace, port in self.etcd_ports.items()),
                *more,
            ],
            self.folder / f"{self.name}.log",
        )
        self.pid = self.process.process.pid
        return self.process


class Site(ExitStack):
    """A cluster, and its administrator. Threads may share it."""

    nodes: list[Node]
    home: Node
    """The node that has the data."""
    grown_mib = 0.0
    """What cells have added to the memory of its nodes."""

    def __init__(self, folder: Path):
        super().__init__()
        self.folder, self.certificates = folder, folder / "certs"
        self.context = cache(self._context)
        self._issuing = threading.Lock()

    def launch(self):
        """Starts the nodes."""
        raise NotImplementedError

    def reader(self):
        """The name of a role that may read everything."""
        self.admin("role-set", "reads all", "read", None, "", "", True)
        return "reads all"

    def start(self):
        issuing.create_ca(self.certificates, DAYS)
        for name in ("root", GUEST):
            self.certify(name)
        threads = self.enter_context(ThreadPoolExecutor(1))
        self.launch()
        self.root = self.enter_context(quorate.blocking.connect(self.url("root"), session_timeout=GUARD_S))
        for namespace in (SHOP, FULL, BUSY):
            self.admin("role-set", MEMBER, "write", namespace, "", "", True)
        # Nodes count quotas every ten seconds, so these are used up at the start.
        for namespace in (FULL, BUSY):
            self.root.map(FILLER, namespace=namespace).put(KEY, 1)
            self.root.etcd(namespace=namespace).put(FILLER, b"1")
        self.enter_context(self.root.map(FILLER, namespace=BUSY).watch(KEY))
        barrier = self.root.barrier(barrier_of(FILLER), parties=1000, namespace=BUSY)
        threads.submit(barrier.wait)
        wait_until(barrier.waiting)
        self.admin("limits-set", FULL, "keys", 1)
        self.admin("limits-set", BUSY, "watches", 1, "waiting_calls", 1)

    def url(self, certificate=""):
        files = f"&cert={self.certificates / certificate}.crt&key={self.certificates / certificate}.key"
        address = self.nodes[0].address("listen")
        return f"quorates://{address}?ca={self.certificates}/ca.crt{files if certificate else ''}"

    def _context(self, certificate):
        context = ssl.create_default_context(cafile=self.certificates / "ca-certificates-only.pem")
        if certificate:
            context.load_cert_chain(*(self.certificates / f"{certificate}.{end}" for end in ("crt", "key")))
        return context

    def admin(self, operation, *arguments):
        """Runs an administrator's operation, and tries again while its group has no leader."""
        deadline = time.monotonic() + GUARD_S
        while time.monotonic() < deadline:
            with suppress(quorate.Unavailable):
                return self.root.admin(operation, *arguments, timeout=GUARD_S)
            time.sleep(0.05)  # Nothing tells a client that an election has ended.
        raise AssertionError(f"{operation} has found no leader")

    def settle(self):
        """Waits until every node knows the present users, tokens and quotas."""

    def user(self, role, *, lifetime_s=None, has_token=True):
        """A new user. No node has seen its token or its certificate."""
        user = User(f"user-{next(_numbers)}")
        self.admin("user-set", user.name, [role])
        if has_token:
            text, token = new_token(user.name)
            ends = [] if lifetime_s is None else [math.ceil(time.time() + lifetime_s)]
            self.admin("token-add", *token, *ends)
            user = User(user.name, text, *ends)
        else:
            self.certify(user.name)
        self.settle()
        return user

    def certify(self, name):
        with self._issuing:
            issuing.create_client(self.certificates, name, DAYS)

    def revoke_certificate(self, name):
        with self._issuing:
            issuing.revoke(self.certificates, name)

    def wait_for_quotas(self):
        """Waits until the cluster has counted that ``FULL`` and ``BUSY`` have reached all their quotas."""

        def is_refused(call, *arguments):
            try:
                call(*arguments)
            except quorate.QuotaExceeded:
                return True
            return False

        def watch():
            with self.root.map(FILLER, namespace=BUSY).watch(KEY):
                pass

        wait_until(lambda: is_refused(self.root.map(FILLER, namespace=FULL).put, next(_numbers), 1))
        wait_until(lambda: is_refused(watch))
        self.settle()

    def audit(self):
        """The whole lines of all audit logs."""
        return [line for node in self.nodes if node.audit.exists() for line in whole_lines(node.audit)]

    def errors(self):
        """The errors that the nodes have logged."""
        return "".join(node.process.said() for node in self.nodes)


class Pair(Site):
    """Two nodes. Only ``home`` has a replica of the one data group."""

    def launch(self):
        self.nodes = [Node(name, self.folder) for name in ("n1", "n2")]
        members = ",".join(f"{node.name}={node.address('peer')}" for node in self.nodes)
        for node in self.nodes:
            self.callback(node.start(self.certificates, f"--cluster={members}", "--replicas=1").end)
        for node in self.nodes:
            node.process.wait_until_ready()

    def start(self):
        super().start()
        self.admin("pause", True)  # The replica stays where it is.
        self.admin("timing", 2000, -1)  # A busy host causes no election, in which nodes open no sessions.
        (replica,) = self.admin("group", 1)["replicas"]
        ids = {info.name: int(info.id) for info in self.root.shard_map().nodes.values()}
        self._ids = {node.name: ids[node.name] for node in self.nodes}
        self.home, self.away = sorted(self.nodes, key=lambda node: self._ids[node.name] != replica["node"])

    def settle(self):
        def applied(node):
            groups = self.admin("observe", node, "", 0)["status"]["groups"]
            return next(group["applied"] for group in groups if group["group"] == 0)

        commit = self.admin("group", 0)["commit"]
        wait_until(lambda: all(applied(node) >= commit for node in self._ids.values()))


class Restarted(Pair):
    """A third node, ``restarted``, was down while the roles were made. It reaches ``home`` and its data, but
    group 0 has no leader, since ``away`` is down now."""

    def prepare(self):
        """Changes the cluster before the third node joins."""

    def launch(self):
        super().launch()
        self.prepare()
        self.restarted = Node("n3", self.folder)
        self._start_third().wait_until_ready()
        self.restarted.process.end()

    def _start_third(self):
        options = f"--peer={self.restarted.address('peer')}", f"--join={self.nodes[0].address('peer')}"
        process = self.restarted.start(self.certificates, *options, "--spare")
        self.callback(process.end)
        return process

    def start(self):
        super().start()
        self.nodes = [self.home, self.away]
        self.root = self.enter_context(quorate.blocking.connect(self.url("root"), session_timeout=GUARD_S))
        self.root.status()
        self.away.process.end(signal.SIGKILL)
        process = self._start_third()
        wait_until(lambda: self.restarted.ports["admin"] in listening_ports(process.process.pid))


class RestartedOpen(Restarted):
    """The same, without access control and users."""

    def prepare(self):
        with quorate.blocking.connect(self.url("root"), session_timeout=GUARD_S) as self.root:
            self.admin("access-switch", False)
            self.admin("user-remove", "root")


class Standby(Site):
    """An active process on PostgreSQL, which is ``home``, and a standby."""

    def launch(self):
        database = self.enter_context(a_server())
        self.nodes = self.home, self.standby = [Node(name, self.folder) for name in ("active", "standby")]
        for node in self.nodes:
            # No takeover, however busy the host is.
            options = f"--database={database.url}", f"--takeover={GUARD_S:g}s"
            self.callback(node.start(self.certificates, *options).end)
            node.process.wait_until_ready()
        relayed = {node.ports["listen"], node.ports["grpc"], *node.etcd_ports.values()}
        wait_until(lambda: relayed <= listening_ports(node.pid))


class InProcess(Site):
    """A node in the process of the tests."""

    def launch(self):
        self.home = node = Node("embedded", self.folder)
        self.nodes, node.pid, files = [node], os.getpid(), self.certificates / node.name
        issuing.create_node(self.certificates, node.name, (), DAYS)
        self.replica = self.enter_context(
            quorate.blocking.Replica(
                quorate.ReplicaConfig(
                    name=node.name,
                    data=self.folder / node.name,
                    listen=node.address("listen"),
                    groups=1,
                    tls=quorate.Tls(self.certificates / "ca.crt", f"{files}.crt", f"{files}.key"),
                    audit=node.audit,
                )
            )
        )
        self.replica.ready(timeout=GUARD_S)

    def errors(self):
        return ""  # The node logs to the output of the tests.


class Sites(ExitStack):
    """Starts each kind of site when a test first needs it."""

    def __init__(self, folders):
        super().__init__()
        self._folders, self._running = folders, {}

    def get(self, kind):
        if kind not in self._running:
            site = self.enter_context(kind(self._folders.mktemp(kind.__name__)))
            site.start()
            self._running[kind] = site
        return self._running[kind]

    def discard(self, site):
        """Stops a site. The next test gets a new one."""
        self._running.pop(type(site)).close()


def listening_ports(pid):
    """The TCP ports at which a process listens."""
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            sockets.add(os.readlink(descriptor))
    tables = [table for name in ("tcp", "tcp6") if (table := Path(f"/proc/{pid}/net/{name}")).exists()]
    rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    return {int(row[1][-4:], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}
