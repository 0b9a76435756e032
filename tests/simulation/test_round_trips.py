"""Each public call takes few round trips between zones, beside the leaders and beside a follower.

No call asks its partitions or groups one after the other, unless a conflict forces it. Partitioned primitives
have 16 partitions in four groups here, so such a call would exceed its bound. A request to the leader takes
one round trip beside the leader, for its quorum, and two beside a follower.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import batched
from typing import Any

import pytest
import trio

import quorate
from quorate.bench.verify.workloads.machine import Tally
from quorate.primitives.handles.handle import run_concurrently
from quorate.router.client.openers import Openers
from tests.compat.public_api import COMPILED, describe
from tests.helpers.public_calls import arguments_for, prepared
from tests.simulation.zones import PLACES, Zones

pytestmark = pytest.mark.slow

BOUNDS: dict[tuple[int, int], str] = {
    (0, 0): "position reach Client.status",
    (0, 1): "admin shard_map",
    (1, 2): """
        __aenter__ __aiter__ abort acknowledge acquire add add_all add_many add_once anoint append
        append_many ask available broken busiest_lanes call ceiling check children clear compact
        compare_and_set complete complete_many consumers contains contains_key count count_down counts
        create dead_letters decrement delete demote discard discard_all distance downgrade drop elements
        enter entry evict exists extend fail failed first floor forget get get_and_add get_and_put
        get_and_set grant higher history holder holders increment index info insert items join
        keep_history key_count keys lane_limits last leader leadership lease lease_keys leases
        least_common leave limits lower member members messages most_common next nodes offer offer_many
        pages parties pause peek poll pop prefix promote put put_if_absent put_many range receive release
        remove remove_all remove_range remove_zeros renew replace replace_values reset resign result
        resume retain retain_all retry revoke save saved set set_lane_limits set_limits set_ttl size slice
        stand stats submit submit_many tail take take_many tasks total transact trim try_acquire try_join
        try_take ttl unset update upgrade values version wait wait_for wait_for_change waiting work""",
    (1, 3): "primitives Election.watch Etcd.watch Machine.watch",
    (1, 4): "namespaces",
    (2, 4): """
        compute get_many campaign register send send_any serve Log.read Kv.replace List.remove Map.items
        Map.keys Map.values Set.elements Set.__aiter__ CounterMap.items Multimap.items Multimap.keys
        pop_first pop_last SortedMap.append SortedSet.append SortedMap.remove_range SortedSet.remove_range
        KeyLock.__aenter__ Lock.__aenter__ ReadLock.__aenter__ Semaphore.__aenter__ WriteLock.__aenter__""",
    (2, 5): "cached watch observe delete_namespace",
    # Several locks are acquired in the order of their names, three of them here.
    (3, 6): "configure send_all Locks.acquire Locks.try_acquire Membership.serve Registration.serve",
    (4, 8): "consume Locks.__aenter__",
    # A timer starts the deletion of partitions, at the next tick.
    (7, 8): """
        CounterMap.delete Map.delete Multimap.delete RateLimit.delete Set.delete SortedMap.delete
        SortedSet.delete""",
}
"""By the most round trips beside the leaders and beside a follower: the calls. ``Class.method`` takes
precedence over ``Class``, and that over ``method``."""
NOT_COUNTED = {
    "it opens a handle or a node": """
        barrier counter counter_map election etcd group id_generator kv latch list lock locks log machine map
        multimap open queue rate_limit read_write_lock semaphore Client.set Together.set sorted_map sorted_set
        together tree value work_queue Kv.lease ReadWriteLock.read ReadWriteLock.write Replica embedded""",
    "it does not wait for the cluster": """
        abandon leave_to_session remaining CachedMap Position Session StateMachine Unreadable command query
        step run_in_thread""",
    "only handles call it": """
        Client.clock_seconds Client.delete Client.forget Client.lease Client.partitions Client.position
        Client.send_shares Client.send_transaction Client.spread Client.watch""",
    "the call that returns its object counts it": "Watch Work",
    "it has a test of its own": "connect atomically Client.transact Together.transact Transaction",
    "it waits for the clock": "every",
}
CALLS = [
    name.removeprefix("quorate.")
    for name, text in describe("quorate").items()
    if name.endswith((".__aenter__", ".__aiter__"))
    or (("def(" in text or text == COMPILED) and "._" not in name)
]
KEYS = [f"key {number}" for number in range(200)]
FILL: dict[str, Callable[[Any], Awaitable[Any]]] = {
    **dict.fromkeys(("Map", "SortedMap"), lambda it: it.put_many(dict.fromkeys(KEYS, 1))),
    **dict.fromkeys(("Set", "SortedSet"), lambda it: it.add_all(KEYS)),
    "Multimap": lambda it: it.put_many((key, 1) for key in KEYS),
    "CounterMap": lambda it: it.add_many(dict.fromkeys(KEYS, 1)),
    "RateLimit": lambda it: run_concurrently([partial(it.try_acquire, key) for key in KEYS]),
    "Machine": lambda it: it.call("add", 1),
    "Latch": lambda it: it.count_down(),
}
ARGUMENTS: dict[str, tuple[Any, ...]] = {
    **dict.fromkeys(("get_many", "wait_for", "add_all", "discard_all"), (KEYS,)),
    **dict.fromkeys(("put_many", "add_many"), (dict.fromkeys(KEYS, 2),)),
    "Multimap.put_many": ([(key, 2) for key in KEYS],),
    "retain_all": (KEYS[::2],),
    "wait_for_change": (dict.fromkeys(KEYS, 0),),
    "prefix": ("key",),
    "remove_range": ("a", "z"),
    "tail": (0,),
    "register": ("b",),
    "Client.admin": ("groups",),
    "Client.exists": ("p",),
}
"""These replace the usual arguments, mostly to reach all partitions."""
ENDLESS = ("observe", "tail", "consume", "messages", "work")
"""Iterations that are counted until their first item."""
WAIT_FOR_HOLDERS = (
    *(f"Group.{method}" for method in ("delete", "send", "send_all", "send_any")),
    *(f"Election.{method}" for method in ("campaign", "stand")),
)
"""These would wait for the member or leader that their primitive usually has."""
Call = Callable[[], Awaitable[Any]]


def look_up[T](table: dict[str, T], call: str) -> T | None:
    kind, _, method = call.rpartition(".")
    return next((table[name] for name in (call, kind, method) if name in table), None)


ROWS = {
    name: row for table in (BOUNDS, NOT_COUNTED) for row, names in table.items() for name in names.split()
}


async def make_owner(zones: Zones, client: quorate.Client, call: str) -> Any:
    """An object with this method, whose primitive has contents, and is ready for the call."""
    kind, method = call.split(".")
    shop = Openers(call, client)
    if kind == "Client":
        await run_concurrently([shop.counter(f"{number}").increment for number in range(40)])
        return client
    if kind in ("SortedMap", "SortedSet"):  # They are pinned by default.
        await client.spread(shop.open(getattr(quorate, kind).NAME, "p", partitions=16)._ref, (), create=True)
    if kind == "Registration":
        owner = await zones.tasks.start(stay_in, shop.group("p").register("a"))
    elif kind == "Machine":
        owner = shop.machine("p", kind=Tally)
    elif kind == "Barrier":
        owner = shop.barrier("p", parties=1)
    elif kind == "Locks":
        owner = client.locks("a", "b", "c", namespace=call)
        await (await owner.acquire()).release()
    elif call in WAIT_FOR_HOLDERS:
        owner = shop.open(kind.lower(), "p")
    else:
        owner = await prepared(shop, kind)
    if hasattr(owner, "_ref"):
        await client.spread(owner._ref, (), create=True)
    if kind in FILL:
        await FILL[kind](owner)
    if method in ("send", "send_all", "send_any"):
        zones.tasks.start_soon(acknowledge_all, await owner.join("a"))
    elif method in ("receive", "messages", "acknowledge", "serve") and kind != "WorkQueue":
        zones.tasks.start_soon(shop.group("p").send, "a", 1)
    return owner


async def stay_in(block: Any, task_status: trio.TaskStatus[Any]) -> None:
    async with block as entered:
        task_status.started(entered)
        await trio.sleep_forever()


async def acknowledge_all(member: quorate.Membership) -> None:
    async for message in member.messages():
        await member.acknowledge(message)


async def make_call(zones: Zones, client: quorate.Client, call: str) -> Call:
    kind, method = call.split(".")
    owner = await make_owner(zones, client, call)
    if method.startswith("__"):
        return partial(use, owner, method)
    arguments, options = await arguments_for(owner, kind, method)
    arguments = look_up(ARGUMENTS, call) or arguments
    parameters = inspect.signature(getattr(owner, method)).parameters
    if "initial" in parameters:
        options = {"initial": True, "progress": True}
    elif call == "Client.primitives":
        options = {"namespace": call}
    elif call == "Client.delete_namespace":
        arguments = (call,)
    elif method == "acknowledge":
        arguments = (await owner.receive(),)
    elif call == "WorkQueue.complete_many":
        await owner.submit_many(range(10))
        arguments = (await owner.take_many(10),)
    elif call == "WorkQueue.result":
        arguments = (await owner.submit(1, priority=1, keep_result=60),)
        await owner.complete_many(await owner.take_many(2))
    elif method == "serve":
        return partial(serve_one, owner)

    async def run() -> None:
        result = getattr(owner, method)(*arguments, **options)
        await (result if inspect.isawaitable(result) else use(result, method))

    return run


async def serve_one(worker: Any) -> None:
    served = trio.Event()

    async def handle(item: object) -> None:
        served.set()

    await worker.serve(handle, until=served.wait)


async def use(thing: Any, method: str) -> None:
    """Runs through an iteration, or enters and leaves a block."""
    if hasattr(thing, "__aenter__") and method not in ENDLESS:
        async with thing as entered:
            while getattr(entered, "is_listing", False):
                await anext(entered)
    else:
        async for _ in thing:
            if method in ENDLESS:
                break
        if hasattr(thing, "aclose"):
            await thing.aclose()


def count_calls(place: str, calls: Iterable[str]) -> dict[str, float]:
    """Prepares calls together, which is quicker. Makes them one by one, so that none delays another."""
    counts: dict[str, float] = {}

    async def tell(zones: Zones) -> None:
        async with zones.connect() as client:
            for batch in batched(calls, 48, strict=False):
                made = await run_concurrently([partial(make_call, zones, client, call) for call in batch])
                for call, run in zip(batch, made, strict=True):
                    if call.endswith(".delete") and call in ROWS:
                        await trio.sleep(2)  # The timers that clean up after earlier calls would come first.
                    counts[call] = await zones.count(run())
            zones.tasks.cancel_scope.cancel()  # Other tasks still use the client.

    Zones(tell, place, machines=(Tally.__module__,)).run()
    return counts


def test_each_public_call_has_a_bound_or_a_reason_to_have_none() -> None:
    assert [call for call in CALLS if look_up(ROWS, call) is None] == []
    names = {name for call in CALLS for name in (call, *call.split("."))}
    assert ROWS.keys() - names == set()


@pytest.mark.parametrize("place", PLACES)
def test_no_call_takes_more_round_trips_than_its_bound(place: str) -> None:
    rows = {call: look_up(ROWS, call) for call in CALLS}
    bounds = {call: row[PLACES.index(place)] for call, row in rows.items() if isinstance(row, tuple)}
    counts = count_calls(place, bounds)
    assert {call: (count, bounds[call]) for call, count in counts.items() if count > bounds[call]} == {}


@pytest.mark.parametrize(("place", "bounds"), [("leader", [2, 7, 7]), ("follower", [8, 4, 9])])
def test_a_new_client_registers_while_its_first_write_looks_up_the_name(
    place: str, bounds: list[int]
) -> None:
    """``bounds`` are by the node that the client dials. A distant one takes three round trips to connect."""

    async def tell(zones: Zones) -> None:
        async with zones.connect() as client:
            await client.map("map").put_many(dict.fromkeys(KEYS))
            await client.counter("counter").increment()
        for node, bound in enumerate(bounds, start=1):
            for write in lambda it: it.map("map").put(KEYS[0], 1), lambda it: it.counter("counter").add(1):
                async with zones.connect(node) as client:
                    assert await zones.count(write(client)) <= bound
                    assert sum(group.own.is_ready for group in client.driver.core.groups.values()) == 1

    Zones(tell, place).run()


async def read_and_write(transaction: quorate.Transaction, entries: quorate.Map) -> None:
    for key, value in (await transaction.get_many(entries, KEYS[:10])).items():
        transaction.put(entries, key, value + 1)


TRANSACTIONS: dict[str, tuple[tuple[int, int], Callable[[Any, Any], Awaitable[Any]]]] = {
    "atomically on ten keys": ((5, 9), lambda client, it: client.atomically(read_and_write, it)),
    "the same, only reading": (
        (3, 6),
        lambda client, it: client.atomically(lambda tx: tx.get_many(it, KEYS[:10])),
    ),
    "reading one key": ((3, 6), lambda client, it: client.atomically(lambda tx: tx.get(it, KEYS[0]))),
    "reading a range, which reserves": (
        (4, 8),
        lambda client, it: client.atomically(lambda tx: tx.range(it, KEYS[10], KEYS[11])),
    ),
    "transact on ten keys": (
        (4, 7),
        lambda client, it: client.transact(*((it.put, key, 1) for key in KEYS[:10]), across_groups=True),
    ),
    "transact on one key": ((1, 2), lambda client, it: client.transact((it.put, KEYS[0], 1))),
}
"""Each has its bounds, and its call for a client and a partitioned sorted map."""


@pytest.mark.parametrize("place", PLACES)
def test_no_transaction_takes_more_round_trips_than_its_bound(place: str) -> None:
    excess: dict[str, float] = {}

    async def tell(zones: Zones) -> None:
        async with zones.connect() as client:
            for name, (bounds, call) in TRANSACTIONS.items():
                entries = client.sorted_map(name, partitions=16)
                await entries.put_many(dict.fromkeys(KEYS, 1))
                if (count := await zones.count(call(client, entries))) > bounds[PLACES.index(place)]:
                    excess[name] = count

    Zones(tell, place).run()
    assert excess == {}
