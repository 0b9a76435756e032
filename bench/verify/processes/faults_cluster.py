"""Faults that reconfigure the cluster while it is serving: nodes join, leave and are replaced, and slots move
to other groups.

Each change consists of one or two admin commands. Other faults may be injected at the same time.
"""

from __future__ import annotations

import json
from typing import Any

from quorate.bench.verify.processes.faults import Fault, fault


class _Change(Fault):
    TOUCHES = "cluster"
    SECONDS = (1.0, 5.0)
    OVERHEAD_SECONDS = 15.0


@fault
class Join(_Change):
    """A new node joins the cluster, receives its share of the replicas, and leaves again."""

    NAME = "join"

    async def begin(self) -> str:
        free = [name for name in self.network.nodes if name not in self.cluster.nodes]
        self._name = free[0]
        await self.cluster.join(self._name)
        return self._name

    async def end(self) -> None:
        await self.cluster.leave(self._name)


@fault
class Replace(_Change):
    """A node loses its disk, and a new, empty node takes its place under the same name."""

    NAME = "replace"
    TOUCHES = "nodes"
    """Counts as a node fault, so that no other fault restarts the node during the replacement."""

    async def begin(self) -> str:
        name = await self.surroundings.pick_node()
        await self.cluster.replace(name)
        return name

    async def end(self) -> None:
        """Waits until the lost node has no replicas left, so that the next loss does not cost a quorum."""
        await self.cluster.settle()


@fault
class Groups(_Change):
    """Adds groups, which take over their share of the slots. Then removes those groups again."""

    NAME = "groups"

    async def begin(self) -> str:
        await self.cluster.command("group", "add", "2", "--background")
        return "2 more, then as many as before"

    async def end(self) -> None:
        groups: list[dict[str, Any]] = json.loads(await self.cluster.command("group", "ls", "-w", "json"))
        added = [str(one["group"]) for one in groups if one["group"] > self.cluster.groups]
        if added:
            await self.cluster.command("group", "remove", *added)


@fault
class Slots(_Change):
    """Slots move to random groups, again and again."""

    NAME = "slots"

    async def begin(self) -> str:
        moved = []
        for _ in range(self.random.randint(1, 4)):
            first, group = self.random.randrange(0, 16_000), self.random.randint(1, self.cluster.groups)
            await self.cluster.command("slot", "move", f"{first}-{first + 300}", str(group))
            moved.append(f"{first} to group {group}")
        return ", ".join(moved)

    async def end(self) -> None:
        """Does nothing: the slots stay where they were moved."""
