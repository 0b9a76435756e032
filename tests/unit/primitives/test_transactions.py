"""Transactions, through handles over a group in the process."""

from __future__ import annotations

import inspect
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

import quorate
from quorate import Check, NotApplied, Put, step
from quorate.primitives import registry
from quorate.primitives.handles.handle import InterruptProtected
from quorate.primitives.handles.holding import Held
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.levels import LEVEL
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.public_calls import arguments_for, prepared

pytestmark = pytest.mark.slow


class Shop(Together):
    """The primitives of one key, as one client has them."""

    def __init__(self, group: Group, key: str = "shop 17") -> None:
        self.group_of_raft, self.port = group, LocalPort(group)
        self.client = Openers("", self.port)
        super().__init__(self.client, key)

    def other(self) -> Shop:
        """The same for another client."""
        return Shop(self.group_of_raft, self.key)


@pytest.fixture
def shop() -> Shop:
    return Shop(Group())


async def test_all_steps_take_effect_in_order_with_one_revision(shop: Shop) -> None:
    stock, shipping, audit = shop.counter("stock"), shop.work_queue("shipping"), shop.log("audit")
    await shop.transact((stock.set, 5), (shipping.clear,), (audit.clear,))
    before = shop.group_of_raft.applier.revision
    async with audit.watch() as entries, shipping.watch() as tasks:
        assert await shop.transact(
            (stock.add, -1),
            step(shipping.submit, "order", priority=3),
            (audit.append, "sold"),
            (audit.append, "twice"),
            (stock.get,),
        ) == (4, 1, 0, 1, 4)
        events = [await anext(tasks), await anext(entries), await anext(entries)]
    assert [event.value for event in events] == ["order", "sold", "twice"]
    assert {event.revision for event in events} == {before + 1} == {shop.group_of_raft.applier.revision}
    assert await shop.transact() == ()


