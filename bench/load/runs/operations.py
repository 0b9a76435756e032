"""The operations that callers repeat on Quorate, with the public client."""

from __future__ import annotations

import random
from typing import Final

from quorate.bench.load.runs.choices import MixedOperation, key_chooser, pair_chooser, value_chooser
from quorate.bench.load.runs.loops import Operation
from quorate.bench.load.runs.recording import key_name, key_names, keys_per_batch, value_of
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import (
    ATOMIC_KEYS,
    ATOMIC_WORKLOADS,
    BALANCE_WORKLOADS,
    DRAINS,
    SESSION_WORKLOADS,
)
from quorate.bench.load.targets.names import Prefixed, caller_name
from quorate.bench.load.targets.preparation import ENTRY_WORKLOADS, Preparation
from quorate.primitives.handles.handle import LINEARIZABLE, SEQUENTIAL, ReadLevel, run_concurrently
from quorate.primitives.handles.steps import NotApplied
from quorate.primitives.transactions.atomically import Transaction
from quorate.primitives.types.group.handle import Membership
from quorate.primitives.types.kv.handle import Check, Put
from quorate.primitives.types.kv.machine import STEPS_MAX
from quorate.primitives.types.map.handle import Map
from quorate.primitives.wire.limits import PARTITIONS_DEFAULT, PARTITIONS_MAX
from quorate.router.client.client import connect
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together

ENTRIES: Final = "bench-entries"
ACCOUNTS: Final = "bench-accounts"
BACKLOG: Final = "bench-backlog"
WRITES_OF_TEN: Final = 1
"""How many out of every ten acquisitions of the read-write lock take the write lock."""
PERMITS: Final = 8
"""Permits of the semaphore that all callers share."""
HISTORY_SECONDS: Final = 10
"""How long the key space keeps its history."""
SHOPS: Final = PARTITIONS_DEFAULT
"""The number of placement keys over which the ``transaction`` workload spreads its primitives. It equals the
number of partitions of the map in the ``write`` workload."""
_BATCH_BYTES: Final = 1 << 18
_BARE_KEYS_PER_CALL: Final = 2000
"""How many keys one call writes while preparing a load, if the keys have tiny values or none."""


async def prepare(
    client: Openers, shape: Shape, prefix: str = "", preparation: Preparation | None = None
) -> None:
    """Creates what the workload needs, under names that begin with ``prefix``."""
    client, preparation = Prefixed(client, prefix), preparation or Preparation()
    value, batch_size = value_chooser(shape), keys_per_batch(shape, _BATCH_BYTES)
    call, fill = preparation.call, preparation.fill
    if shape.workload in (*ENTRY_WORKLOADS, "sorted-map"):
        target: Map = (
            open_entries(client, shape)
            if shape.workload in ENTRY_WORKLOADS
            else client.sorted_map("bench-sorted")
        )
        await fill(shape, lambda keys: target.put_many({key: value() for key in keys}), batch_size)
    elif shape.workload in BALANCE_WORKLOADS:
        balances = open_accounts(client, shape)
        await fill(shape, lambda keys: balances.put_many(dict.fromkeys(keys, 0)), _BARE_KEYS_PER_CALL)
    elif shape.workload == "counter":
        counter = client.counter("bench-count")
        await call(lambda: counter.set(0))
    elif shape.workload == "counter-map":
        counts = client.counter_map("bench-counts")
        await fill(shape, lambda keys: counts.add_many(dict.fromkeys(keys, 0)), _BARE_KEYS_PER_CALL)
    elif shape.workload == "multimap":
        values = client.multimap("bench-values")
        await fill(shape, lambda keys: values.put_many((key, 0) for key in keys), _BARE_KEYS_PER_CALL)
    elif shape.workload == "queue":
        await call(client.queue("bench-queue").clear)
    elif shape.workload in ("work-queue", *DRAINS):
        jobs = client.work_queue(BACKLOG if shape.workload in DRAINS else "bench-work")
        await call(jobs.clear)
        await fill(shape, lambda keys: jobs.submit_many([value()] * len(keys)), batch_size)
    elif shape.workload == "sorted-set":
        await fill(shape, client.sorted_set("bench-ranks").add_all, _BARE_KEYS_PER_CALL)
    elif shape.workload == "kv":
        settings, batch_size = client.kv("bench-settings"), min(batch_size, STEPS_MAX)
        await call(lambda: settings.keep_history(HISTORY_SECONDS))
        await fill(shape, lambda keys: settings.transact([], [Put(key, value()) for key in keys]), batch_size)


def open_entries(
    client: Openers, shape: Shape, read: ReadLevel = LINEARIZABLE, *, name: str = ENTRIES
) -> Map:
    """Opens the map that the read and write workloads use. The map has the default number of partitions. If
    the cluster has more groups than that, the map has one partition for each group."""
    if shape.groups <= PARTITIONS_DEFAULT:
        return client.map(name, read=read)
    partitions = min(PARTITIONS_MAX, shape.groups)
    return client.map(f"{name}-{partitions}", partitions=partitions, read=read)


