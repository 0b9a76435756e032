"""Faults of the network between nodes, and between nodes and clients."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import ClassVar, Final

import trio

from quorate.bench.verify.processes.faults import Fault, Surroundings, fault, repeat_until_cancelled
from quorate.bench.verify.processes.network import CLIENTS, Rule

Pairs = list[tuple[str, str]]
"""(sender, receiver) pairs of network members."""
KILOBITS: Final = 256


class _Partition(Fault):
    """The base class of faults that drop traffic between members of the network."""

    def __init__(self, surroundings: Surroundings) -> None:
        super().__init__(surroundings)
        self.rules: list[Rule] = []

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """For each (sender, receiver) pair, drops everything that the sender sends to the receiver."""
        for source, target in pairs:
            self.rules.append(self.network.cut(source, target))

    async def end(self) -> None:
        for rule in self.rules:
            rule.lift()

    def shuffle_nodes(self) -> list[str]:
        """All nodes in random order."""
        return self.random.sample(self.cluster.names, len(self.cluster.names))


def pairs_between(some: Iterable[str], others: Iterable[str]) -> Pairs:
    """Returns the (sender, receiver) pairs, in both directions, between each node of ``some`` and each node
    of ``others``."""
    others = list(others)
    return [pair for one in some for other in others for pair in ((one, other), (other, one))]


@fault
class Halves(_Partition):
    """Cuts a minority off from the majority. The clients are on either side, or reach both."""

    NAME = "halves"

    async def begin(self) -> str:
        minority = self.surroundings.minority()
        if self.random.randrange(2):
            minority = list(dict.fromkeys([await self.surroundings.find_top_leader(), *minority]))[
                : len(minority)
            ]
        majority = [name for name in self.cluster.names if name not in minority]
        self.cut(pairs_between(minority, majority))
        side = self.random.randrange(3)
        if side < 2:
            self.cut(pairs_between([CLIENTS], (minority, majority)[side]))
        seen = ("see the majority", "see the minority", "see both")[side]
        return f"{', '.join(minority)} from the others; clients {seen}"


@fault
class MajorityRing(_Partition):
    """Arranges the nodes in a ring where each reaches only its neighbours. Each node then sees a majority,
    but no two see the same majority."""

    NAME = "majority-ring"

    async def begin(self) -> str:
        ring = self.shuffle_nodes()
        size = len(ring)
        if size == 3:
            # A ring of three connects all of them, so cut two of them off from each other.
            self.cut(pairs_between([ring[0]], [ring[2]]))
            return f"{' – '.join(ring)}"
        for index, name in enumerate(ring):
            near = {ring[(index + step) % size] for step in (-1, 0, 1)}
            self.cut((other, name) for other in ring if other not in near)
        return f"{' – '.join(ring)} –"


@fault
class Bridge(_Partition):
    """Splits the cluster into two halves that cannot reach each other. One node in the middle can still reach
    both halves."""

    NAME = "bridge"

    async def begin(self) -> str:
        middle, *rest = self.shuffle_nodes()
        half = len(rest) // 2
        self.cut(pairs_between(rest[:half], rest[half:]))
        return f"{', '.join(rest[:half])} – {middle} – {', '.join(rest[half:])}"


@fault
class OneWay(_Partition):
    """Drops everything that one node sends to the others, or everything that they send to it."""

    NAME = "one-way"

    async def begin(self) -> str:
        node = await self.surroundings.pick_node()
        others = [name for name in self.cluster.names if name != node]
        if self.random.randrange(2):
            self.cut((node, other) for other in others)
            return f"no node hears {node}"
        self.cut((other, node) for other in others)
        return f"{node} hears no node"


@fault
class Partial(_Partition):
    """Cuts one link between two nodes, in one direction or both, for longer than a watch may be silent."""

    NAME = "partial"
    SECONDS = (14.0, 18.0)

    async def begin(self) -> str:
        node = await self.surroundings.pick_node()
        other = self.random.choice([name for name in self.cluster.names if name != node])
        pairs = self.random.sample(pairs_between([node], [other]), self.random.randint(1, 2))
        self.cut(pairs)
        return ", ".join(f"{target} does not hear {source}" for source, target in pairs)


@fault
class LongOneWay(OneWay):
    """Like ``one-way``, but for longer than a watch may be silent."""

    NAME = "long-one-way"
    SECONDS = Partial.SECONDS


@fault
class CutClients(_Partition):
    """Lets the clients reach only one node, or none."""

    NAME = "cut-clients"

    async def begin(self) -> str:
        kept = self.random.choice((None, *self.cluster.names))
        self.cut(pairs_between([CLIENTS], (name for name in self.cluster.names if name != kept)))
        return f"all but {kept}" if kept else "all"


class _RepeatingFault(_Partition):
    """A fault that repeats an action."""

    def __init__(self, surroundings: Surroundings) -> None:
        super().__init__(surroundings)
        self._scope = trio.CancelScope()

    def repeat(self, shortest: float, longest: float) -> None:
        """Starts calling :meth:`once` repeatedly, with random pauses between ``shortest`` and ``longest``
        seconds."""
        pause = partial(self.random.uniform, shortest, longest)
        self.surroundings.nursery.start_soon(repeat_until_cancelled, self.once, pause, self._scope)

    def once(self) -> str:
        """The repeated action."""
        raise NotImplementedError

    async def end(self) -> None:
        self._scope.cancel()
        await super().end()


@fault
class Flapping(_RepeatingFault):
    """Repeatedly cuts a node off and reconnects it, at random intervals of 0.2 to 2 seconds."""

    NAME = "flapping"
    SECONDS = (5.0, 12.0)

    async def begin(self) -> str:
        self._node = await self.surroundings.pick_node()
        self.repeat(0.2, 2.0)
        return self._node

    def once(self) -> str:
        if self.rules:
            for rule in self.rules:
                rule.lift()
            self.rules.clear()
        else:
            self.cut(pairs_between([self._node], (name for name in self.cluster.names if name != self._node)))
        return ""


@fault
class Resets(_RepeatingFault):
    """Resets all connections of a node, again and again."""

    NAME = "resets"

    async def begin(self) -> str:
        self._node = await self.surroundings.pick_node()
        self.repeat(0.3, 2.0)
        return self._node

    def once(self) -> str:
        self.network.reset(self._node)
        return ""


@fault
class Loss(_Partition):
    """Drops a share of all packets."""

    NAME = "loss"
    SECONDS = (4.0, 12.0)
    SHARES: ClassVar = (0.01, 0.02, 0.05, 0.1, 0.2, 0.3)

    async def begin(self) -> str:
        share = self.random.choice(self.SHARES)
        for member in self.network.members:
            self.rules.append(self.network.lose(member, share))
        return f"{share:.0%} of all packets"


@fault
class Narrow(Fault):
    """Limits the outgoing bandwidth of one node, or of every node, to 256 kbit/s."""

    NAME = "narrow"
    TOUCHES = "rates"
    SECONDS = (4.0, 12.0)

    async def begin(self) -> str:
        self._names = (
            self.cluster.names if self.random.randrange(3) == 0 else [await self.surroundings.pick_node()]
        )
        for name in self._names:
            self.network.narrow(name, KILOBITS)
        return f"{', '.join(self._names)}: {KILOBITS} kbit/s"

    async def end(self) -> None:
        for name in self._names:
            self.network.widen(name)
