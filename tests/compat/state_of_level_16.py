"""Fills the directory of a node with what level 16 added, and dies:

    python -P tests/compat/state_of_level_16.py DIRECTORY

The log has the effects of a state machine's calls: rows of a typed table, an event, a pending timer, a
cancelled one, a failed one, a hold that has ended, and one whose session has yet to expire. One call's
effects are in parts. The last calls are only in the log.

``records_of_level_16.py`` adds takeovers, transactions and tasks, once as rows and once only in the log.
"""

from __future__ import annotations

import os
import signal
import sys
from functools import partial
from pathlib import Path

import trio

from quorate import blocking
from tests.compat import records_of_level_16 as records
from tests.compat.paused_node import pause_new_nodes
from tests.compat.state_of_level_14 import serving
from tests.helpers.devprocess import quorate
from tests.helpers.waiting import EXPIRY_S, wait_until

PAGES, PAGE_BYTES = 4, 500_000
MODULE = """
import dataclasses, decimal, uuid
import quorate

PRICE = decimal.Decimal("2.50")

@dataclasses.dataclass
class Bill:
    id: uuid.UUID
    prices: list[decimal.Decimal]
    timer: bytes

class Till(quorate.StateMachine, version=1):
    bills = quorate.StateTable(type=Bill)
    waiters = quorate.StateTable()
    pages = quorate.StateTable()

    @quorate.command
    def open(self, guest, delay):
        self.bills[guest] = Bill(uuid.uuid4(), [PRICE], self.after(delay, self.tip, guest))
        self.emit("opened", guest)

    @quorate.command
    def order(self, guest):
        self.bills[guest].prices.append(PRICE)

    @quorate.command
    def cancel_tip(self, guest):
        self.cancel(self.bills[guest].timer)

    def tip(self, guest):
        self.bills[guest].prices.append(TIP)  # It fails until the class is edited.

    @quorate.command
    def serve(self, waiter):
        self.waiters[self.session] = [waiter, True]
        self.hold()

    def session_ended(self, session):
        self.waiters[session][1] = False

    @quorate.command
    def print_menu(self, pages, size):
        self.pages.update({page: bytes(size) for page in range(pages)})

    @quorate.query
    def show(self):
        sums = {guest: str(sum(bill.prices)) for guest, bill in self.bills.items()}
        return sums, dict(self.waiters.values()), [len(page) for page in self.pages.values()]
"""
EDITED = MODULE.replace('PRICE = decimal.Decimal("2.50")', 'PRICE, TIP = decimal.Decimal("100.00"), 1')
"""No replica runs a logged call again, so the store opens with this."""
PENDING_S = 8
"""The delay of the pending timer. The node dies first."""


def fill_machine_rows(url: str) -> blocking.Client:
    """Returns the client whose session has the hold. It must outlive the node."""
    staying = blocking.connect(url, session_timeout=EXPIRY_S)
    till = staying.machine("till", kind="Till")
    till.call("serve", "stays")
    with blocking.connect(url) as leaving:
        leaving.machine("till").call("serve", "leaves")
    till.call("open", "failed", 0)
    wait_until(lambda: list(till.failed()) and till.ask("show")[1] == {"leaves": False, "stays": True})
    return staying


def fill_machine_log(staying: blocking.Client) -> None:
    till = staying.machine("till", kind="Till")
    till.call("print_menu", PAGES, PAGE_BYTES)
    till.call("open", "cancelled", PENDING_S / 2)
    till.call("cancel_tip", "cancelled")
    till.call("open", "pending", PENDING_S)
    till.call("order", "pending")
    assert len(list(till.failed())) == 1


async def fill_and_die(data: Path) -> None:
    # The node dies before the nursery's clients, which would otherwise withdraw their waiting calls.
    async with trio.open_nursery() as nursery:
        with pause_new_nodes(), serving(data, module=MODULE) as url:
            staying = fill_machine_rows(url)
            await records.fill(url, records.STORED, nursery)
            # Hashing writes the state to the store.
            hashed = await trio.to_thread.run_sync(partial(quorate, "status", "--hashes", url=url))
            assert hashed.returncode == 0, hashed.stderr
            await records.fill(url, records.LOGGED, nursery)
            fill_machine_log(staying)
        os.kill(os.getpid(), signal.SIGKILL)


def check(url: str) -> None:
    """Checks the state machine, on a node that runs ``EDITED``."""
    with blocking.connect(url) as client:
        till = client.machine("till", kind="Till")
        wait_until(lambda: till.ask("show")[0]["pending"] != "5.00")
        sums = {"failed": "2.50", "cancelled": "2.50", "pending": "6.00"}
        assert till.ask("show")[::2] == [sums, [PAGE_BYTES] * PAGES]
        (failed,) = till.failed()
        assert (failed.method, *failed.arguments) == ("tip", "failed")
        assert till.retry(failed.id)
        till.call("order", "failed")
        assert till.ask("show")[0]["failed"] == "103.50"
        wait_until(lambda: till.ask("show")[1] == {"leaves": False, "stays": False})


if __name__ == "__main__":
    trio.run(fill_and_die, Path(sys.argv[1]))
