"""The operations that callers repeat on Quorate, with the public client."""

from __future__ import annotations

import random
from typing import Final

from quorate.bench.load.runs.choices import Mixed, key_chooser, pair_chooser, value_chooser
from quorate.bench.load.runs.loops import Operation
from quorate.bench.load.runs.recording import batch_keys, key_name, key_names, value_of
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import DRAINS, TRANSFERS
from quorate.bench.load.targets.names import Prefixed, caller_name
from quorate.bench.load.targets.preparation import ON_ENTRIES, Preparation
from quorate.primitives.handles.handle import LINEARIZABLE, SEQUENTIAL, ReadLevel, together
from quorate.primitives.handles.steps import NotApplied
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
"""How many of every ten acquisitions of the read-write lock are for writing."""
PERMITS: Final = 8
"""Permits of the semaphore that all callers share."""
HISTORY_SECONDS: Final = 10
"""How long the key space keeps its history."""
SHOPS: Final = PARTITIONS_DEFAULT
"""How many placement keys the ``transaction`` workload spreads its primitives over. The map of ``write`` has
equally many partitions."""
_BATCH_BYTES: Final = 1 << 18
_BARE_KEYS: Final = 2000
"""How many keys one call writes while preparing a load, if the keys have tiny values or none."""


async def prepare(
    client: Openers, shape: Shape, prefix: str = "", preparation: Preparation | None = None
) -> None:
    """Creates what the workload needs, under names that begin with ``prefix``."""
    client, preparation = Prefixed(client, prefix), preparation or Preparation()
    value, most = value_chooser(shape), batch_keys(shape, _BATCH_BYTES)
    call, fill = preparation.call, preparation.fill
    if shape.workload in (*ON_ENTRIES, "sorted-map"):
        target: Map = (
            entries(client, shape) if shape.workload in ON_ENTRIES else client.sorted_map("bench-sorted")
        )
        await fill(shape, lambda keys: target.put_many({key: value() for key in keys}), most)
    elif shape.workload in TRANSFERS:
        balances = accounts_of(client, shape)
        await fill(shape, lambda keys: balances.put_many(dict.fromkeys(keys, 0)), _BARE_KEYS)
    elif shape.workload == "counter":
        counter = client.counter("bench-count")
        await call(lambda: counter.set(0))
    elif shape.workload == "counter-map":
        counts = client.counter_map("bench-counts")
        await fill(shape, lambda keys: counts.add_many(dict.fromkeys(keys, 0)), _BARE_KEYS)
    elif shape.workload == "multimap":
        values = client.multimap("bench-values")
        await fill(shape, lambda keys: values.put_many((key, 0) for key in keys), _BARE_KEYS)
    elif shape.workload == "queue":
        await call(client.queue("bench-queue").clear)
    elif shape.workload in ("work-queue", *DRAINS):
        jobs = client.work_queue(BACKLOG if shape.workload in DRAINS else "bench-work")
        await call(jobs.clear)
        await fill(shape, lambda keys: jobs.submit_many([value()] * len(keys)), most)
    elif shape.workload == "sorted-set":
        await fill(shape, client.sorted_set("bench-ranks").add_all, _BARE_KEYS)
    elif shape.workload == "kv":
        settings, most = client.kv("bench-settings"), min(most, STEPS_MAX)
        await call(lambda: settings.keep_history(HISTORY_SECONDS))
        await fill(shape, lambda keys: settings.transact([], [Put(key, value()) for key in keys]), most)


def entries(client: Openers, shape: Shape, read: ReadLevel = LINEARIZABLE, *, name: str = ENTRIES) -> Map:
    """Opens the map that the read and write workloads use. It has the default number of partitions, or one
    for each group if there are more groups than that."""
    if shape.groups <= PARTITIONS_DEFAULT:
        return client.map(name, read=read)
    partitions = min(PARTITIONS_MAX, shape.groups)
    return client.map(f"{name}-{partitions}", partitions=partitions, read=read)


def accounts_of(client: Openers, shape: Shape) -> Map:
    """Opens the map of account balances that the transfer workloads use."""
    if shape.workload == "transfer-pinned":
        return client.map(f"{ACCOUNTS}-pinned", pinned=True)
    return entries(client, shape, name=ACCOUNTS)


