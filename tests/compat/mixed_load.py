"""The load under which ``tests/fixtures/make_tails.py`` kills nodes, and the reader of what it wrote.

    python -P tests/compat/mixed_load.py URL LEVEL FOLDER PID...

Each recorded commit runs this program with its own client, so it imports nothing from ``tests``. It writes in
two rounds. After the first, the nodes write their rows, and a backup is saved. The second round stays in the
logs. The program kills the nodes while they serve it, and lists their answers in ``FOLDER/answers.json``.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, Final

import trio

import quorate

STORED, LOGGED = "stored", "logged"
"""The rounds. Each key of the map ``data`` begins with the name of its round."""
BACKUP_LEVEL: Final = 3
"""Earlier commits have no ``snapshot save``."""
MACHINE_LEVEL: Final = 3
MODULE: Final = """
import quorate

class Till(quorate.StateMachine, version=1):
    sums = quorate.StateTable()

    @quorate.command
    def pay(self, guest, amount):
        self.sums[guest] = self.sums.get(guest, 0) + amount
        self.after(0.05, self.tip, guest)

    def tip(self, guest):
        self.sums[guest] += 1

    @quorate.query
    def show(self):
        return dict(self.sums.items())
"""
_PROCESSES_LEVEL: Final = 10
_CENTURY_S: Final = 100 * 365 * 86400.0
_HOUR_S: Final = 3600
_BRIEF_S: Final = 0.2
_WORKERS: Final = 3
_KEYS_PER_SESSION: Final = 4
_PROGRAMS: Final = 3


class Traffic:
    """Short-lived programs. Each has a new session, whose number is a revision. So a replay that counts one
    revision too many or too few loses their writes."""

    def __init__(self, url: str) -> None:
        self.url = url
        self._turns = count()
        self.acknowledged: dict[str, int] = {}
        """The revision of each key of the map ``data``."""

    async def run(self, name: str, programs: int) -> None:
        """Runs programs one after another. Their keys begin with ``name``."""
        for _ in range(programs):
            turn = next(self._turns)
            async with quorate.connect(self.url, session_timeout=_HOUR_S) as client:
                async with client.lock(f"order {turn}"):
                    await client.counter("orders").increment()
                for number in range(_KEYS_PER_SESSION):
                    key = f"{name} {turn:03} {number}"
                    self.acknowledged[key] = await client.map("data", partitions=4).put(key, key)
                    await client.map("cache", partitions=2).put(key, number, ttl=_BRIEF_S)


async def _is_spread(client: quorate.Client) -> bool:
    """Whether a host's further process has joined, and has got its group."""
    cluster = await client.admin("cluster")
    return sum(node["replicas"] > 0 for node in cluster["nodes"]) > 1 and not cluster["changing_groups"]


async def _move_slot(client: quorate.Client, slot: int) -> None:
    await client.admin("slot-move", 3 - (await client.shard_map()).group(slot), slot, slot)
    while (await client.admin("cluster"))["moves"]:  # noqa: ASYNC110  # There is no event for it.
        await trio.sleep(0.05)


async def _write_first_types(client: quorate.Client, name: str) -> None:
    await client.counter("counter").add(21)
    await client.value("value").set({"round": name})
    await client.set("set", pinned=True).add(name)
    await client.list("list").extend([name, 1])
    await client.queue("queue").offer_many([f"{name} {number}" for number in range(3)])
    await client.queue("queue").take()
    await client.map("deadlines", partitions=2).put(name, "late", ttl=_CENTURY_S)
    recreated = client.map("recreated", partitions=2)
    await recreated.put("old", name)
    await recreated.delete()
    await recreated.put(name, "new")
    await client.lock(f"held {name}").acquire()
    await client.map("bound", partitions=2).put(name, 1, session=True)
    brief = client.map("brief", pinned=True)
    async with trio.open_nursery() as nursery:  # Several timers are due at once.
        for number in range(8):
            nursery.start_soon(lambda key: brief.put(key, 0, ttl=_BRIEF_S), number)
    while await brief.size():  # noqa: ASYNC110  # There is no event for it.
        await trio.sleep(0.05)


