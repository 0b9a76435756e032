"""A bank whose transfers cross groups while a backup runs."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import trio

from quorate import step
from quorate.ops.backups import restoring, saving
from quorate.ops.cli.common import administer
from quorate.ops.commands.cluster.changes import until_slots_rest
from quorate.router.slots import slot_of_name
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.replicas import configs, members
from tests.helpers.waiting import guard_each_wait


class Bank:
    """An account in group 1 and one in group 2, whose sum is 0. It also stands in for a backup's client, so
    that a test can act between the backup's requests."""

    def __init__(self, client, folder, shard_map):
        self.client, self.backup, self.shard_map = client, folder / "backup", client.shard_map
        self.slots = {}
        for group in (1, 2):
            slots = ((f"a{at}", slot_of_name(shard_map.salt, "", f"a{at}")) for at in count())
            self.slots.update([next(one for one in slots if shard_map.group(one[1]) == group)])
        self.asked = []
        """The group or node of each request, and its arguments after the backup's id."""
        self.before = {}
        """What to run once, before the request that ends with these arguments."""
        self.between_cursors = None
        """What to run once, after group 1 has opened its cursor and before group 2 does."""
        self.first_pause_ms = 60_000
        self.id = 0
        self._opened = trio.Event()

    async def transfer(self):
        one, other = map(self.client.counter, self.slots)
        await self.client.transact(step(one.increment), step(other.decrement), across_groups=True)

    async def transfer_by_plain_writes(self):
        one, other = map(self.client.counter, self.slots)
        await one.increment()
        await other.decrement()

    async def move(self, slot, group):
        await administer(self.client, "slot-move", group, slot, slot)
        await until_slots_rest(self.client)

    async def admin(self, operation, to, backup, *arguments):
        asked, self.id = (to, *arguments), backup
        self.asked.append(asked)
        for end in [end for end in self.before if asked[-len(end) :] == end]:
            await self.before.pop(end)()
        if arguments[0] == "pause" and not self._opened.is_set():
            arguments = "pause", self.first_pause_ms
        if asked == (2, "open") and self.between_cursors:
            await self._opened.wait()
            act, self.between_cursors = self.between_cursors, None
            await act()
        answer = await self.client.admin(operation, to, backup, *arguments)
        if asked == (1, "open"):
            self._opened.set()
        return answer

    @property
    def cuts(self):
        return self.asked.count((1, "open"))

    async def save(self):
        await saving.save(self, self.backup)

    async def restored(self):
        new = configs(self.backup.with_name("new"), "n1")
        restoring.restore(self.backup, Path(new["n1"].data), "n1", RestoreOptions(), lock_wait_s=0)
        async with members(new) as replicas, replicas["n1"].client() as client:
            with guard_each_wait():
                return [await client.counter(name).get() for name in self.slots]