async def test_a_task_counts_its_timeout_from_the_sending_of_its_transaction(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    jobs, now = shop.work_queue("jobs"), [0.0]
    send = LocalPort.send_transaction

    async def send_slowly(port: LocalPort, *args: Any, **options: Any) -> Any:
        answer = await send(port, *args, **options)
        now[0] += 4
        return answer

    await jobs.submit("job")
    monkeypatch.setattr(LocalPort, "clock_seconds", lambda _: now[0])
    monkeypatch.setattr(LocalPort, "send_transaction", send_slowly)
    (task,) = await shop.transact(step(jobs.try_take, limit=5))
    assert task.remaining() == 1


async def test_an_argument_that_is_no_step_gets_the_remedy_for_its_mistake(shop: Shop) -> None:
    stock = shop.counter("stock")
    call = stock.add(1)
    for wrong, remedy in [
        (stock.add, "in parentheses$"),
        (call, "do not call the method$"),
        (await stock.add(1), "has taken effect by itself$"),
    ]:
        with pytest.raises(TypeError, match=remedy):
            await shop.transact(wrong)
    call.close()


async def test_a_step_serves_a_waiting_client_before_the_next_step_runs(shop: Shop) -> None:
    jobs = shop.queue("jobs")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(shop.other().queue("jobs").take)
        await wait_all_tasks_blocked()
        with pytest.raises(NotApplied, match="step 2"):
            await shop.transact((jobs.offer, "x"), (jobs.poll,))
        assert (await shop.transact((jobs.offer, "x"), (jobs.size,)))[1] == 0


async def test_a_condition_that_is_not_met_undoes_the_steps_before_it(shop: Shop) -> None:
    stock, shipping, prices = shop.counter("stock"), shop.work_queue("shipping"), shop.map("prices")
    taken = []

    async def work() -> None:
        taken.append(await shop.other().work_queue("shipping").take())

    async with trio.open_nursery() as nursery, prices.watch() as events:
        nursery.start_soon(work)
        await wait_all_tasks_blocked()
        with pytest.raises(NotApplied, match=r"step 3, compare_and_set\(\) of <counter stock of") as info:
            await shop.transact(
                (shipping.submit, "never"), step(prices.put, "a", 1, ttl=1), (stock.compare_and_set, 7, 6)
            )
        assert (info.value.index, info.value.__cause__) == (2, None)
        await wait_all_tasks_blocked()
        assert not taken, "the waiting worker got nothing"
        await shop.transact((shipping.submit, "order"), (prices.put, "b", 2))
        assert (await anext(events)).key == "b"
    assert [(task.id, task.value) for task in taken] == [(1, "order")]


async def test_the_error_of_a_step_is_the_cause(shop: Shop) -> None:
    stock, prices, full = shop.counter("stock"), shop.map("prices"), shop.queue("full", capacity=1)
    for failing, kind in [
        ((stock.add, 2**63 - 1), quorate.OverflowRefused),
        ((prices.increment, "a"), TypeError),
        ((full.offer, 2), quorate.QueueFull),
        ((shop.list("empty").pop,), IndexError),
    ]:
        with pytest.raises(NotApplied, match=r"step 4, .* failed: ") as info:
            await shop.transact((stock.add, 1), (prices.put, "a", "text"), (full.offer, 1), failing)
        assert type(info.value.__cause__) is kind
    assert await shop.transact((stock.get,), (prices.get, "a"), (full.size,)) == (0, None, 0)


async def test_a_task_is_completed_with_its_result_or_not_at_all(shop: Shop) -> None:
    jobs, results = shop.work_queue("jobs"), shop.map("results")
    await jobs.submit_many([1, 2, 3, 4])
    first, removed, third, fourth = await jobs.take_many(4)
    await jobs.remove(removed.id)
    for complete in [(removed.complete,), (removed.complete,), (jobs.complete_many, [first, removed])]:
        with pytest.raises(NotApplied) as info:
            await shop.transact((results.put, "a", 1), complete)
        assert info.value.index == 1
    await jobs.remove(third.id)
    with pytest.raises(NotApplied):
        await shop.transact((jobs.complete_many, [fourth, third]))
    assert [task.state for task in (first, removed, third, fourth)] == [
        "connected",
        "lost",
        "lost",
        "connected",
    ]
    assert await results.size() == 0
    async with first:
        assert (await shop.transact((first.complete,), (results.put, "a", 1)))[0] is True
    assert (await jobs.stats()).completed == 1


async def test_a_lock_that_was_not_released_is_still_held_and_guards_its_block(shop: Shop) -> None:
    with pytest.raises(quorate.SessionLost), trio.fail_after(60):
        async with shop.lock("till") as grant:
            with pytest.raises(NotApplied):
                await shop.transact((grant.release,), (shop.map("m").remove, "missing"))
            assert grant.state == "connected" and await shop.other().lock("till").try_acquire() is None
            shop.port.lose()
            await trio.sleep_forever()


async def test_a_lock_that_is_lost_stops_the_transaction(shop: Shop) -> None:
    grant, audit = await shop.lock("till").acquire(), shop.log("audit")
    shop.port.lose()
    with pytest.raises(NotApplied):
        await shop.transact((audit.append, "closed"), (grant.release,))
    assert await audit.size() == 0


@pytest.mark.parametrize("write", ["none", "add", "put for the session"])
async def test_a_cancelled_transaction_gives_back_elements_only_without_other_writes(
    shop: Shop, write
) -> None:
    grant = await shop.lock("fence").acquire()
    orders, jobs = shop.queue("orders"), shop.work_queue("jobs")
    till, done = shop.lock("till"), shop.counter("done")
    await shop.transact((orders.offer_many, ["a", "b", "c"]), (jobs.submit, 1), (till.holder,), (done.get,))
    await shop.map("m").put("k", 0)
    shop.port.delivers = False
    async with trio.open_nursery() as nursery:
        taking = (orders.poll,), (orders.poll,), (jobs.try_take,), (till.try_acquire,)
        last = {
            "none": step(done.get),
            "add": step(done.add, 1),
            "put for the session": step(shop.map("m").put, "k", 1, session=True),
        }[write]
        nursery.start_soon(shop.transact, (grant.check,), *taking, last)
        await wait_all_tasks_blocked()
        assert await till.holder() is not None
        nursery.cancel_scope.cancel()
    shop.port.open()
    assert [element async for element in orders] == list("abc" if write == "none" else "c")
    assert (await till.holder(), (await jobs.take()).attempt, await done.get()) == (None, 1, write == "add")


async def test_a_grant_can_be_released_after_a_transaction_that_never_left(shop: Shop) -> None:
    grant = await shop.lock("till").acquire()
    shop.port.sends = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(shop.transact, (grant.release,))
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    shop.port.open()
    assert await grant.release()


async def test_a_primitive_that_another_client_deleted_is_created_again(shop: Shop) -> None:
    stock, audit = shop.counter("stock"), shop.log("audit")
    await shop.transact((stock.add, 5), (audit.append, 1))
    await shop.other().log("audit").delete()
    assert await shop.transact((stock.add, 1), (audit.append, 2)) == (6, 0)


async def test_checks_of_a_key_space_stop_the_transaction_unless_it_has_other_steps(shop: Shop) -> None:
    keys, etcd, count = shop.kv("keys"), shop.etcd("etcd"), shop.counter("count")
    await shop.transact((keys.put, "a", {"x": 1, "y": 2}), (etcd.put, "a", "1"))
    for unmet in [(keys.put_if_absent, "a", 1), (etcd.put_if_absent, "a", "2")]:
        with pytest.raises(NotApplied):
            await shop.transact((count.add, 1), unmet)
    either = step(keys.transact, [Check("a", exists=False)], [Put("b", 1)], [Put("c", 1)])
    assert not (await shop.transact(either))[0].held
    same = step(keys.transact, [Check("a", value={"y": 2, "x": 1})], [Put("b", 1)])
    assert (await shop.transact((count.add, 1), same))[0] == 1


async def test_an_error_after_the_transaction_took_effect_is_the_result_of_its_step(shop: Shop) -> None:
    count, missing = await shop.transact((shop.counter("n").add, 1), (shop.list("empty").get, 3))
    assert count == 1 and isinstance(missing, IndexError)


async def test_a_call_that_needs_several_commands_changes_nothing(shop: Shop) -> None:
    count, many = shop.counter("count"), range(2000)
    for method, items in [
        (shop.work_queue("w").submit_many, many),
        (shop.log("log").append_many, many),
        (shop.queue("q").offer_many, many),
        (shop.list("l").extend, many),
        (shop.set("s").add_all, many),
        (shop.set("s").retain_all, many),
        (shop.counter_map("c").add_many, many),
        (shop.map("m").put_many, dict.fromkeys(many)),
        (shop.multimap("mm").put_many, list(enumerate(many))),
    ]:
        with pytest.raises(quorate.TooLarge, match="of these 2000 items: split it"):
            await shop.transact((count.add, 1), (method, items))
    await shop.set("s").add_all(many)
    await shop.counter_map("c").add_many(dict.fromkeys(many, 0))
    await shop.work_queue("w").submit_many(many)
    for leaves_a_rest in [
        step(shop.set("s").retain_all, []),
        step(shop.counter_map("c").remove_zeros),
        step(shop.work_queue("w").clear, waiting_only=True),
    ]:
        with pytest.raises(NotApplied, match="changes too much: split it"):
            await shop.transact((count.add, 1), leaves_a_rest)
    assert await shop.transact((count.get,), (shop.set("s").size,)) == (0, 2000)


async def test_steps_that_cannot_be_one_transaction_are_refused_with_the_remedy(shop: Shop) -> None:
    add, client = (shop.counter("stock").add, 1), shop.client
    for wrong, kind, text in [
        ((Together(client, "shop 18").counter("stock").add, 1), ValueError, "co-located with 'stock' of"),
        ((client.counter("stock").add, 1), ValueError, "is not co-located"),
        ((shop.counter("stock", namespace="other").add, 1), ValueError, "same key and namespace"),
        ((shop.other().counter("stock").add, 1), ValueError, "another client"),
        ((shop.map("m").items,), ValueError, "no single answer"),
        ((print, 1), ValueError, "no method of a"),
        ((shop.map("m").put, "a", object()), TypeError, "object"),
        ([add], TypeError, r"write \* before"),
        ((shop.lock("l", reentrant=True).try_acquire,), ValueError, "reentrant"),
        (4, TypeError, "do not call the method"),
        ((lambda: 1,), TypeError, "a step is a method"),
    ]:
        with pytest.raises(kind, match=text):
            await shop.transact(add, wrong)
    with pytest.raises(ValueError, match="an earlier call changes the same primitive"):
        await shop.transact(add, *[(shop.semaphore("s", permits=2).try_acquire,)] * 2)
    with pytest.raises(ValueError, match="spread over partitions"):
        await client.transact((client.map("spread").put, "a", 1), (client.map("spread").put, "b", 1))
    with pytest.raises(quorate.TooLarge, match="65 steps"):
        await shop.transact(*[add] * 65)
    with pytest.raises(ValueError, match="have no partitions"):
        shop.map("m", partitions=4)
    assert await shop.counter("stock").get() == 0
    assert not await client.map("spread").exists()
    pinned = client.map("pinned", pinned=True)
    assert (await client.transact((pinned.put, "a", 1), (pinned.increment, "a")))[1] == 2


# --- Every method -----------------------------------------------------------------------------------------

REFUSED = {
    "it may wait": "acquire take take_many serve stand wait enter receive send send_any Round.leave",
    "it may wait for the id": "Group.join",
    "it may wait for its next": "Registration.acknowledge Registration.receive Registration.update",
    "it waits for": "wait_for wait_for_change send_all WorkQueue.result",
    "it reads and then writes": "compute",
    "it lists and then": "SortedMap.remove_range SortedSet.remove_range",
    "it tries two commands": "Tree.put",
    "it takes ids from a stock": "IdGenerator.next",
    "it may end several terms": "Election.resign",
    "it runs a class of yours": (
        "Machine.ask Machine.call Machine.drop Machine.retry Machine.upgrade Machine.version"
    ),
    "it concerns several locks": "Locks.acquire Locks.try_acquire HeldLocks.release",
    "it removes the name": "delete",
    "a transaction creates its": "exists",
    "it concerns the client": "position",
}
"""By reason: the methods that cannot be steps."""
METHODS = [
    (name, method)
    for name in sorted(quorate.__all__)
    if inspect.isclass(kind := getattr(quorate, name)) and issubclass(kind, InterruptProtected)
    for method, _ in inspect.getmembers(kind, inspect.iscoroutinefunction)
    if not method.startswith("_") and (name == "Map" or method not in ("exists", "delete", "position"))
]


async def called(kind: str, name: str, *, as_step: bool) -> tuple[Any, dict[bytes, bytes]]:
    """The result of a method in a new group, and the rows of the primitive afterwards."""
    shop = Shop(Group())
    shop.group_of_raft.entry_level = LEVEL
    owner = await prepared(shop, kind)
    method = getattr(owner, name)
    arguments, options = await arguments_for(owner, kind, name)
    if hasattr(owner, "_ref") and owner._ref.primitive is None and kind != "Machine":
        await shop.port.spread(owner._ref, (), create=True)
    if as_step:
        try:
            (result,) = await shop.transact(step(method, *arguments, **options))
        except NotApplied:
            result = False
    else:
        if (kind, name) == ("Kv", "history"):  # It tells the latest revision, and a transaction is one more.
            await shop.port.spread(shop.counter("other")._ref, (), create=True)
        result = await method(*arguments, **options)
    own = owner._ref.primitive.to_bytes()
    rows = {key: row for key, row in shop.group_of_raft.state().items() if key[2:12] == own}
    return repr(result) if isinstance(result, Held) else result, rows


@pytest.mark.parametrize(("kind", "name"), METHODS)
async def test_each_method_does_as_a_step_what_it_does_alone_or_says_why_not(kind: str, name: str) -> None:
    reasons = [reason for reason, names in REFUSED.items() if f"{kind}.{name}" in names.split()]
    if not reasons and (kind, name) != ("IdGenerator", "take"):
        reasons = [reason for reason, names in REFUSED.items() if name in names.split()]
    if reasons:
        with pytest.raises(ValueError, match=f"{name}.* cannot be a step of a transaction: {reasons[0]}"):
            await called(kind, name, as_step=True)
    else:
        assert await called(kind, name, as_step=True) == await called(kind, name, as_step=False)


async def test_a_lease_shows_the_key_and_the_name_apart(shop: Shop) -> None:
    (lease,) = await shop.transact(step(shop.kv("settings").grant, 30))
    assert "of 'settings' of 'shop 17'" in repr(lease)


@pytest.mark.parametrize("name", ["lock", "read_write_lock", "semaphore", "election"])
def test_only_checks_may_share_a_revision_with_a_grant(name: str) -> None:
    """Any other command may grant to a waiter, which would get the same fencing token."""
    described = OPERATIONS[registry.load_handle_class(name).TYPE]
    repeatable = {
        operation.name
        for op, operation in described.commands.items()
        if not described.is_once_per_transaction(op)
    }
    assert repeatable == {"CHECK"}
