"""A shop takes orders, ships each exactly once, and keeps its books, whatever is killed meanwhile.

    make dev                                                 # in another terminal
    .venv/bin/python examples/outbox.py stock 100
    .venv/bin/python examples/outbox.py ship &               # and more of them, on any host
    .venv/bin/python examples/outbox.py order a1 a2 a3 a1    # the second a1 changes nothing
    .venv/bin/python examples/outbox.py books

An order takes one piece from the stock, submits the task to ship it, and is written into the books, in one
transaction. Shipping completes the task and is written into the books, in another. So no piece is lost or
sold twice, and the books agree with the stock at every moment.

No transaction reaches outside the cluster. A worker that calls a carrier and dies before its transaction
leaves the task to the next one. Give the carrier the order's id, so that it detects the second call.
"""

from __future__ import annotations

import argparse
import asyncio
import os

import quorate
from quorate import step


class Shop:
    """The primitives of one shop. They lie together, and each other shop may be in another Raft group."""

    def __init__(self, client: quorate.Client, name: str) -> None:
        together = client.together(name)
        self.transact = together.transact
        self.stock = together.counter("stock")
        self.orders = together.set("orders")
        self.shipping = together.work_queue("shipping")
        self.totals = together.counter_map("totals")
        self.books = together.log("books")

    async def restock(self, pieces: int) -> None:
        await self.transact(
            step(self.stock.add, pieces),
            step(self.totals.add, "received", pieces),
            step(self.books.append, ["received", pieces]),
        )

    async def order(self, id: str) -> str:
        """Sells one piece, unless the order is known. So a caller without an answer simply orders again."""
        while True:
            try:
                had = await self.stock.get()
                if had <= 0:
                    return "is known" if await self.orders.contains(id) else "is refused: sold out"
                await self.transact(
                    step(self.orders.add, id),
                    step(self.stock.compare_and_set, had, had - 1),
                    step(self.shipping.submit, id),
                    step(self.books.append, ["sold", id]),
                )
                return "is taken"
            except quorate.ConditionFailed as error:
                if error.index == 0:
                    return "is known"
                # Another order has changed the stock since it was read.
            except quorate.SessionLost:
                print("was cut off, and orders again:", id, flush=True)

    async def ship(self) -> None:
        """Ships orders until the program ends."""
        while True:
            try:
                task = await self.shipping.take()
                await self.transact(
                    step(task.complete),
                    step(self.totals.increment, "shipped"),
                    step(self.books.append, ["shipped", task.value]),
                )
                print("shipped", task.value, flush=True)
            except quorate.NotApplied as error:
                if error.index != 0:
                    raise
                print("lost a task to another worker", flush=True)
            except quorate.SessionLost:
                print("was cut off; what was not shipped is in the queue again", flush=True)

    async def balance(self) -> str:
        """Reads four numbers at one moment. The first is the sum of the others."""
        received, stock, waiting, shipped = await self.transact(
            step(self.totals.get, "received"),
            step(self.stock.get),
            step(self.shipping.size),
            step(self.totals.get, "shipped"),
        )
        return f"{received} received = {stock} in stock + {waiting} to ship + {shipped} shipped"


async def main(options: argparse.Namespace) -> None:
    async with quorate.connect(options.url) as client:
        shop = Shop(client, options.shop)
        if options.command == "stock":
            await shop.restock(options.pieces)
        elif options.command == "order":
            for id in options.ids:
                print(id, await shop.order(id), flush=True)
        elif options.command == "ship":
            await shop.ship()
        print(await shop.balance(), flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    parser.add_argument("--shop", default="shop 17")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("stock").add_argument("pieces", type=int)
    commands.add_parser("order").add_argument("ids", nargs="+", metavar="ID")
    commands.add_parser("ship")
    commands.add_parser("books")
    try:
        asyncio.run(main(parser.parse_args()))
    except KeyboardInterrupt:
        raise SystemExit(130) from None