def open_accounts(client: Openers, shape: Shape) -> Map:
    """Opens the map of account balances that the transfer workloads use."""
    if shape.workload == "transfer-pinned":
        return client.map(f"{ACCOUNTS}-pinned", pinned=True)
    return open_entries(client, shape, name=ACCOUNTS)


def make_operation(client: Openers, url: str, shape: Shape, caller: int, prefix: str = "") -> Operation:
    """Returns the operation that caller number ``caller`` repeats. Raises KeyError if the workload does not
    consist of one repeated operation."""
    factories = {
        "write": _make_write,
        "read": _make_read,
        "read-sequential": _make_read,
        "mixed": _make_mixed,
        "counter": _make_increment,
        "lock": _make_lock_cycle,
        "lock-contended": _make_lock_cycle,
        "queue": _make_queue_cycle,
        "semaphore": _make_semaphore_cycle,
        "read-write-lock": _make_read_write_lock_cycle,
        "latch": _make_latch_cycle,
        "barrier": _make_barrier_cycle,
        "id-generator": _make_next_id,
        "group": _make_group_message,
        "counter-map": _make_increment_by_key,
        "multimap": _make_multimap_cycle,
        "work-queue": _make_work_queue_cycle,
        "drain": _make_drain,
        "drain-transact": _make_drain_in_one_trip,
        "sorted-map": _make_sorted_map_cycle,
        "sorted-set": _make_sorted_set_search,
        "log": _make_log_append,
        "tree": _make_tree_cycle,
        "kv": _make_kv_transaction,
        "transaction": _make_shop_transaction,
        "transfer": _make_transfer,
        "transfer-pinned": _make_transfer,
        **dict.fromkeys(ATOMIC_WORKLOADS, _make_atomic_update),
        "cached": _make_cache_start,
    }
    if shape.workload in SESSION_WORKLOADS:
        return _make_session_cycle(url, shape, caller, prefix)
    return factories[shape.workload](Prefixed(client, prefix), shape, caller)


def _make_write(client: Openers, shape: Shape, caller: int) -> Operation:
    put, key, value = open_entries(client, shape).put, key_chooser(shape, caller), value_chooser(shape)
    return lambda: put(key(), value())


def _make_read(client: Openers, shape: Shape, caller: int) -> Operation:
    level = SEQUENTIAL if shape.workload == "read-sequential" else LINEARIZABLE
    get, key = open_entries(client, shape, level).get, key_chooser(shape, caller)
    return lambda: get(key())


def _make_mixed(client: Openers, shape: Shape, caller: int) -> Operation:
    # Reads get a different seed than writes. Otherwise a caller would read and write the same sequence of
    # keys.
    return MixedOperation(
        shape, caller, _make_read(client, shape, caller + shape.callers), _make_write(client, shape, caller)
    )


def _make_increment(client: Openers, shape: Shape, caller: int) -> Operation:
    return client.counter("bench-count").increment


