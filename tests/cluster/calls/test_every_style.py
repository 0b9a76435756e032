"""Programs with every type, in each style: tasks of trio, tasks of asyncio, and threads, while the cluster
loses a node."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait

import anyio
import pytest

import quorate.blocking
from quorate import Put
from quorate.testing import Cluster
from tests.cluster import async_programs, thread_programs
from tests.cluster.async_programs import (
    BICYCLES,
    CALLERS,
    FIRST_PAGES,
    GO_HOME,
    LINKS,
    MIDDLES,
    ORDERS,
    PRICES,
    ROUNDS,
    SAVINGS,
    STYLES,
    TOTALS,
)
from tests.helpers.core_types import CORE_TYPES
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def test_programs_with_every_type_come_to_the_right_results_in_every_style_while_a_node_is_lost() -> None:
    with (
        ThreadPoolExecutor(len(STYLES) + 1) as pool,
        steady_cluster(3, machines=["tests.cluster.show"]) as running,
        running.blocking_client(session_timeout=GUARD_S) as client,
    ):
        prepare(client)
        done = [
            pool.submit(anyio.run, async_programs.run, running.url, "trio", backend="trio"),
            pool.submit(anyio.run, async_programs.run, running.url, "asyncio", backend="asyncio"),
            pool.submit(thread_programs.run, running.url),
            pool.submit(manage, running, client),
        ]
        for one in wait(done, return_when=FIRST_EXCEPTION).done:
            one.result()
        check(client)


def prepare(client: quorate.blocking.Client) -> None:
    """Writes what the programs begin with."""
    client.set("seen").add_all(FIRST_PAGES)
    client.queue("frontier").offer_many(FIRST_PAGES)
    client.map("stock").put("apples", 1000)
    client.map("bicycles").put_many(dict.fromkeys(range(BICYCLES), "in the shop"))
    client.work_queue("orders").submit_many(range(ORDERS))
    client.tree("shop").create("/prices/apple", PRICES[0], recursive=True)
    client.kv("bank").transact([], [Put("ann", SAVINGS), Put("bob", 0)])
    client.etcd("settings").put("bank/opens", "9")


def manage(running: Cluster, client: quorate.blocking.Client) -> None:
    """Kills a node, and a worker with an order, when all programs are in the middle of their work. Then does
    what they wait for."""
    with running.blocking_client(session_timeout=GUARD_S) as worker:
        worker.work_queue("orders").take()
        client.latch("middle", count=MIDDLES).wait()
        client.latch("loss", count=1).count_down()
        running.nodes[0].kill()
        running.end_session(worker)
    replies = client.group("styles").send_all("report")
    assert [(reply.id, reply.value) for reply in replies] == [(style, style) for style in sorted(STYLES)]
    for price in PRICES[1:]:
        client.tree("shop").set("/prices/apple", price)
    for entry in client.log("ledger").tail(0):
        if entry.index == ORDERS - 1:
            break
    client.work_queue("orders").submit_many([GO_HOME] * len(STYLES))


def check(client: quorate.blocking.Client) -> None:
    """Checks what the programs have left behind."""
    assert client.counter("done").get() == len(STYLES) * CALLERS * ROUNDS
    assert {client.value(total).get() for total in TOTALS} == {len(STYLES) * CALLERS * ROUNDS // 4}
    assert client.set("taken numbers").size() == len(STYLES) * ROUNDS

    links = [(link, page) for page, found in LINKS.items() for link in found]
    assert sorted(client.multimap("sources").items()) == sorted(links)
    assert dict(client.counter_map("popularity").items()) == Counter(link for link, _ in links)

    total = sum(range(ORDERS))
    assert sorted(entry.value for entry in client.log("ledger").read()) == list(range(ORDERS))
    assert client.map("stock").get("apples") == 1000 - total
    assert dict(client.map("bills").items()) == dict.fromkeys(STYLES, total)
    assert client.work_queue("orders").stats().completed == ORDERS + len(STYLES)

    planned = [f"{9 + at:02}:00 {style}" for at in range(ROUNDS) for style in sorted(STYLES)]
    assert list(client.sorted_set("sent")) == planned
    minutes = list(client.list("minutes"))
    assert minutes == sorted(minutes)
    assert sorted(words for _, *words in minutes) == sorted(
        [style, words] for style in STYLES for words in ("opens", "closes")
    )
    assert dict(client.map("followed").items()) == {style: list(PRICES) for style in STYLES}
    assert list(client.tree("shop").children("/tills")) == []
    assert client.machine("show").ask("sold") == client.set("sold seats").size() == len(STYLES) * ROUNDS
    assert sorted(client.value("rented").get()) == list(range(BICYCLES))
    assert sorted(map(int, client.tree("shop").children("/rented"))) == list(range(BICYCLES))
    assert client.map("bicycles").size() == client.sorted_map("reservations").size() == 0
    paid = len(STYLES) * ROUNDS
    assert list(client.kv("bank").items()) == [("ann", SAVINGS - paid), ("bob", paid)]
    assert client.etcd("settings").get("bank/opens") == b"9"
    # The cluster removes locks that are idle for 30 s. The totals above show that they have worked.
    assert {found.type for found in client.primitives()} >= CORE_TYPES - {"lock", "read_write_lock"}