async def _write_more_types(client: quorate.Client, url: str, name: str) -> None:
    await client.sorted_map("sorted map").put(name, 1)
    await client.log("log").append_many([name, 1])
    await client.semaphore("semaphore", permits=5).acquire(2)
    await client.id_generator(f"ids {name}").next()
    await client.id_generator(f"ids {name}").delete()
    await client.value(f"id {name}").set(await client.id_generator(f"ids {name}").next())
    tasks = client.work_queue(f"tasks {name}", attempts=2)
    await tasks.submit_many(["completed", "failed", "lost", "ready"])
    await (await tasks.take()).complete()
    await (await tasks.take()).fail(None)
    async with quorate.connect(url, session_timeout=_HOUR_S) as worker:
        await worker.work_queue(f"tasks {name}").take()
    till = client.machine("till", kind="Till")
    await till.call("pay", name, 10)
    while (await till.ask("show"))[name] == 10:  # noqa: ASYNC110  # There is no event for the timer.
        await trio.sleep(0.05)


async def write(client: quorate.Client, url: str, level: int, name: str) -> None:
    """Writes one round, with the features of all levels up to ``level``."""
    await _write_first_types(client, name)
    if level >= 3:
        await _write_more_types(client, url, name)
    if level >= 4:
        await client.admin("role-set", name, "write", "orders", "map", name, True)
    if level >= 5:
        await client.admin("quota-set", name, 1000)
    if level >= 6:
        etcd = client.etcd()
        await etcd.put("mode", name)
        await etcd.put(f"leased {name}", b"", lease=await etcd.grant(1_000_000_000))
        await etcd.put("brief", b"", lease=await etcd.grant(1))
        while await etcd.get("brief") is not None:  # noqa: ASYNC110  # There is no event for it.
            await trio.sleep(0.05)
    if level >= 7:
        shop = client.together("shop")
        stock, audit = shop.counter("stock"), shop.log("audit")
        await shop.transact((stock.add, 5), (audit.append, name))
        with suppress(quorate.NotApplied):
            await shop.transact((audit.append, "refused"), (stock.compare_and_set, -1, 0))
        await client.map("parts", pinned=True).add_once("report", name)
    if level >= 13:
        await client.map("deadlines", partitions=2).put(name, "later", keep_lifetime=True)
        await client.queue("queue").configure(capacity=100 + len(name))
    if level >= 14:
        steps = [quorate.step(client.counter(account).add, 1) for account in "abcd"]
        await client.transact(*steps, across_groups=True)
    if level >= 15:
        entries = client.map("deadlines", partitions=2)
        guard = quorate.step(entries.check, name, revision=(await entries.entry(name)).revision)
        put = quorate.step(entries.put, f"checked {name}", 1, ttl=_CENTURY_S)
        await client.transact(guard, put, quorate.step(client.counter("a").add, 1), across_groups=True)
    if level >= 16:
        for value in ("first", "duplicate"):
            await client.work_queue(f"tasks {name}").submit(value, key="key")
    if level >= 17:
        await client.log("renewed").delete()
        await client.log("renewed").append_many([name, name])


async def _read_map(entries: quorate.Map) -> dict[str, Any]:
    found = [(key, await entries.entry(key)) async for key, _ in entries.items()]
    return {key: [entry.value, entry.revision, entry.expires is not None] for key, entry in found}


