"""An ordinary use of each method that all styles have. It never runs: ``test_type_checkers.py`` checks it,
and a copy for threads. A line with ``type: ignore`` is a mistake that checkers must find."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Literal, assert_type
from uuid import UUID

import quorate

Key = str | bytes | int


@dataclass
class User:
    age: int


class Job(enum.StrEnum):
    REPORT = "report"


ANN = User(3)


def older(user: User) -> User:
    return User(user.age + 1)


def opening(client: quorate.Client) -> None:
    assert_type(client.map("m"), quorate.Map[Any])
    assert_type(client.map(Job.REPORT, type=User, partitions=4), quorate.Map[User])
    assert_type(client.map("m", type=list[User]), quorate.Map[list[User]])
    assert_type(client.map("m", type=User | None), quorate.Map[User | None])
    assert_type(client.value("v", type=Literal["on", "off"]), quorate.Value[Literal["on", "off"]])
    assert_type(client.queue("q", type=tuple[UUID, ...], capacity=9), quorate.Queue[tuple[UUID, ...]])
    assert_type(client.election("e", type=User), quorate.Election[User])
    assert_type(client.list("l", type=Job), quorate.List[Job])
    assert_type(client.work_queue("w", type=User, attempts=3), quorate.WorkQueue[User])
    assert_type(client.multimap("m", type=Decimal), quorate.Multimap[Decimal])
    assert_type(client.group("g", type=User), quorate.Group[User])
    assert_type(client.group("g", message_type=Job, reply_type=int), quorate.Group[Any, Job, int])
    assert_type(client.sorted_map("s", type=User), quorate.SortedMap[User])
    assert_type(client.log("l", type=User), quorate.Log[User])
    assert_type(client.tree("t", type=User), quorate.Tree[User])
    assert_type(client.kv("k", type=User), quorate.Kv[User])
    assert_type(client.together("shop").map("m", type=User), quorate.Map[User])
    print(client.counter("c"), client.lock("l", reentrant=True), client.set("s"), client.sorted_set("s"))
    print(client.semaphore("s", permits=2), client.read_write_lock("r"), client.counter_map("c"))
    print(client.latch("l", count=1), client.barrier("b", parties=2), client.id_generator("i"))
    print(client.machine("m", kind="Seats"), client.etcd(), client.open("map", "m").name)


async def cluster(client: quorate.Client, shop: quorate.Together, session: quorate.Session) -> None:
    await client.reach()
    assert_type(await client.exists("m"), bool)
    print([one.name async for one in client.primitives()], [one async for one in client.namespaces()])
    print(await client.delete_namespace("trial"), (await client.status())["groups"])
    print(await client.admin("status"), await client.shard_map(), shop.open("map", "m"))
    async with client.locks("a", "b") as held:
        print(held.tokens["a"])
    async for state in session.states():
        assert_type(state, str)
    session.lose()


async def transactions(client: quorate.Client, users: quorate.Map[User], plain: quorate.Map) -> None:
    results = await client.transact(quorate.step(users.put, "ann", ANN), quorate.step(users.get, "ann"))
    assert_type(results, tuple[int, User | None])
    (count,) = await client.transact(quorate.step(plain.get, "n", 0))
    assert_type(count, Any)
    await client.transact((users.pop, "ann", ANN), (plain.increment, "n"))

    async def birthday(tx: quorate.Transaction) -> int:
        oldest = client.value("oldest", type=User)
        assert_type(await tx.get(users, "ann"), User | None)
        assert_type(await tx.get(oldest, default=ANN), User)
        assert_type(await tx.get(plain, "n"), Any)
        tx.put(users, "ann", ANN, ttl=5)
        tx.put(oldest, ANN)
        tx.remove(oldest)
        tx.step(plain.increment, "n")
        return (await tx.get_many(users, ["ann"]))["ann"].age

    assert_type(await client.atomically(birthday), int)

    async def book(tx: quorate.Transaction, hour: int) -> quorate.StepResult[int]:
        for _, guest in await tx.range(client.sorted_map("bookings", type=User), hour, hour + 1):
            assert_type(guest, User)
        assert_type(await tx.get(client.counter("free")), int)
        return tx.step(users.put, "ann", ANN)

    assert_type((await client.atomically(book, 14, runs=20)).result, int)
    await client.atomically(book, "noon")  # type: ignore  # noqa: PGH003 (threads get another code)
    async for due in client.every("report", timedelta(minutes=1)):
        assert_type(due, datetime)


async def untyped(
    m: quorate.Map,
    value: quorate.Value,
    queue: quorate.Queue,
    tree: quorate.Tree,
    kv: quorate.Kv,
    jobs: quorate.WorkQueue,
    stock: dict[str, int],
    names: dict[Job, str],
) -> None:
    assert_type(await m.get("a"), Any)
    assert_type(await m.pop("a", 0), Any)
    assert_type(await m.compute("a", lambda n: n + 1), Any)
    assert_type(await value.get(), Any)
    assert_type(await value.get_and_set(1), Any)
    assert_type(await value.compute(older), Any)
    assert_type(await queue.poll(), Any)
    assert_type(await queue.peek(), Any)
    assert_type(await tree.get("/a"), Any)
    assert_type(await kv.get("a"), Any)
    assert_type((await jobs.take()).value, Any)
    await m.put_many(stock)
    await m.put_many(names)
    await m.put_many({"a": 1, 2: "b"})
    await m.wait_for_change(stock)
    async with m.watch() as events:
        async for event in events:
            assert_type(event.value, Any)
            assert_type(event.previous, Any)
    print(quorate.Event("put", "a", 1), quorate.Entry(1, 1, 1, None))


async def maps(m: quorate.Map[User]) -> None:
    assert_type(await m.get("a"), User | None)
    assert_type(await m.get("a", ANN, read=quorate.Stale(1)), User)
    assert_type(await m.pop("a", 0), User | int)
    assert_type(await m.entry("a"), quorate.Entry[User] | None)
    assert_type(await m.get_and_put("a", ANN), quorate.Entry[User] | None)
    assert_type(await m.compute("a", older, ANN), User)
    assert_type(await m.compute("a", lambda user: user or ANN), User)
    assert_type(await m.get_many(["a"]), dict[Key, User])
    assert_type(await m.wait_for(["a"]), dict[Key, User])
    assert_type([item async for item in m.items()], list[tuple[Key, User]])
    assert_type([user async for user in m.values()], list[User])
    revision = await m.put("a", ANN, ttl=1)
    await m.put("a", {"age": 3})  # type: ignore[arg-type]
    await m.compute("a", older)  # type: ignore[arg-type]
    await m.put_many({"a": ANN})
    await m.replace("a", ANN, revision=revision)
    assert_type(await m.check("a", revision=revision), bool)
    print(await m.contains("a"), await m.put_if_absent("a", ANN))
    print(await m.compare_and_set("a", ANN, ANN), await m.remove("a", value=ANN), await m.ttl("a"))
    print(await m.set_ttl("a", None), await m.increment("n"), (await m.add_once("n", 1)).count)
    print(await m.wait_for_change({"a": 0}), await m.size(), [key async for key in m.keys()])  # noqa: SIM118
    async with m.cached() as cached:
        assert_type(cached.get("a"), User | None)
        entries: quorate.CachedMap[User] = cached
        assert_type(entries.copy()["a"], User)
        print(entries.items(), entries.values())
    async with m.watch(prefix="a", position=await m.position()) as events:
        async for event in events:
            assert_type(event.value, User | None)
    async with m.lock("a") as grant:
        assert_type(grant, quorate.KeyGrant)
    await m.clear()
    print(await m.exists(), await m.delete())


async def sorted_maps(m: quorate.SortedMap[User]) -> None:
    assert_type(await m.get("a"), User | None)
    for found in (await m.first(), await m.last(), await m.floor(1), await m.ceiling(1), await m.lower(1)):
        assert_type(found, tuple[Key, User] | None)
    print(await m.higher(1), await m.pop_first(), await m.pop_last(), await m.append("job-", ANN))
    assert_type([user async for _, user in m.range("a", "b", limit=1)], list[User])
    assert_type([page.items[0][1] async for page in m.pages()], list[User])
    print([*[one async for one in m.prefix("a")], *[one async for one in m.items()]])
    print([key async for key in m.keys()], [user.age async for user in m.values()])  # noqa: SIM118
    print(await m.count(prefix="a"), await m.remove_range("a", "b"))


async def multimaps(m: quorate.Multimap[User]) -> None:
    assert_type(await m.get("a"), list[User])
    print(await m.put("a", ANN), await m.put_many([("a", ANN)]), await m.replace_values("a", [ANN]))
    print(await m.count("a"), await m.contains("a", ANN), await m.contains_key("a"), await m.size())
    print(await m.remove("a", ANN), await m.remove_all("a"), await m.key_count(), m.watch("a"))
    print([user.age async for user in m.values("a")], [user.age async for _, user in m.items()])
    print([key async for key in m.keys()])  # noqa: SIM118
    await m.clear()


async def values(value: quorate.Value[User]) -> None:
    assert_type(await value.get(), User | None)
    assert_type(await value.get_and_set(ANN, ANN), User)
    assert_type(await value.entry(), quorate.Entry[User] | None)
    assert_type(await value.compute(older, ANN), User)
    print(await value.replace(ANN, revision=await value.set(ANN)), await value.compare_and_set(None, ANN))
    assert_type(value.watch(initial=True), quorate.Watch[User])
    assert_type(await value.check(revision=0), bool)
    await value.unset()


async def counters(
    counter: quorate.Counter, m: quorate.CounterMap, ids: quorate.IdGenerator, counts: dict[str, int]
) -> None:
    print(await counter.get(), await counter.set(1), await counter.add(2), await counter.increment())
    print(await counter.decrement(), await counter.get_and_add(1), await counter.compare_and_set(1, 2))
    print(await m.get("a"), await m.contains("a"), await m.get_many(counts), await m.set("a", 1))
    print(await m.add("a", 1), await m.increment("a"), await m.decrement("a"), await m.get_and_add("a", 1))
    print(await m.compare_and_set("a", 1, 2), await m.discard("a"), await m.remove("a"))
    print(await m.remove_zeros(), await m.size(), await m.total(), [n + 1 async for _, n in m.items()])
    print([item async for item in m.most_common(3)], [item async for item in m.least_common(3)])
    await m.add_many(counts)
    await m.add_many(["a", "b"])
    await m.clear()
    print(await ids.next(), (await ids.take(9)).start, await ids.last())


async def rates(client: quorate.Client, limit: quorate.RateLimit) -> None:
    print(client.rate_limit("r", rate=10, per=60, burst=1))
    await limit.acquire("acme", cost=2)
    if not (decision := await limit.try_acquire(7)):
        print(decision.allowed, decision.remaining + 1, decision.retry_after + 0.5)
    await limit.reset("acme")
    assert_type(await limit.size(), int)


async def sets(s: quorate.Set, ordered: quorate.SortedSet, names: set[str]) -> None:
    print(await s.add(Job.REPORT), await s.remove("a"), await s.contains("a"), await s.add_all(names))
    print(await s.discard_all(names), await s.retain_all(names), await s.size())
    print([element async for element in s.elements()])
    await s.clear()
    print(await ordered.first(), await ordered.last(), await ordered.floor(1), await ordered.ceiling(1))
    print(await ordered.lower(1), await ordered.higher(1))
    print(await ordered.pop_first(), await ordered.pop_last())
    print(await ordered.append("a"), await ordered.count(), await ordered.remove_range(prefix="a"))
    print([one async for one in ordered.range(1, 9)], [one async for one in ordered.prefix("a")])
    print([page.items async for page in ordered.pages()], [one async for one in ordered.elements()])


async def queues(queue: quorate.Queue[User]) -> None:
    await queue.configure(capacity=None)
    await queue.offer(ANN)
    await queue.offer_many([ANN])
    assert_type(await queue.take(), User)
    assert_type(await queue.poll(), User | None)
    assert_type(await queue.peek(ANN), User)
    assert_type([user async for user in queue], list[User])
    print([user.age async for user in queue.elements()], await queue.size(), queue.watch())
    await queue.clear()


async def lists(users: quorate.List[User]) -> None:
    await users.extend([ANN])
    assert_type(await users.get(0), User)
    assert_type(await users.pop(), User)
    print(await users.append(ANN), await users.insert(0, ANN), await users.set(0, ANN), users.watch())
    print(await users.remove(ANN), await users.index(ANN), await users.size())
    print([user.age async for user in users.slice(0, 9)])
    await users.clear()


async def logs(log: quorate.Log[User]) -> None:
    print(await log.append(ANN), await log.append_many([ANN]), await log.saved("a"), await log.forget("a"))
    assert_type(await log.get(0), quorate.LogEntry[User] | None)
    for entries in (log.read(), log.tail(), log.consume("a")):
        async for entry in entries:
            assert_type(entry.value, User)
            await log.save("a", entry.index + 1)
    print([name async for name, _ in log.consumers()], (await log.info()).next, await log.size(), log.watch())
    await log.retain(entries=9)
    await log.trim(await log.distance(0, 9))
    await log.clear()


async def age_of(task: quorate.Task[User]) -> int:
    return task.value.age


async def work_queues(jobs: quorate.WorkQueue[User]) -> None:
    await jobs.serve(age_of, concurrency=9)
    number = await jobs.submit(ANN, priority=1)
    work: quorate.Work[User] = jobs.work(2)
    async for one in work:
        async with one:
            assert_type(one.value, User)
    work.close()
    task: quorate.Task[User] = await jobs.take(limit=9)
    print(await task.extend(9), await task.fail(None), await task.complete(), await jobs.try_take())
    print(await jobs.complete_many(await jobs.take_many(9)), await jobs.submit_many([ANN]), jobs.watch())
    assert_type(await jobs.get(number), quorate.TaskInfo[User] | None)
    print([one.value.age async for one in jobs.tasks()], [one.reason async for one in jobs.dead_letters()])
    await jobs.set_limits(rate=9)
    await jobs.set_lane_limits("a", running=9)
    await jobs.pause()
    await jobs.resume()
    assert_type(await jobs.busiest_lanes(), list[quorate.LaneStats])
    print((await jobs.lane_limits("a")).rate, await jobs.result(number), await task.release(delay=9))
    await jobs.configure(attempts=5)
    print((await jobs.limits()).rate, await jobs.retry(number), await jobs.remove(number))
    print((await jobs.stats()).ready, await jobs.size(), await jobs.clear())


async def trees(tree: quorate.Tree[User]) -> None:
    print(await tree.create("/a"), await tree.put("/a", ANN), await tree.set("/a", ANN), tree.watch("/a"))
    assert_type(await tree.get("/a"), User | None)
    assert_type(await tree.entry("/a"), quorate.Entry[User] | None)
    print([name async for name in tree.children()], [path async for path, _ in tree.nodes()])
    print(await tree.contains("/a"), await tree.remove("/a"), await tree.size())
    await tree.clear()


async def key_spaces(kv: quorate.Kv[User]) -> None:
    lease: quorate.KvLease = await kv.grant(9)
    revision = await kv.put("a", ANN, lease=lease)
    assert_type(await kv.get("a", revision=revision), User | None)
    assert_type(await kv.entry("a"), quorate.KvEntry[User] | None)
    print(await kv.contains("a"), await kv.put_if_absent("a", ANN), await kv.replace("a", ANN, revision=1))
    result = await kv.transact([quorate.Check("a", value=ANN)], [quorate.Put("a", ANN), quorate.Get("b")])
    for items in (kv.range("a", "b"), kv.prefix("a"), kv.items()):
        assert_type([user async for _, user in items], list[User])
    print([page.items[0][1].value.age async for page in kv.pages()], result.held, kv.watch(revision=0))
    print([key async for key in kv.keys()], [key async for key in lease.keys()])  # noqa: SIM118
    print(await kv.size(), await kv.remove("a"), await kv.remove_range(prefix="a"), await kv.history())
    print([kv.lease(n) async for n in kv.leases()], await lease.renew(), await lease.info())
    await lease.revoke()
    await kv.keep_history(60)
    await kv.compact(revision)
    await kv.clear()


async def etcd_key_spaces(etcd: quorate.Etcd) -> None:
    lease = await etcd.grant(9)
    assert_type(await etcd.get("a"), bytes | None)
    print(await etcd.put("a", "1", lease=lease), await etcd.put_if_absent("a", b"1"), await etcd.entry("a"))
    print(await etcd.replace("a", "2", revision=1), await etcd.remove("a"), await etcd.transact([], []))
    print([entry.key async for entry in etcd.range()], await etcd.size(), await etcd.remove_range(prefix="a"))
    await etcd.clear()
    print(await etcd.renew(lease), await etcd.lease(lease), await etcd.leases(), await etcd.lease_keys(lease))
    print(await etcd.revoke(lease), await etcd.history(), etcd.watch("a"))
    await etcd.compact(1)


async def locks(
    lock: quorate.Lock, of_key: quorate.KeyLock, shared: quorate.ReadWriteLock, permits: quorate.Semaphore
) -> None:
    grant: quorate.Grant = await lock.acquire()
    print(grant.token, grant.remaining(), await grant.release(), await lock.try_acquire())
    print(await lock.holder(), await lock.waiting(), await of_key.holder(), await of_key.waiting())
    async with shared.read():
        print([holder async for holder in shared.holders()])
    writing: quorate.WriteGrant = await shared.write().acquire()
    assert_type(await writing.check(), bool)
    await writing.downgrade()
    await permits.configure(permits=2)
    print(await permits.acquire(2), await permits.try_acquire(), await permits.available())
    print(await permits.counts(), [holder async for holder in permits.holders()])


async def waiting(latch: quorate.Latch, barrier: quorate.Barrier) -> None:
    print(await latch.count_down(), await latch.count(), await barrier.wait(), await barrier.parties())
    print(await barrier.waiting(), await barrier.broken())
    entered: quorate.Round = await barrier.enter()
    await entered.leave()
    await barrier.configure(parties=3)
    await latch.configure(count=3)
    await barrier.abort()
    await barrier.reset()
    await latch.wait()
    await latch.reset()


async def elections(election: quorate.Election[User]) -> None:
    async with election.campaign(ANN) as leading:
        print(leading.term)
    term: quorate.Term = await election.stand(ANN)
    print(await term.resign(), await election.resign(), await election.leader(), election.watch())
    for one in (await election.leadership()).candidates:
        assert_type(one.data, User)
        print(await election.anoint(one), await election.promote(one), await election.demote(one.id))
        await election.evict(one)
    async for leadership in election.observe():
        assert_type(leadership.leader, quorate.Candidate[User] | None)


async def reply_to(message: quorate.Message[Job]) -> int:
    return message.number


async def groups(group: quorate.Group[User, Job, int]) -> None:
    member: quorate.Membership[User, Job, int] = await group.join("a", ANN)
    await member.update(ANN)
    assert_type((await member.receive()).value, Job)
    async for message in member.messages():
        await member.acknowledge(message, 1)
    await member.serve(reply_to)
    assert_type(await group.member("a"), quorate.Member[User] | None)
    assert_type((await group.send_any(Job.REPORT)).value, int)
    print(await group.send("a", Job.REPORT), await group.send_all(Job.REPORT), await group.try_join("b", ANN))
    print([one.metadata.age async for one in group.members()], await group.forget("a"), group.watch())
    await member.leave()
    registration: quorate.Registration[User, Job, int]
    async with group.register("a", ANN) as registration, group.cached() as members:
        await registration.update(members["a"].metadata)
        assert_type((await registration.receive()).value, Job)
        async for message in registration.messages():
            await registration.acknowledge(message, 1)
        await registration.serve(reply_to)


class Credits(quorate.StateMachine, version=1):
    balance = quorate.StateValue(Decimal(0), type=Decimal)
    owner = quorate.StateValue(None, type=UUID | None)
    calls = quorate.StateValue(0)

    @quorate.command
    def charge(self, price: Decimal, *, count: int = 1) -> Decimal:
        assert_type(self.owner, UUID | None)
        self.calls += 1
        self.balance -= price * count
        return self.balance

    @quorate.query
    def covers(self, price: Decimal) -> bool:
        return price <= self.balance


async def machines(machine: quorate.Machine) -> None:
    assert_type(await machine.call(Credits.charge, Decimal(1), count=4), Decimal)
    assert_type(await machine.ask(Credits.covers, price=Decimal(1)), bool)
    assert_type(await machine.ask(Credits.covers, Decimal(1), read=quorate.Stale(1)), bool)
    await machine.call(Credits.charge, 0.25)  # type: ignore[call-overload]
    await machine.call(Credits.charge, Decimal(1), amount=4)  # type: ignore[call-arg]
    await machine.ask(Credits.covers)  # type: ignore[call-overload]
    print(await machine.call("reserve", "1A", "ann"), await machine.ask("taken"), machine.watch("1A"))
    print(await machine.upgrade() + await machine.version())
    async for failed in machine.failed():
        assert_type(failed, quorate.FailedCall)
        print(failed.method, failed.arguments, failed.unix_ms)
        assert_type(await machine.retry(failed.id) or await machine.drop(failed.id), bool)