def operation(client: Openers, url: str, shape: Shape, caller: int, prefix: str = "") -> Operation:
    """Returns the call that the given caller repeats. Raises KeyError if the workload is not a repeated
    call."""
    make = {
        "write": _write,
        "read": _read,
        "read-sequential": _read,
        "mixed": _mixed,
        "counter": _count,
        "lock": _lock,
        "lock-contended": _lock,
        "queue": _queue,
        "semaphore": _semaphore,
        "read-write-lock": _read_write_lock,
        "latch": _latch,
        "barrier": _barrier,
        "id-generator": _id,
        "group": _message,
        "counter-map": _count_by_key,
        "multimap": _multimap,
        "work-queue": _work,
        "drain": _drain,
        "drain-transact": _drain_in_one_trip,
        "sorted-map": _append,
        "sorted-set": _search,
        "log": _log,
        "tree": _grow,
        "kv": _transact,
        "transaction": _change_three,
        "transfer": _transfer,
        "transfer-pinned": _transfer,
    }
    if shape.workload == "sessions":
        return _session(url, shape, caller, prefix)
    return make[shape.workload](Prefixed(client, prefix), shape, caller)


def _write(client: Openers, shape: Shape, caller: int) -> Operation:
    put, key, value = entries(client, shape).put, key_chooser(shape, caller), value_chooser(shape)
    return lambda: put(key(), value())


def _read(client: Openers, shape: Shape, caller: int) -> Operation:
    level = SEQUENTIAL if shape.workload == "read-sequential" else LINEARIZABLE
    get, key = entries(client, shape, level).get, key_chooser(shape, caller)
    return lambda: get(key())


def _mixed(client: Openers, shape: Shape, caller: int) -> Operation:
    # Reads get a different seed. With the same one, a caller would read and write the same sequence of keys.
    return Mixed(shape, caller, _read(client, shape, caller + shape.callers), _write(client, shape, caller))


def _count(client: Openers, shape: Shape, caller: int) -> Operation:
    return client.counter("bench-count").increment