def _make_increment_by_key(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, increment = random.Random(caller).random, client.counter_map("bench-counts").increment
    keys, count = key_names(shape.keys), shape.keys
    return lambda: increment(keys[int(draw() * count)])


def _make_multimap_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, values = random.Random(caller).random, client.multimap("bench-values")
    keys, count, value = key_names(shape.keys), shape.keys, [caller, value_of(shape)]

    async def put_and_remove() -> None:
        key = keys[int(draw() * count)]
        await values.put(key, value)
        await values.remove(key, value)

    return put_and_remove


def _make_lock_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    lock = client.lock(
        "bench-lock" if shape.workload == "lock-contended" else f"bench-lock-{caller_name(caller)}"
    )

    async def acquire_and_release() -> None:
        grant = await lock.acquire()
        await grant.release()

    return acquire_and_release


def _make_semaphore_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    semaphore = client.semaphore("bench-semaphore", permits=PERMITS)

    async def acquire_and_release() -> None:
        permit = await semaphore.acquire()
        await permit.release()

    return acquire_and_release


def _make_read_write_lock_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, lock = random.Random(caller).random, client.read_write_lock("bench-read-write-lock")

    async def acquire_and_release() -> None:
        side = lock.write() if draw() * 10 < WRITES_OF_TEN else lock.read()
        grant = await side.acquire()
        await grant.release()

    return acquire_and_release


def _make_queue_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    queue, value = client.queue("bench-queue"), value_of(shape)

    async def offer_and_take() -> None:
        await queue.offer(value)
        await queue.take()

    return offer_and_take


def _make_work_queue_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    jobs, payload = client.work_queue("bench-work"), value_of(shape)

    async def submit_and_complete() -> None:
        await jobs.submit(payload)
        task = await jobs.take()
        await task.complete()

    return submit_and_complete


def _make_drain(client: Openers, shape: Shape, caller: int) -> Operation:
    tasks = client.work_queue(BACKLOG).work()

    async def complete_next_task() -> None:
        async with await anext(tasks):
            pass

    return complete_next_task


def _make_drain_in_one_trip(client: Openers, shape: Shape, caller: int) -> Operation:
    jobs, task = client.work_queue(BACKLOG), None

    async def complete_and_take_next() -> None:
        nonlocal task
        current_task = task or await jobs.take()
        _, task = await client.transact((current_task.complete,), (jobs.try_take,))

    return complete_and_take_next


def _make_sorted_map_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    jobs, value = client.sorted_map("bench-sorted"), value_of(shape)

    async def append_and_pop() -> None:
        await jobs.append("job-", value)
        await jobs.pop_first()

    return append_and_pop


def _make_sorted_set_search(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, higher = random.Random(caller).random, client.sorted_set("bench-ranks").higher
    keys, count = key_names(shape.keys), shape.keys
    return lambda: higher(keys[int(draw() * count)])


def _make_latch_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    latch = client.latch(f"bench-latch-{caller_name(caller)}")

    async def open_latch() -> None:
        await latch.count_down()

    async def reset_and_open() -> None:
        await latch.reset()
        await run_concurrently([latch.wait, open_latch])

    return reset_and_open


def _make_barrier_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    wait = client.barrier(f"bench-barrier-{caller_name(caller)}", parties=2).wait

    async def meet() -> None:
        await run_concurrently([wait, wait])

    return meet


def _make_next_id(client: Openers, shape: Shape, caller: int) -> Operation:
    return client.id_generator("bench-ids").next


def _make_group_message(client: Openers, shape: Shape, caller: int) -> Operation:
    group, value = client.group("bench-group"), value_of(shape)
    member = caller_name(caller)
    memberships: list[Membership] = []

    async def receive_and_acknowledge() -> None:
        message = await memberships[0].receive()
        await memberships[0].acknowledge(message)

    async def send() -> None:
        await group.send(member, value)

    async def send_and_receive() -> None:
        if not memberships:
            memberships.append(await group.join(member))
        await run_concurrently([send, receive_and_acknowledge])

    return send_and_receive


def _make_log_append(client: Openers, shape: Shape, caller: int) -> Operation:
    append, value = client.log("bench-log").append, value_of(shape)
    return lambda: append(value)


def _make_tree_cycle(client: Openers, shape: Shape, caller: int) -> Operation:
    tree, value = client.tree("bench-tree"), value_of(shape)
    path = "".join(f"/{depth}" for depth in range(49)) + f"/{caller_name(caller)}"

    async def create_and_remove() -> None:
        await tree.create(path, value, recursive=True)
        await tree.remove(path)

    return create_and_remove


def _make_kv_transaction(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, transact = random.Random(caller).randrange, client.kv("bench-settings").transact
    value = value_of(shape)
    keys, count = key_names(shape.keys), shape.keys
    return lambda: transact(
        [Check(keys[draw(count)], exists=True)],
        [Put(keys[draw(count)], value), Put(keys[draw(count)], value)],
    )


def _make_shop_transaction(client: Openers, shape: Shape, caller: int) -> Operation:
    shop = Together(client, f"bench-shop-{caller % SHOPS}")
    put, add, append = shop.map("orders").put, shop.counter("stock").add, shop.log("books").append
    draw, value = random.Random(caller).random, value_of(shape)
    keys, count = key_names(shape.keys), shape.keys
    return lambda: shop.transact((put, keys[int(draw() * count)], value), (add, -1), (append, caller))


def _make_transfer(client: Openers, shape: Shape, caller: int) -> Operation:
    accounts, next_pair = open_accounts(client, shape), pair_chooser(shape, caller)
    is_spread = shape.workload == "transfer"

    async def transfer() -> None:
        payer, payee = pair = next_pair()
        while True:
            balances = await accounts.get_many(pair)
            try:
                await client.transact(
                    (accounts.compare_and_set, payer, balances[payer], balances[payer] - 1),
                    (accounts.compare_and_set, payee, balances[payee], balances[payee] + 1),
                    across_groups=is_spread,
                )
                return
            except NotApplied as error:
                if error.__cause__ is not None:  # The map refused the step, so a retry would fail too.
                    raise

    return transfer


def _make_atomic_update(client: Openers, shape: Shape, caller: int) -> Operation:
    accounts, sample, keys = open_accounts(client, shape), random.Random(caller).sample, key_names(shape.keys)

    async def update(transaction: Transaction, chosen: list[str]) -> None:
        balances = await transaction.get_many(accounts, chosen)
        if shape.workload == "atomically":
            for key, balance in balances.items():
                transaction.put(accounts, key, balance + 1)

    return lambda: client.atomically(update, sample(keys, ATOMIC_KEYS))


def _make_cache_start(client: Openers, shape: Shape, caller: int) -> Operation:
    entries = open_entries(client, shape)

    async def start_cache() -> None:
        async with entries.cached():
            pass

    return start_cache


def _make_session_cycle(url: str, shape: Shape, caller: int, prefix: str) -> Operation:
    draw = random.Random(caller).randrange

    async def connect_and_call() -> None:
        async with connect(url) as client:
            entries, key = open_entries(Prefixed(client, prefix), shape), key_name(draw(shape.keys))
            await (entries.get(key) if shape.workload == "sessions" else entries.put(key, value_of(shape)))

    return connect_and_call
