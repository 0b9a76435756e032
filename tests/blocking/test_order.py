"""The calls that one thread starts on one partition take effect in order, and complete in it."""

from __future__ import annotations

import random
import threading
from concurrent.futures import wait
from dataclasses import dataclass
from types import MappingProxyType

import pytest
import trio
import trio.testing

import quorate.blocking
from quorate.primitives.handles.copies import copy_argument
from quorate.router.blocking import order
from tests.helpers.chance import SEED
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def results(futures):
    return [future.result(GUARD_S) for future in futures]


def mixed_calls(client, name, count, between=lambda number: None):
    """Submits reads, writes and longer calls, and checks each against a dict that makes them in order."""
    chance, entries, model = random.Random(SEED), client.map(name, pinned=True), {}
    futures, expected, completed = [], [], []
    while len(futures) < count:
        kind = chance.choice(["get_and_put", "get_and_put", "get", "put_many", "get_many", "compute"])
        for _ in range(chance.choice([1, 1, 9])):
            number, key = len(futures), chance.randrange(2)
            between(number)
            arguments, result = {
                "get_and_put": ((key, number), model.get(key)),
                "get": ((key,), model.get(key)),
                "put_many": (({key: number},), None),
                "get_many": (([key],), ...),
                "compute": ((key, lambda _, number=number: number), None),
            }[kind]
            if kind in ("get_and_put", "put_many", "compute"):
                model[key] = number
            futures.append(client.submit(getattr(entries, kind), *arguments))
            futures[-1].add_done_callback(lambda _, number=number: completed.append(number))
            expected.append(... if kind in ("put_many", "compute") else result)
    assert [entries.get(key) for key in model] == list(model.values())
    got = [getattr(one, "value", one) for one in results(futures)]
    assert [... if wanted is ... else one for one, wanted in zip(got, expected, strict=True)] == expected
    assert completed == list(range(len(futures)))


def test_reads_writes_and_longer_calls_take_effect_and_complete_in_order(client):
    mixed_calls(client, "mixed calls", 200)