async def read(client: quorate.Client, level: int, names: list[str]) -> dict[str, Any]:
    """Reads what the rounds ``names`` wrote and no session holds, as JSON's types."""
    found = {
        "counter": await client.counter("counter").get(),
        "value": await client.value("value").get(),
        "set": sorted([element async for element in client.set("set", pinned=True).elements()]),
        "list": [element async for element in client.list("list").slice()],
        "queue": [element async for element in client.queue("queue").elements()],
        "deadlines": await _read_map(client.map("deadlines")),
        "recreated": await _read_map(client.map("recreated")),
    }
    if level >= 3:
        found["sorted map"] = [list(item) async for item in client.sorted_map("sorted map").items()]
        found["log"] = [[entry.index, entry.value] async for entry in client.log("log").read()]
        found["till"] = await client.machine("till").ask("show")
        for name in names:
            tasks = client.work_queue(f"tasks {name}")
            found[f"id {name}"] = await client.value(f"id {name}").get()
            found[f"tasks {name}"] = [[task.id, task.value, task.attempts] async for task in tasks.tasks()]
    if level >= 4:
        roles = (await client.admin("access"))["roles"]
        found["roles"] = {one["role"]: one["prefix"] for one in roles if one["role"] in names}
    if level >= 5:
        found["quotas"] = {one["namespace"]: one["quota"] for one in (await client.admin("quotas"))["quotas"]}
    if level >= 6:
        found["etcd"] = [
            [entry[0].decode(), entry[1].decode(), *entry[2:]] async for entry in client.etcd().range()
        ]
    if level >= 7:
        shop = client.together("shop")
        found["shop"] = [await shop.counter("stock").get(), await shop.log("audit").size()]
        found["parts"] = await client.map("parts", pinned=True).get("report")
    if level >= 14:
        found["accounts"] = [await client.counter(account).get() for account in "abcd"]
    if level >= 17:
        found["renewed"] = [[entry.index, entry.value] async for entry in client.log("renewed").read()]
    return found


async def read_held(client: quorate.Client, level: int) -> dict[str, Any]:
    """Reads what the load's own session holds after both rounds."""
    holders = [await client.lock(f"held {name}").holder() for name in (STORED, LOGGED)]
    held = {
        "tokens": [holder.token for holder in holders if holder is not None],
        "bound": sorted([key async for key, _ in client.map("bound").items()]),
    }
    if level >= 3:
        held["permits"] = (await client.semaphore("semaphore").counts()).available
    return held


async def _run_round(client: quorate.Client, traffic: Traffic, level: int, name: str) -> None:
    if level >= 2:
        await _move_slot(client, 1 if name == STORED else 2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(traffic.run, name, _PROGRAMS)
        await write(client, traffic.url, level, name)


async def main(url: str, level: int, folder: Path, pids: list[int]) -> None:
    """Runs both rounds, and kills the nodes and itself."""
    assert str(quorate.__file__).startswith(os.environ["PYTHONPATH"]), quorate.__file__
    traffic = Traffic(url)
    async with quorate.connect(url, session_timeout=_HOUR_S) as client, trio.open_nursery() as nursery:
        while level >= _PROCESSES_LEVEL and len(pids) > 1 and not await _is_spread(client):  # noqa: ASYNC110
            await trio.sleep(0.05)
        await _run_round(client, traffic, level, STORED)
        answers = {STORED: await read(client, level, [STORED]), "acknowledged": traffic.acknowledged}
        await _save(url, level, folder)
        await _run_round(client, traffic, level, LOGGED)
        answers[LOGGED] = await read(client, level, [STORED, LOGGED])
        answers["held"] = await read_held(client, level)
        for _ in range(_WORKERS - 1):
            nursery.start_soon(traffic.run, LOGGED, sys.maxsize)
        await traffic.run(LOGGED, _PROGRAMS)
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        (folder / "answers.json").write_text(json.dumps(answers))
        os.kill(os.getpid(), signal.SIGKILL)


async def _save(url: str, level: int, folder: Path) -> None:
    commands = [["status", "--hashes"]]  # Hashing writes each replica's state to its store.
    if level >= BACKUP_LEVEL:
        commands.append(["snapshot", "save", str(folder / "backup")])
    for words in commands:
        command = [sys.executable, "-P", "-m", "quorate", *words]
        await trio.run_process(command, env={**os.environ, "QUORATE_URL": url}, stdout=subprocess.DEVNULL)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]), [int(pid) for pid in sys.argv[4:]])
