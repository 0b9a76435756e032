"""The programs of ``async_programs.py`` for threads, without an event loop."""

from __future__ import annotations

from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from typing import Any, Final

import quorate.blocking
from quorate import Check, Get, Put
from quorate.router.blocking import remote
from tests.cluster.async_programs import (
    BICYCLES,
    CALLERS,
    GO_HOME,
    LIMIT_S,
    LINKS,
    MIDDLES,
    ORDERS,
    PRICES,
    ROUNDS,
    STYLES,
    TOTALS,
)
from tests.cluster.show import Show
from tests.helpers.waiting import GUARD_S

STYLE: Final = "threads"


def reach_middle(client: quorate.blocking.Client) -> None:
    client.latch("middle", count=MIDDLES).count_down()
    client.latch("loss", count=1).wait()


def count(client: quorate.blocking.Client) -> None:
    guards: tuple[remote.Acquirer[Any], ...] = (
        client.lock("turn"),
        client.locks("right", "left"),
        client.semaphore("seat"),
        client.read_write_lock("page").write(),
    )
    for at in range(ROUNDS):
        if at == ROUNDS // 2:
            reach_middle(client)
        client.counter("done").increment()
        total = client.value(TOTALS[at % 4])
        with guards[at % 4]:
            total.set((total.get() or 0) + 1)


def meet(client: quorate.blocking.Client) -> None:
    ids, barrier = client.id_generator("numbers"), client.barrier("round", parties=len(STYLES))
    with client.group("styles").join(STYLE) as membership:
        reach_middle(client)
        for _ in range(ROUNDS):
            barrier.wait()
            assert client.set("taken numbers").add(ids.next())
        message = membership.receive()
        membership.acknowledge(message, STYLE)


def crawl(client: quorate.blocking.Client) -> None:
    frontier, seen = client.queue("frontier"), client.set("seen")
    sources, popularity = client.multimap("sources"), client.counter_map("popularity")
    is_first = True
    while (page := frontier.take()) is not None:
        if is_first:
            reach_middle(client)
        is_first = False
        popularity.add_many(LINKS[page])
        for link in LINKS[page]:
            sources.put(link, page)
            if seen.add(link):
                frontier.offer(link)
        if client.counter("crawled").increment() == len(LINKS):
            frontier.offer_many([None] * len(STYLES))


def pack(client: quorate.blocking.Client) -> None:
    stock, ledger = client.map("stock"), client.log("ledger")
    packed = 0
    for task in client.work_queue("orders").work():
        with task:
            if task.value == GO_HOME:
                break
            if packed == 1:
                reach_middle(client)
            stock.increment("apples", -task.value)
            ledger.append(task.value)
            packed += 1


def bill(client: quorate.blocking.Client) -> None:
    ledger, total = client.log("ledger"), 0
    for last in (0, ORDERS - 1):
        for entry in ledger.consume(STYLE):
            total += entry.value
            if entry.index == last:
                break
        ledger.save(STYLE, last + 1)
        if last == 0:
            reach_middle(client)
    client.map("bills").put(STYLE, total)


def remind(client: quorate.blocking.Client) -> None:
    plan, sent = client.sorted_map("plan"), client.sorted_set("sent")
    plan.put_many({f"{9 + at:02}:00 {STYLE}": "stand up" for at in range(ROUNDS)})
    reach_middle(client)
    while (due := plan.pop_first()) is not None:
        assert sent.add(due[0])


def preside(client: quorate.blocking.Client) -> None:
    for words in ("opens", "closes"):
        with client.election("chair").campaign(STYLE) as term:
            client.list("minutes").append([term.term, STYLE, words])
        if words == "opens":
            reach_middle(client)


def follow(client: quorate.blocking.Client) -> None:
    shop, prices = client.tree("shop"), []
    shop.create("/tills/till-", STYLE, recursive=True, session=True, sequential=True)
    with shop.watch("/prices/apple", initial=True) as events:
        reach_middle(client)
        for event in events:
            prices.append(event.value)
            if event.value == PRICES[-1]:
                break
    client.map("followed").put(STYLE, prices)


def pay(client: quorate.blocking.Client) -> None:
    bank, left = client.kv("bank"), ROUNDS
    with bank.grant() as lease:
        bank.put(f"clerks/{STYLE}", STYLE, lease=lease)
        reach_middle(client)
        while left:
            ann, bob = bank.transact([], [Get("ann"), Get("bob")]).results
            left -= bank.transact(
                [Check("ann", revision=ann.revision), Check("bob", revision=bob.revision)],
                [Put("ann", ann.value - 1), Put("bob", bob.value + 1)],
            ).held


def sell(client: quorate.blocking.Client) -> None:
    show = client.machine("show", kind=Show)
    for at in range(ROUNDS):
        if at == ROUNDS // 2:
            reach_middle(client)
        assert client.set("sold seats").add(show.call("sell", STYLE))


def rent(client: quorate.blocking.Client) -> None:
    bicycles, reservations = client.map("bicycles"), client.sorted_map("reservations")
    reservations.put_many({f"{STYLE} {number}": number for number in range(ROUNDS)})
    for number in range(BICYCLES):
        if number == BICYCLES // 2:
            reach_middle(client)
        if bicycles.pop(number) is not None:
            client.value("rented").compute(lambda rented, new=number: [*rented, new], [])
            client.tree("shop").put(f"/rented/{number}", STYLE, recursive=True)
    assert reservations.count(prefix=STYLE) == ROUNDS
    assert reservations.remove_range(prefix=STYLE) == ROUNDS


PROGRAMS: Final = (meet, crawl, pack, bill, remind, preside, follow, sell, pay, rent)


def run(url: str) -> None:
    """Runs all programs at the same time, each in a thread of its own."""
    with (
        ThreadPoolExecutor(CALLERS + len(PROGRAMS)) as pool,
        quorate.blocking.connect(url, session_timeout=GUARD_S) as client,
    ):
        futures = [pool.submit(count, client) for _ in range(CALLERS)]
        futures += [pool.submit(program, client) for program in PROGRAMS]
        for future in wait(futures, LIMIT_S, FIRST_EXCEPTION).done:
            future.result()
