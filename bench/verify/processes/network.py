"""Network namespaces on one bridge: one for each node, and one for the clients.

Needs root. A run removes its namespaces at the end. If it is killed, the next run removes them.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Final

import psutil

from quorate.bench.harness.launcher import run

CLIENTS: Final = "clients"
"""The name of the network namespace in which the clients run."""
_TOOLS: Final = ("ip", "nsenter", "iptables", "tc", "ss")
_PREFIX: Final = "quorate-"
_NAMESPACES: Final = Path("/run/netns")


class CannotRun(RuntimeError):
    """This host cannot run the faults; the message says why."""


def check_host() -> None:
    """Raises :class:`CannotRun` unless this host supports namespaces and packet filters."""
    if os.geteuid() != 0:
        raise CannotRun("network namespaces need root; run this as root")
    missing = [tool for tool in _TOOLS if shutil.which(tool) is None]
    if missing:
        raise CannotRun(f"not installed: {', '.join(missing)} (Debian: iproute2, iptables, util-linux)")
    name = f"{_PREFIX}{os.getpid()}-try"
    add_error = _try_command("ip", "netns", "add", name)
    if add_error is not None:
        raise CannotRun(f"no network namespace can be made here: {add_error}")
    try:
        inside = ("nsenter", f"--net={_NAMESPACES / name}")
        filter_error = _try_command(*inside, "iptables", "-w", "-A", "INPUT", "-s", "10.0.0.1", "-j", "DROP")
        if filter_error is not None:
            raise CannotRun(f"iptables does not work in a network namespace here: {filter_error}")
    finally:
        _ip("netns", "del", name)


def _try_command(*arguments: str) -> str | None:
    """Runs a command. Returns None, or its last line of errors if it failed."""
    done = subprocess.run(arguments, capture_output=True, text=True, check=False)
    return None if done.returncode == 0 else done.stderr.strip().splitlines()[-1]


def _ip(*arguments: str) -> None:
    run(["ip", *arguments])


class Rule:
    """An iptables rule in a member's INPUT chain, which applies until :meth:`lift`."""

    def __init__(self, network: Network, member: str, words: Sequence[str]) -> None:
        self._network = network
        self._member = member
        self._words = list(words)
        self._in_force = True
        network.inside(member, "iptables", "-w", "-A", "INPUT", *self._words)

    def lift(self) -> None:
        """Removes the rule, if it is still there."""
        if self._in_force:
            self._in_force = False
            self._network.inside(self._member, "iptables", "-w", "-D", "INPUT", *self._words)


class Network:
    """A virtual network. Its *members* are the nodes and :data:`CLIENTS`, and each member has its own network
    namespace."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self.nodes: Final = tuple(nodes)
        self.members: Final = (*nodes, CLIENTS)
        self._name: Final = f"{_PREFIX}{os.getpid()}-"
        self._comments: Final = count()

    def address(self, member: str) -> str:
        """A member's IP address."""
        return f"10.77.0.{self.members.index(member) + 1}"

    def command(self, member: str, *arguments: str) -> list[str]:
        """Returns a command line that runs ``arguments`` in a member's namespace. ``nsenter`` execs the
        program, so the process id stays the same."""
        return ["nsenter", f"--net={_NAMESPACES / (self._name + member)}", *arguments]

    def inside(self, member: str, *arguments: str) -> None:
        """Runs a command in a member's namespace."""
        run(self.command(member, *arguments))

    def make(self) -> None:
        """Makes the namespaces, the bridge between them, and their addresses."""
        hub = self._name + "hub"
        _ip("netns", "add", hub)
        _ip("-n", hub, "link", "add", "bridge", "type", "bridge")
        _ip("-n", hub, "link", "set", "bridge", "up")
        for member in self.members:
            namespace = self._name + member
            _ip("netns", "add", namespace)
            _ip("-n", namespace, "link", "add", "eth0", "type", "veth", "peer", "name", member, "netns", hub)
            _ip("-n", hub, "link", "set", member, "master", "bridge", "up")
            _ip("-n", namespace, "addr", "add", f"{self.address(member)}/24", "dev", "eth0")
            _ip("-n", namespace, "link", "set", "lo", "up")
            _ip("-n", namespace, "link", "set", "eth0", "up")

    def remove(self) -> None:
        """Removes the namespaces, with all that is in them."""
        _remove(self._name)

    # --- Faults ---------------------------------------------------------------------------------------

    def cut(self, source: str, target: str) -> Rule:
        """Drops everything that ``source`` sends to ``target``."""
        return self._rule(target, ["-s", self.address(source)], ["-j", "DROP"])

    def lose(self, member: str, share: float, source: str | None = None) -> Rule:
        """Drops a fraction of the packets sent to a member. If ``source`` is given, only packets from that
        member are affected."""
        chance = ["-m", "statistic", "--mode", "random", "--probability", f"{share:.3f}"]
        return self._rule(member, [*self._from(source), *chance], ["-j", "DROP"])

    def queue(self, member: str, number: int, source: str | None = None) -> Rule:
        """Passes the packets sent to a member to a netfilter queue in its namespace."""
        match = [*self._from(source), "-p", "tcp"]
        return self._rule(member, match, ["-j", "NFQUEUE", "--queue-num", f"{number}"])

    def _from(self, source: str | None) -> list[str]:
        return [] if source is None else ["-s", self.address(source)]

    def _rule(self, member: str, match: list[str], verdict: list[str]) -> Rule:
        comment = ["-m", "comment", "--comment", f"fault-{next(self._comments)}"]
        return Rule(self, member, [*match, *comment, *verdict])

    def narrow(self, member: str, kilobits: int) -> None:
        """Limits the rate at which a member sends."""
        self.inside(
            member,
            "tc",
            "qdisc",
            "replace",
            "dev",
            "eth0",
            "root",
            "tbf",
            "rate",
            f"{kilobits}kbit",
            "burst",
            "8kb",
            "latency",
            "400ms",
        )

    def widen(self, member: str) -> None:
        """Removes the rate limit that :meth:`narrow` has set."""
        self.inside(member, "tc", "qdisc", "del", "dev", "eth0", "root")

    def reset(self, member: str) -> None:
        """Resets every connection of a member."""
        self.inside(member, "ss", "-K", "-H", "-t", "state", "established")


def _remove(prefix: str) -> None:
    if not _NAMESPACES.is_dir():
        return
    for path in sorted(_NAMESPACES.iterdir()):
        if path.name.startswith(prefix):
            _ip("netns", "del", path.name)


def remove_leftovers() -> None:
    """Removes the namespaces of runs whose process has ended."""
    if not _NAMESPACES.is_dir():
        return
    for path in sorted(_NAMESPACES.iterdir()):
        owner = path.name.removeprefix(_PREFIX).partition("-")[0]
        is_ours = path.name.startswith(_PREFIX) and owner.isdigit()
        if is_ours and not psutil.pid_exists(int(owner)):
            _ip("netns", "del", path.name)


@contextmanager
def create_network(nodes: Sequence[str]) -> Iterator[Network]:
    """Creates a network for the named nodes, and removes it when the block exits. Raises
    :class:`CannotRun`."""
    check_host()
    remove_leftovers()
    network = Network(nodes)
    try:
        network.make()
        yield network
    finally:
        network.remove()
