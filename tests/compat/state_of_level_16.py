"""Checks the state machine of ``store_level_16``, a node's directory.

The log has the effects of its calls: rows of a typed table, an event, a pending timer, a cancelled one, a
failed one, a hold that has ended, and one whose session has yet to expire. One call's effects are in parts.
The last calls are only in the log.

``records_of_level_16.py`` checks the store's takeovers, transactions and tasks.
"""

from __future__ import annotations

from quorate import blocking
from tests.helpers.waiting import wait_until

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
