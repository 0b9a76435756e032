"""Fills the directory of a node with what level 15 added, and dies:

    python -P tests/compat/state_of_level_15.py DIRECTORY

The log has passed and failed checks of revisions, for each type and each role of its slot. Three transactions
across groups have prepared a check and a write with a ttl. One is finished, one has a decision row and a
reservation, and one has only a reservation. A state machine has two sealed versions, rows that were changed
in place, and failed timers, of which one was retried and one dropped.
"""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from itertools import product
from pathlib import Path

import trio

from quorate import Client, ConditionFailed, Counter, Map, blocking, connect, step
from tests.compat.state_of_level_14 import serving
from tests.helpers.checked_entries import KINDS, ROLES, CheckedEntry
from tests.helpers.slot_order import names_in_slot_order
from tests.helpers.unfinished_attempts import begin_steps
from tests.helpers.waiting import wait_until

TTL_S = 86_400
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
"""The archive has its seals, so it cannot change."""


def fill_machine(url: str) -> None:
    with blocking.connect(url) as client:
        for guest in ("retried", "dropped", "kept", "cancelled"):
            client.machine("till", kind="Till").call("open", guest)
        till = client.machine("till", kind="Till:2")
        wait_until(lambda: len(list(till.failed())) == 4)
        retried, dropped, *_ = till.failed()
        assert (till.upgrade(), till.retry(retried.id), till.drop(dropped.id)) == (2, True, True)


def check_machine(url: str) -> None:
    """Checks what :func:`fill_machine` has left."""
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


async def fill(url: str) -> None:
    for kind, role in product(KINDS, ROLES):
        async with connect(url, namespace=f"{kind}-{role}") as client:
            entry = CheckedEntry(client, await client.shard_map(), kind, role)
            await entry.count_if(0)
            await entry.count_if(await entry.write(1))
            with suppress(ConditionFailed):
                await entry.count_if(0)
    async with connect(url) as client:
        entries, counter = await _pair(client)
        await counter.set(0)
        for key in ("finished", "decided", "undecided"):
            guard = step(entries.check, key, revision=await entries.put(key, "old"))
            steps = [guard, step(entries.put, key, "new", ttl=TTL_S), step(counter.add, 1)]
            await begin_steps(client, steps, commits=key != "undecided")
            await trio.sleep(0.05)  # Lets the log's time pass that of PREPARE.
            await entries.put(f"while {key} was prepared", 0, ttl=TTL_S)
            if key == "finished":
                await entries.get(key)  # It waits until the node has finished the transaction.


async def check(url: str) -> None:
    """Checks what :func:`fill` has left."""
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


if __name__ == "__main__":
    with serving(Path(sys.argv[1]), module=MODULE) as served:
        fill_machine(served)
        trio.run(fill, served)
    os.kill(os.getpid(), signal.SIGKILL)