def _count_by_key(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, increment = random.Random(caller).random, client.counter_map("bench-counts").increment
    keys, count = key_names(shape.keys), shape.keys
    return lambda: increment(keys[int(draw() * count)])


def _multimap(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, values = random.Random(caller).random, client.multimap("bench-values")
    keys, count, value = key_names(shape.keys), shape.keys, [caller, value_of(shape)]

    async def pair() -> None:
        key = keys[int(draw() * count)]
        await values.put(key, value)
        await values.remove(key, value)

    return pair


def _lock(client: Openers, shape: Shape, caller: int) -> Operation:
    lock = client.lock(
        "bench-lock" if shape.workload == "lock-contended" else f"bench-lock-{caller_name(caller)}"
    )

    async def pair() -> None:
        grant = await lock.acquire()
        await grant.release()

    return pair


def _semaphore(client: Openers, shape: Shape, caller: int) -> Operation:
    semaphore = client.semaphore("bench-semaphore", permits=PERMITS)

    async def pair() -> None:
        permit = await semaphore.acquire()
        await permit.release()

    return pair


def _read_write_lock(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, lock = random.Random(caller).random, client.read_write_lock("bench-read-write-lock")

    async def pair() -> None:
        side = lock.write() if draw() * 10 < WRITES_OF_TEN else lock.read()
        grant = await side.acquire()
        await grant.release()

    return pair


def _queue(client: Openers, shape: Shape, caller: int) -> Operation:
    queue, offered = client.queue("bench-queue"), value_of(shape)

    async def pair() -> None:
        await queue.offer(offered)
        await queue.take()

    return pair


def _work(client: Openers, shape: Shape, caller: int) -> Operation:
    jobs, submitted = client.work_queue("bench-work"), value_of(shape)

    async def job() -> None:
        await jobs.submit(submitted)
        task = await jobs.take()
        await task.complete()

    return job


def _drain(client: Openers, shape: Shape, caller: int) -> Operation:
    tasks = client.work_queue(BACKLOG).work()

    async def job() -> None:
        async with await anext(tasks):
            pass

    return job


def _drain_in_one_trip(client: Openers, shape: Shape, caller: int) -> Operation:
    jobs, task = client.work_queue(BACKLOG), None

    async def job() -> None:
        nonlocal task
        done = task or await jobs.take()
        _, task = await client.transact((done.complete,), (jobs.try_take,))

    return job


def _append(client: Openers, shape: Shape, caller: int) -> Operation:
    jobs, value = client.sorted_map("bench-sorted"), value_of(shape)

    async def pair() -> None:
        await jobs.append("job-", value)
        await jobs.pop_first()

    return pair


def _search(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, higher = random.Random(caller).random, client.sorted_set("bench-ranks").higher
    keys, count = key_names(shape.keys), shape.keys
    return lambda: higher(keys[int(draw() * count)])


def _latch(client: Openers, shape: Shape, caller: int) -> Operation:
    latch = client.latch(f"bench-latch-{caller_name(caller)}")

    async def open_it() -> None:
        await latch.count_down()

    async def turn() -> None:
        await latch.reset()
        await together([latch.wait, open_it])

    return turn


def _barrier(client: Openers, shape: Shape, caller: int) -> Operation:
    wait = client.barrier(f"bench-barrier-{caller_name(caller)}", parties=2).wait

    async def meet() -> None:
        await together([wait, wait])

    return meet


def _id(client: Openers, shape: Shape, caller: int) -> Operation:
    return client.id_generator("bench-ids").next


def _message(client: Openers, shape: Shape, caller: int) -> Operation:
    group, value = client.group("bench-group"), value_of(shape)
    member = caller_name(caller)
    joined: list[Membership] = []

    async def answer() -> None:
        message = await joined[0].receive()
        await joined[0].acknowledge(message)

    async def send() -> None:
        await group.send(member, value)

    async def pair() -> None:
        if not joined:
            joined.append(await group.join(member))
        await together([send, answer])

    return pair


def _log(client: Openers, shape: Shape, caller: int) -> Operation:
    append, appended = client.log("bench-log").append, value_of(shape)
    return lambda: append(appended)


def _grow(client: Openers, shape: Shape, caller: int) -> Operation:
    tree, value = client.tree("bench-tree"), value_of(shape)
    path = "".join(f"/{depth}" for depth in range(49)) + f"/{caller_name(caller)}"

    async def pair() -> None:
        await tree.create(path, value, recursive=True)
        await tree.remove(path)

    return pair


def _transact(client: Openers, shape: Shape, caller: int) -> Operation:
    draw, transact = random.Random(caller).randrange, client.kv("bench-settings").transact
    written = value_of(shape)
    keys, count = key_names(shape.keys), shape.keys
    return lambda: transact(
        [Check(keys[draw(count)], exists=True)],
        [Put(keys[draw(count)], written), Put(keys[draw(count)], written)],
    )


def _change_three(client: Openers, shape: Shape, caller: int) -> Operation:
    shop = Together(client, f"bench-shop-{caller % SHOPS}")
    put, add, append = shop.map("orders").put, shop.counter("stock").add, shop.log("books").append
    draw, value = random.Random(caller).random, value_of(shape)
    keys, count = key_names(shape.keys), shape.keys
    return lambda: shop.transact((put, keys[int(draw() * count)], value), (add, -1), (append, caller))


def _transfer(client: Openers, shape: Shape, caller: int) -> Operation:
    accounts, next_pair = accounts_of(client, shape), pair_chooser(shape, caller)
    is_spread = shape.workload == "transfer"

    async def transfer() -> None:
        payer, payee = pair = next_pair()
        while True:
            had = await accounts.get_many(pair)
            try:
                await client.transact(
                    (accounts.compare_and_set, payer, had[payer], had[payer] - 1),
                    (accounts.compare_and_set, payee, had[payee], had[payee] + 1),
                    across_groups=is_spread,
                )
                return
            except NotApplied as error:
                if error.__cause__ is not None:  # The map refused the step, so a retry would fail too.
                    raise

    return transfer


def _session(url: str, shape: Shape, caller: int, prefix: str) -> Operation:
    draw = random.Random(caller).randrange

    async def once() -> None:
        async with connect(url) as client:
            await entries(Prefixed(client, prefix), shape).get(key_name(draw(shape.keys)))

    return once
