"""The base class of all faults, and the faults that act on node processes and on leaderships."""

from __future__ import annotations

import signal
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import ClassVar, Final

import trio

from quorate.bench.verify.processes.nodes import Cluster
from quorate.bench.verify.processes.runner import Clients
from quorate.bench.verify.processes.stores import Disk

ASK_SECONDS: Final = 2.0


@dataclass
class Surroundings:
    """The context that faults act on: the cluster, its clients and its disks."""

    cluster: Cluster
    clients: Clients
    random: Random
    nursery: trio.Nursery
    """The nursery for background tasks that run while a fault is active."""
    disks: dict[str, Disk] = field(default_factory=dict)
    """The fault-injecting disk of each node; empty if the nodes use the host's own disk."""
    notes: list[str] = field(default_factory=list)
    """Observations for the report."""

    async def find_top_leader(self) -> str:
        """Returns the node that leads the most groups, or a random node if the clients cannot find any
        leader."""
        answer = await self.clients.ask("leaders", ASK_SECONDS)
        groups_led = Counter(node for node in answer.get("leaders", {}).values() if node is not None)
        names = [name for name, _ in groups_led.most_common() if name in self.cluster.names]
        return names[0] if names else self.random.choice(self.cluster.names)

    async def pick_node(self) -> str:
        """Picks a node: with equal probability, the node that leads the most groups or a random node."""
        return (
            await self.find_top_leader()
            if self.random.randrange(2)
            else self.random.choice(self.cluster.names)
        )

    def minority(self) -> list[str]:
        """Returns a random minority of the nodes. It is the largest number of nodes that can fail without
        losing the quorum."""
        names = self.cluster.names
        return self.random.sample(names, (len(names) - 1) // 2)


class Fault(ABC):
    """A kind of fault. Each instance is injected once."""

    NAME: ClassVar[str]
    SECONDS: ClassVar[tuple[float, float]] = (3.0, 10.0)
    """The shortest and the longest duration of the fault."""
    STORE: ClassVar[str | None] = None
    """The kind of file system that this fault needs for the nodes' data, or None if any will do."""
    IS_LAST: ClassVar[bool] = False
    """Whether this fault must be the last one of its episode."""
    OVERHEAD_SECONDS: ClassVar[float] = 0.0
    """The approximate time that beginning and ending the fault takes."""
    TOUCHES: ClassVar[str] = "network"
    """The part of the system that the fault acts on. Simultaneous faults must act on different parts."""

    def __init__(self, surroundings: Surroundings) -> None:
        self.surroundings: Final = surroundings
        self.cluster: Final = surroundings.cluster
        self.network: Final = surroundings.cluster.network
        self.random: Final = surroundings.random

    @abstractmethod
    async def begin(self) -> str:
        """Begins the fault. Returns a description for the report."""

    @abstractmethod
    async def end(self) -> None:
        """Ends the fault, and restarts nodes that it took down."""


REGISTRY: Final[dict[str, type[Fault]]] = {}


def fault(kind: type[Fault]) -> type[Fault]:
    """Registers a kind of fault."""
    REGISTRY[kind.NAME] = kind
    return kind


class _KillFault(Fault):
    """Kills nodes by SIGKILL, and restarts them at the end."""

    TOUCHES = "nodes"
    SECONDS = (0.5, 6.0)

    def __init__(self, surroundings: Surroundings) -> None:
        super().__init__(surroundings)
        self._killed: list[str] = []

    async def victims(self) -> list[str]:
        """The nodes to kill."""
        raise NotImplementedError

    async def begin(self) -> str:
        chosen = await self.victims()
        self._killed = [name for name in chosen if self.cluster.nodes[name].process is not None]
        await self.cluster.kill(self._killed)
        return ", ".join(self._killed)

    async def end(self) -> None:
        await self.cluster.start_all(self._killed)


@fault
class KillOne(_KillFault):
    """Kills one node."""

    NAME = "kill"

    async def victims(self) -> list[str]:
        return [await self.surroundings.pick_node()]


@fault
class KillMinority(_KillFault):
    """Kills a minority of the nodes at once."""

    NAME = "kill-minority"

    async def victims(self) -> list[str]:
        return self.surroundings.minority()


@fault
class KillAll(_KillFault):
    """Kills all nodes at once."""

    NAME = "kill-all"
    SECONDS = (0.1, 2.0)

    async def victims(self) -> list[str]:
        return self.cluster.names


@fault
class Freeze(Fault):
    """Freezes one node by SIGSTOP."""

    NAME = "freeze"
    TOUCHES = "nodes"
    SECONDS = (1.0, 30.0)

    async def begin(self) -> str:
        self._name = await self.surroundings.pick_node()
        self.cluster.signal(self._name, signal.SIGSTOP)
        return self._name

    async def end(self) -> None:
        self.cluster.signal(self._name, signal.SIGCONT)


@fault
class FreezeAll(Fault):
    """Freezes all nodes by SIGSTOP, and resumes them together."""

    NAME = "freeze-all"
    TOUCHES = "nodes"
    SECONDS = (1.0, 8.0)

    async def begin(self) -> str:
        for name in self.cluster.names:
            self.cluster.signal(name, signal.SIGSTOP)
        return ", ".join(self.cluster.names)

    async def end(self) -> None:
        for name in self.cluster.names:
            self.cluster.signal(name, signal.SIGCONT)


@fault
class Restart(Fault):
    """Stops one node after the other by SIGTERM, and restarts it."""

    NAME = "restart"
    TOUCHES = "nodes"
    OVERHEAD_SECONDS = 6.0
    SECONDS = (0.5, 1.0)

    async def begin(self) -> str:
        for name in self.cluster.names:
            await self.cluster.terminate(name)
            await self.cluster.start_all([name])
        return "each node in turn"

    async def end(self) -> None:
        """Does nothing, because ``begin`` has already restarted each node."""


@fault
class Storm(Fault):
    """Transfers the leadership of random groups to random nodes, again and again."""

    NAME = "transfers"
    TOUCHES = "leaders"

    async def begin(self) -> str:
        await self.surroundings.clients.ask("storm")
        return "of random groups to random nodes"

    async def end(self) -> None:
        await self.surroundings.clients.ask("calm")


async def repeat_until_cancelled(
    action: Callable[[], str], pause: Callable[[], float], scope: trio.CancelScope
) -> None:
    """Repeats an action until the scope is cancelled."""
    with scope:
        while True:
            action()
            await trio.sleep(pause())
