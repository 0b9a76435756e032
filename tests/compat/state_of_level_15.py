"""Checks ``store_level_15``, a node's directory.

The log has passed and failed checks of revisions, for each type and each role of its slot. Three transactions
across groups have prepared a check and a write with a ttl. One is finished, one has a decision row and a
reservation, and one has only a reservation. A state machine has two sealed versions, rows that were changed
in place, and four failed timers, of which one was retried and one dropped.
"""

from __future__ import annotations

from itertools import product

from quorate import Client, Counter, Map, blocking, connect
from tests.helpers.checked_entries import KINDS, ROLES, CheckedEntry
from tests.helpers.slot_order import names_in_slot_order

MODULE = """
import quorate

CENTS = 100

class Till(quorate.StateMachine, version=1):
    bills = quorate.StateTable()

    @quorate.command
    def open(self, guest):
        self.bills[guest] = {"sum": 5, "timer": self.after(0, self.tip, guest)}

    @quorate.command
    def cancel_tip(self, guest):
        self.cancel(self.bills[guest]["timer"])

    def tip(self, guest):
        self.bills[guest]["tips"].append(1)  # It fails until version 2.

class Cents(Till, version=2):
    def from_1(self):
        for bill in self.bills.values():
            bill.update(sum=CENTS * bill["sum"], tips=[])

    @quorate.query
    def show(self):
        return {guest: bill["sum"] + sum(bill["tips"]) for guest, bill in self.bills.items()}
"""


def check_machine(url: str) -> None:
    with blocking.connect(url) as client:
        till = client.machine("till", kind="Till:2")
        assert till.ask("show") == {"retried": 501, "dropped": 500, "kept": 500, "cancelled": 500}
        assert [(one.method, *one.arguments) for one in till.failed()] == [
            ("tip", "kept"),
            ("tip", "cancelled"),
        ]
        till.call("cancel_tip", "cancelled")
        (kept,) = till.failed()
        assert till.retry(kept.id)
        assert till.ask("show")["kept"] == 501


async def _pair(client: Client) -> tuple[Map, Counter]:
    """A map whose slot prepares, and a counter whose slot decides."""
    low, high, _ = names_in_slot_order(await client.shard_map())
    return client.map(low, pinned=True), client.counter(high)


async def check(url: str) -> None:
    async with connect(url) as client:
        entries, counter = await _pair(client)
        for key in ("finished", "decided"):
            written, earlier = await entries.entry(key), await entries.entry(f"while {key} was prepared")
            assert written.value == "new"
            assert written.expires >= earlier.expires, "a ttl counts from when its step takes effect"
        assert (await entries.get("undecided"), await counter.get()) == ("old", 2)
    for kind, role in product(KINDS, ROLES):
        async with connect(url, namespace=f"{kind}-{role}") as client:
            entry = CheckedEntry(client, await client.shard_map(), kind, role)
            assert await entry.count_if((await entry.read()).revision) == (3, True)
