"""An entry whose revision guards a counter, for tests of the step ``check``."""

import trio

from quorate import step
from tests.helpers.slot_order import names_in_slot_order

KINDS = ("map", "sorted_map", "value")
ROLES = ("together", "prepares", "decides")
"""The entry shares the counter's slot, or has one of the two roles in a transaction across groups."""


class CheckedEntry:
    def __init__(self, client, shards, kind, role):
        low, name, high = names_in_slot_order(shards, client.namespace)
        self._client, self._is_across = client, role != "together"
        place = client if self._is_across else client.together("shop")
        self.counter = place.counter(low if role == "decides" else high)
        if kind == "value":
            self.handle, self.key = place.value(name), ()
            self.setter = self.handle.set
        else:
            self.handle, self.key = getattr(place, kind)(name, pinned=True), ("k",)
            self.setter = self.handle.put

    def write(self, value, **options):
        return self.setter(*self.key, value, **options)

    def read(self):
        return self.handle.entry(*self.key)

    def check(self, revision):
        return step(self.handle.check, *self.key, revision=revision)

    def transact(self, *steps):
        return self._client.transact(*steps, across_groups=self._is_across)

    def count_if(self, revision):
        return self.transact(step(self.counter.add, 1), self.check(revision))

    async def until_absent(self):
        while True:
            if await self.read() is None:
                return
            await trio.sleep(0.01)