@pytest.mark.long("scenarios")
def test_the_order_holds_through_failovers():
    with steady_cluster(3) as nodes, quorate.blocking.connect(nodes.url) as client:

        def between(number):
            if number % 300 == 299:
                node = nodes.nodes[number // 300 % 3]
                node.kill()
                node.start()

        mixed_calls(client, "mixed calls", 1000, between)


def test_writes_keep_their_order_after_another_client_has_deleted_their_primitive(client, node):
    counter = client.counter("deleted meanwhile")
    counter.add(1)
    with quorate.blocking.connect(node.url) as other:
        other.counter("deleted meanwhile").delete()
    assert results([client.submit(counter.add, 1) for _ in range(700)]) == list(range(1, 701))


def test_a_transaction_keeps_its_place_among_the_calls_of_its_primitives(client):
    shop = client.together("ordered shop")
    first, second = shop.counter("first"), shop.counter("second")
    futures = []
    for _ in range(10):
        futures.append(client.submit(second.add, 1))
        client.submit(client.transact, quorate.step(first.add, 1), quorate.step(second.add, 1))
    assert results(futures) == list(range(1, 20, 2))


def test_a_transaction_across_groups_keeps_its_place_on_the_primitive_of_each_step(client):
    chance, counts = random.Random(SEED), {f"ordered {number}": 0 for number in range(4)}
    futures, expected = [], []
    for _ in range(60):
        names = chance.sample(list(counts), chance.choice([1, 1, 2, 3]))
        counts.update({name: counts[name] + 1 for name in names})
        steps = [(client.counter(name).add, 1) for name in names]
        if len(steps) == 1:
            futures.append(client.submit(*steps[0]))
            expected.append(counts[names[0]])
        else:
            futures.append(client.submit(client.transact, *steps, across_groups=True))
            expected.append(tuple(counts[name] for name in names))
    reads = [(client.counter(name).get,) for name in ("ordered and idle", *counts)]
    assert client.transact(*reads, across_groups=True, timeout=GUARD_S) == (0, *counts.values())
    assert results(futures) == expected


def test_a_transaction_across_groups_waits_for_earlier_calls_even_if_it_begins_with_a_grant(client):
    entries = client.map("fenced entries")
    with client.lock("fence").acquire() as grant:
        for number in range(20):
            client.submit(entries.put_many, {"k": number})
        assert client.transact((grant.check,), (entries.get, "k"), across_groups=True) == (True, 19)


async def test_a_waiting_transaction_holds_up_only_its_own_primitives_until_it_is_cancelled(client):
    lanes, begun, scopes = order.Order(), [], {}

    async def call(names):
        async def begin():
            begun.append(names)
            await trio.sleep_forever()

        turn = order.make_transaction_turn(client.counter(name)._resolve().add for name in names)
        with trio.CancelScope() as scopes[names]:
            await lanes.run("a thread", turn, begin)

    async with trio.open_nursery() as nursery:
        for names in ("a", "ba", "cb", "c", "d"):
            nursery.start_soon(call, names)
            await trio.testing.wait_all_tasks_blocked()
        assert begun == ["a", "d"]
        scopes["ba"].cancel()
        await trio.testing.wait_all_tasks_blocked()
        assert begun == ["a", "d", "cb"]
        nursery.cancel_scope.cancel()
    assert not lanes._lanes


def test_a_removal_that_has_to_find_the_stored_form_keeps_its_place(client):
    entries, several = client.map("other forms"), client.multimap("other forms too", type=dict[str, int])
    stored, equal = {"b": 1, "a": 2}, {"a": 2, "b": 1}
    entries.put("k", stored)
    client.multimap("other forms too").put("k", stored)
    assert results(
        [
            client.submit(entries.remove, "k", value=equal),
            client.submit(entries.put, "k", 1),
            client.submit(several.remove, "k", equal),
            client.submit(several.put, "k", equal),
        ]
    )[::2] == [True, True]
    assert entries.get("k") == 1 and list(several.get("k")) == [equal]


def test_a_call_that_waits_for_others_holds_up_no_later_one(client):
    queue = client.queue("waits in order")
    taking = client.submit(queue.take)
    assert queue.size(timeout=GUARD_S) == 0
    queue.offer_many([7], timeout=GUARD_S)
    assert taking.result(GUARD_S) == 7


def test_a_submitted_call_takes_its_arguments_as_they_are_at_the_call(client):
    entries, queue, reused = client.map("reused values"), client.queue("reused elements"), {"n": [0]}

    def each_time_the_same():
        for reused["n"][0] in range(3):
            yield reused

    futures = [client.submit(queue.offer_many, each_time_the_same())]
    for reused["n"][0] in range(30):
        futures.append(client.submit(entries.put, reused["n"][0], reused))
        futures.append(client.submit(client.map("reused defaults").compute, reused["n"][0], dict, reused))
    wait(futures)
    assert dict(client.map("reused defaults").items()) == dict(entries.items())
    assert dict(entries.items()) == {number: {"n": [number]} for number in range(30)}
    assert list(queue.elements()) == [{"n": [number]} for number in range(3)]
    default = object()
    assert client.submit(entries.get, "none", default).result(GUARD_S) is default


def test_objects_are_copied_and_what_is_no_value_is_left_to_the_call():
    @dataclass
    class User:
        names: list

    user, endless = User(["a"]), []
    endless.append(endless)
    assert copy_argument(user) == user and copy_argument(user).names is not user.names
    assert copy_argument(endless) is endless


@dataclass(frozen=True)
class Guarded:
    numbers: list[int]

    def __post_init__(self):
        object.__setattr__(self, "guard", threading.Lock())

    def __call__(self):
        return self.numbers


def test_what_deepcopy_refuses_is_taken_at_the_call_too():
    source = {"k": [1]}
    record, step = Guarded(source["k"]), quorate.step(source.update, source.values(), more=source)
    copies = copy_argument([record, MappingProxyType(source), source.values(), step])
    source["k"].append(2)
    assert copies[:3] == [Guarded([1]), {"k": [1]}, [[1]]]
    assert (copies[3].arguments, copies[3].options) == (([[1]],), {"more": {"k": [1]}})


def test_a_generator_may_yield_one_object_again(client):
    queue, reused = client.queue("yielded again"), {}
    queue.offer_many(reused for reused["n"] in range(3))
    client.transact((queue.offer_many, (reused for reused["n"] in range(3, 5))))
    assert list(queue.elements()) == [{"n": number} for number in range(5)]


def test_calls_that_wait_in_one_slot_leave_room_for_other_things_there(client):
    shop = client.together("crowded shop")
    takes = [client.submit(shop.queue(name).take) for name in "ab" for _ in range(550)]
    assert shop.counter("beside").increment(timeout=GUARD_S) == 1
    assert shop.lock("beside too").try_acquire(timeout=GUARD_S) is not None
    for name in "ab":
        shop.queue(name).offer_many(range(550))
    assert sorted(results(takes)) == sorted([*range(550)] * 2)


def test_a_wait_for_keys_sees_the_writes_that_were_submitted_before(client):
    entries = client.map("waited for")
    for number in range(10):
        client.submit(entries.put, "job", number)
        assert entries.wait_for(["job"], timeout=GUARD_S) == {"job": number}
