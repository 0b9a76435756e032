"""Programs of the kinds that people write, for the tasks of trio and asyncio. ``thread_programs.py`` has the
same for threads.

Each program runs in all three styles at the same time, which share its primitives. In the middle of its work
it waits until the test kills a node.
"""

from __future__ import annotations

from typing import Any, Final

import anyio

import quorate
from quorate import Check, Get, Put
from quorate.primitives.handles.holding import Acquirer
from tests.cluster.show import Show
from tests.helpers.waiting import GUARD_S

STYLES: Final = ("trio", "asyncio", "threads")
CALLERS: Final = 10
"""Tasks or threads of a style that run :func:`count`."""
ROUNDS: Final = 8
TOTALS: Final = ("lock", "locks", "permit", "writer")
"""Values, each by what protects it."""
LINKS: Final = {page: [(2 * page + 1) % 30, (2 * page + 2) % 30] for page in range(30)}
"""The pages to which each page links."""
FIRST_PAGES: Final = (0, 1, 2)
ORDERS: Final = 15
GO_HOME: Final = -1
PRICES: Final = range(10)
SAVINGS: Final = 100
BICYCLES: Final = 20
LIMIT_S: Final = 300.0
"""For all programs of a style, if one of them has failed and others wait for it."""


async def reach_middle(client: quorate.Client) -> None:
    """Waits until every program is in the middle of its work, and a node is being killed."""
    await client.latch("middle", count=MIDDLES).count_down()
    await client.latch("loss", count=1).wait()


async def count(client: quorate.Client) -> None:
    """Counts, and adds to values that only locks and the like protect."""
    guards: tuple[Acquirer[Any], ...] = (
        client.lock("turn"),
        client.locks("left", "right"),
        client.semaphore("seat"),
        client.read_write_lock("page").write(),
    )
    for at in range(ROUNDS):
        if at == ROUNDS // 2:
            await reach_middle(client)
        await client.counter("done").increment()
        total = client.value(TOTALS[at % 4])
        async with guards[at % 4]:
            await total.set((await total.get() or 0) + 1)


async def meet(client: quorate.Client, style: str) -> None:
    """Joins a group, takes numbers in rounds that all styles begin together, and answers a message."""
    ids, barrier = client.id_generator("numbers"), client.barrier("round", parties=len(STYLES))
    async with await client.group("styles").join(style) as membership:
        await reach_middle(client)
        for _ in range(ROUNDS):
            await barrier.wait()
            assert await client.set("taken numbers").add(await ids.next())
        message = await membership.receive()
        await membership.acknowledge(message, style)


async def crawl(client: quorate.Client, style: str) -> None:
    """Visits each page of a site once. Notes which pages link to it, and how many."""
    frontier, seen = client.queue("frontier"), client.set("seen")
    sources, popularity = client.multimap("sources"), client.counter_map("popularity")
    is_first = True
    while (page := await frontier.take()) is not None:
        if is_first:
            await reach_middle(client)
        is_first = False
        await popularity.add_many(LINKS[page])
        for link in LINKS[page]:
            await sources.put(link, page)
            if await seen.add(link):
                await frontier.offer(link)
        if await client.counter("crawled").increment() == len(LINKS):
            await frontier.offer_many([None] * len(STYLES))


async def pack(client: quorate.Client, style: str) -> None:
    """Packs orders until it is told to go home."""
    stock, ledger = client.map("stock"), client.log("ledger")
    packed = 0
    async for task in client.work_queue("orders").work():
        async with task:
            if task.value == GO_HOME:
                break
            if packed == 1:
                await reach_middle(client)
            await stock.increment("apples", -task.value)
            await ledger.append(task.value)
            packed += 1


async def bill(client: quorate.Client, style: str) -> None:
    """Adds up the ledger. Stops after its first entry, and goes on from there later."""
    ledger, total = client.log("ledger"), 0
    for last in (0, ORDERS - 1):
        async for entry in ledger.consume(style):
            total += entry.value
            if entry.index == last:
                break
        await ledger.save(style, last + 1)
        if last == 0:
            await reach_middle(client)
    await client.map("bills").put(style, total)


async def remind(client: quorate.Client, style: str) -> None:
    """Plans reminders, and sends those that are due first, whoever planned them."""
    plan, sent = client.sorted_map("plan"), client.sorted_set("sent")
    await plan.put_many({f"{9 + at:02}:00 {style}": "stand up" for at in range(ROUNDS)})
    await reach_middle(client)
    while (due := await plan.pop_first()) is not None:
        assert await sent.add(due[0])


async def preside(client: quorate.Client, style: str) -> None:
    """Is elected twice, and writes to the minutes each time."""
    for words in ("opens", "closes"):
        async with client.election("chair").campaign(style) as term:
            await client.list("minutes").append([term.term, style, words])
        if words == "opens":
            await reach_middle(client)


async def follow(client: quorate.Client, style: str) -> None:
    """Registers a till, and follows the price in a tree of settings."""
    shop, prices = client.tree("shop"), []
    await shop.create("/tills/till-", style, recursive=True, session=True, sequential=True)
    async with shop.watch("/prices/apple", initial=True) as events:
        await reach_middle(client)
        async for event in events:
            prices.append(event.value)
            if event.value == PRICES[-1]:
                break
    await client.map("followed").put(style, prices)


async def pay(client: quorate.Client, style: str) -> None:
    """Moves money from one account to another while the other styles do the same."""
    bank, left = client.kv("bank"), ROUNDS
    async with await bank.grant() as lease:
        await bank.put(f"clerks/{style}", style, lease=lease)
        await reach_middle(client)
        while left:
            ann, bob = (await bank.transact([], [Get("ann"), Get("bob")])).results
            left -= (
                await bank.transact(
                    [Check("ann", revision=ann.revision), Check("bob", revision=bob.revision)],
                    [Put("ann", ann.value - 1), Put("bob", bob.value + 1)],
                )
            ).held


async def sell(client: quorate.Client, style: str) -> None:
    """Sells seats of a show, which a state machine of the test's own keeps."""
    show = client.machine("show", kind=Show)
    for at in range(ROUNDS):
        if at == ROUNDS // 2:
            await reach_middle(client)
        assert await client.set("sold seats").add(await show.call("sell", style))


async def rent(client: quorate.Client, style: str) -> None:
    """Rents each bicycle once, whichever style comes first, and then cancels the reservations of its own."""
    bicycles, reservations = client.map("bicycles"), client.sorted_map("reservations")
    await reservations.put_many({f"{style} {number}": number for number in range(ROUNDS)})
    for number in range(BICYCLES):
        if number == BICYCLES // 2:
            await reach_middle(client)
        if await bicycles.pop(number) is not None:
            await client.value("rented").compute(lambda rented, new=number: [*rented, new], [])
            await client.tree("shop").put(f"/rented/{number}", style, recursive=True)
    assert await reservations.count(prefix=style) == ROUNDS
    assert await reservations.remove_range(prefix=style) == ROUNDS


PROGRAMS: Final = (meet, crawl, pack, bill, remind, preside, follow, sell, pay, rent)
MIDDLES: Final = len(STYLES) * (CALLERS + len(PROGRAMS))
"""Programs that reach the middle of their work."""


async def run(url: str, style: str) -> None:
    """Runs all programs at the same time."""
    with anyio.fail_after(LIMIT_S):
        async with (
            quorate.connect(url, session_timeout=GUARD_S) as client,
            anyio.create_task_group() as tasks,
        ):
            for _ in range(CALLERS):
                tasks.start_soon(count, client)
            for program in PROGRAMS:
                tasks.start_soon(program, client, style)
