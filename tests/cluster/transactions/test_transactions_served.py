"""Transactions on real nodes: in each style, on the command line, and while their slot moves."""

from __future__ import annotations

import asyncio
import io
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
import quorate.blocking
from quorate import step
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.fixture
def client(node):
    with quorate.blocking.connect(node.url) as connected:
        yield connected


def test_threads_sell_no_more_than_there_is(client) -> None:
    shop = client.together("shop of threads")
    stock, shipping = shop.counter("stock"), shop.work_queue("shipping")
    stock.set(30)

    def sell(_) -> int:
        sold = 0
        while had := stock.get():
            try:
                steps = (stock.compare_and_set, had, had - 1), step(shipping.submit, had)
                shop.transact(*steps, timeout=GUARD_S)
                sold += 1
            except quorate.NotApplied as error:
                assert error.index == 0
        return sold

    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(sell, range(4))) == 30
    assert [task.value for task in shipping.tasks()] == list(range(30, 0, -1))


def test_a_thread_gets_blocking_tasks_and_grants_and_gives_them_back(client) -> None:
    shop = client.together("shop of grants")
    jobs, till, audit = shop.work_queue("jobs"), shop.lock("till"), shop.log("audit")
    _, task, grant = shop.transact((jobs.submit_many, iter("ab")), (jobs.try_take,), (till.try_acquire,))
    assert isinstance(task, quorate.blocking.Task) and isinstance(grant, quorate.blocking.Grant)
    with grant, jobs.take() as other:
        steps = (jobs.complete_many, [task]), (other.complete,), (grant.release,), (audit.append, 1)
        assert client.submit(shop.transact, *steps).result(GUARD_S) == ([True], True, True, 0)
    assert (jobs.stats().completed, till.holder()) == (2, None)
    with pytest.raises(TypeError, match="give it to transact"):
        shop.transact(step(audit.append, 1, timeout=5))


def test_asyncio_compares_dicts_whatever_their_order(node) -> None:
    async def main() -> None:
        async with quorate.connect(node.url) as client:
            shop = client.together("shop of asyncio")
            for entries in (shop.map("map"), shop.sorted_map("sorted")):
                await entries.put("k", {"a": 1, "b": 2})
                await shop.transact((entries.compare_and_set, "k", {"b": 2, "a": 1}, 3))
                assert await entries.get("k") == 3
            large = step(shop.log("large").append, bytes(1_000_000))
            assert await shop.transact(large, (entries.size,)) == (0, 1)

    asyncio.run(main())


def test_each_key_has_names_of_its_own_in_one_slot_and_keys_are_spread(client) -> None:
    shops = [client.together(f"shöp {number}") for number in range(60)]
    for number, shop in enumerate(shops):
        shop.transact((shop.counter("stock").set, number), (shop.map("{stock}").put, 1, 1))
    client.counter("stock").set(-1)
    assert [shop.counter("stock").get() for shop in shops] == list(range(60))

    def places(key: str) -> set[tuple[int, int]]:
        found = [client.admin("primitive-info", one.name) for one in client.primitives(together=key)]
        assert len(found) == 2
        return {(part["slot"], part["group"]) for one in found for part in one["partitions"]}

    spread = [places(shop.key) for shop in shops]
    assert {len(one) for one in spread} == {1}
    assert {group for ((_, group),) in spread} == set(client.shard_map().owners)
    listed = next(client.primitives("st", together="shöp 7"))
    assert (listed.together, listed.own_name) == ("shöp 7", "stock")
    handle = client.counter(listed.name)
    assert (handle.together, handle.name, handle.get()) == ("shöp 7", "stock", 7)


def test_what_lies_together_moves_as_a_whole_while_transactions_go_on(node, client, run) -> None:
    shop = client.together("shop that moves")
    left, right = shop.counter("left"), shop.counter("right")
    shop.transact((left.get,), (right.get,))
    (place,) = json.loads(run("locate", "--together", shop.key, "left", "-w", "json")[1])
    other = min(set(client.shard_map().owners) - {place["group"]})
    with ThreadPoolExecutor(1) as pool:
        moving, count = pool.submit(command, "slot", "move", str(place["slot"]), str(other), url=node.url), 0
        while not moving.done() or count < 5:
            count += 1
            assert shop.transact((left.add, -1), (right.add, 1), timeout=GUARD_S) == (-count, count)
        assert moving.result().returncode == 0, moving.result().stderr
    rows = json.loads(run("locate", "--together", shop.key, "right", "-w", "json")[1])
    assert (rows[0]["slot"], rows[0]["group"]) == (place["slot"], other)


def test_a_step_stores_json_as_it_was_typed_or_says_that_it_does_not(run) -> None:
    shop = ("--together", "shop of quotes")

    def stored(typed: str) -> tuple[int, str, str]:
        code, _, errors = run("transact", *shop, f"map put users bob {typed}")
        return code, run(*shop, "map", "get", "users", "bob", "-w", "simple")[1], errors

    assert stored('{"age":3}') == (0, '{"age": 3}\n', "")
    assert stored('"{\\"age\\": 4}"') == (0, '{"age": 4}\n', "")
    assert stored('"two words"') == (0, "two words\n", "")
    code, value, errors = stored('{"age": 5,}')
    assert (code, value) == (2, "two words\n") and "the JSON is not valid" in errors
    for typed in ('"3"', '"true"', '"a\\nb"'):
        code, value, errors = stored(typed)
        assert (code, value) == (2, "two words\n") and f"'{typed}' for the JSON string" in errors
    assert run("transact", *shop, 'map put users "3" x', 'counter add stock "3"')[::2] == (0, "")


def test_steps_come_from_files_and_standard_input_and_errors_name_the_line(
    run, tmp_path, monkeypatch
) -> None:
    shop, file = ("--together", "shop of files", "-w", "json"), tmp_path / "steps"
    lines = ("# a sale", "", "  counter add stock 1", 'map put users zoë ["a\u2028b"] --if-absent', "")
    file.write_bytes("\r\n".join(lines).encode("utf-8-sig"))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("map get users zoë".encode("utf-16"))))
    code, output, _ = run("transact", *shop, "counter add stock 1", f"@{file}", "-")
    rows = json.loads(output)
    assert (code, [row["prints"] for row in rows[:2]]) == (0, ["1", "2"])
    assert (rows[1]["step"], rows[3]["answer"]["value"]) == ("counter add stock 1", ["a\u2028b"])
    code, _, errors = run("transact", *shop, f"@{file}")
    assert code == 4 and f"({file}, line 4), did not meet its condition" in errors
    for content, text in [
        (b"counter add stock 1\n\ncounter add stock x\n", f"'counter add stock x' ({file}, line 3)"),
        (b"'counter add stock 1'", "without quotes around it"),
        (b"# nothing\n", "has no steps"),
        (b"", "has no steps"),
        (b"map put users zo\xeb 1", "byte 16 is not UTF-8"),
        (b"counter add stock 1\nmap items users", "line 2) cannot be a step"),
        (b"map put users bob " + b"x" * (2 << 20), "line 1)"),
    ]:
        file.write_bytes(content)
        code, _, errors = run("transact", *shop, f"@{file}")
        assert code == 2 and text in errors and len(errors) < 1000, text
    for argument, text in [(f"@{file}.txt", "no such file"), ("@", "names no file"), ("-", "has no steps")]:
        code, _, errors = run("transact", *shop, argument)
        assert code == 2 and text in errors, argument
    assert json.loads(run(*shop, "counter", "get", "stock")[1])["value"] == 2


def test_the_command_line_changes_all_or_nothing(run) -> None:
    shop = ("--together", "shop of shells")
    sell = ("counter add stock -1", "work-queue submit shipping '{\"id\": 7}' --priority 2")
    code, output, _ = run("transact", *shop, *sell, "map put sold 7 yes --if-absent", "-w", "json")
    assert (code, [row["prints"] for row in json.loads(output)]) == (0, ["-1", "1", None])
    code, _, errors = run("transact", *shop, *sell, "map put sold 7 again --if-absent")
    assert code == 4 and "step 3, `map put sold 7 again --if-absent`, did not meet its condition" in errors
    for wrong, text in [
        ("queue take orders", "it waits"),
        ("lock run till", "runs a program"),
        ("status now", "with a type"),
        ("map items sold", "page by page"),
        ("counter add stock x", "'counter add stock x'"),
        ("counter", "as one argument"),
        ("map put sold 'open", "closing quotation"),
        ("map sell", "put, get"),
        ("counter get stock --url quorate://127.0.0.1:1", "global options"),
    ]:
        code, _, errors = run("transact", *shop, *sell, wrong)
        assert code == 2 and text in errors, wrong
    assert run(*shop, "counter", "get", "stock")[:2] == (0, "-1\n")
    code, _, errors = run("transact", *sell)
    assert code == 2 and "is not co-located" in errors
    assert "'stock' of 'shop of shells'" in run("primitive", "ls", *shop)[1]
    assert run("counter", "get", "stock", "--together", "")[0] == 2


def test_across_groups_each_step_of_the_command_line_has_its_own_key(run, client) -> None:
    steps = ("counter add tea -1 --together east", "counter add tea 1 --together=west", "counter add tea 5")
    once = "map put moved tea yes --if-absent"
    code, _, errors = run("transact", *steps)
    assert code == 2 and "--across-groups" in errors
    assert run("transact", "--across-groups", *steps, once)[0] == 0
    code, _, errors = run("transact", "--across-groups", *steps, once)
    assert code == 4 and f"step 4, `{once}`, did not meet its condition" in errors
    code, output, _ = run("transact", "--across-groups", "--together", "north", *steps, "-w", "json")
    assert (code, [row["prints"] for row in json.loads(output)]) == (0, ["-2", "2", "5"])
    openers = (*map(client.together, ("east", "west", "north")), client)
    assert [opener.counter("tea").get() for opener in openers] == [-2, 2, 5, 5]


def test_threads_complete_each_task_with_its_transfer_across_groups(client) -> None:
    jobs, accounts = client.work_queue("transfers"), client.map("accounts of threads")
    jobs.submit_many(["ab", "bc", "ca", "ba"] * 5)

    def work(_) -> None:
        while task := jobs.try_take():
            payer, payee = task.value
            steps = (task.complete,), (accounts.increment, payer, -1), (accounts.increment, payee, 1)
            client.transact(*steps, across_groups=True, timeout=GUARD_S)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
    assert (dict(accounts.items()), jobs.stats().completed) == ({"a": 5, "b": -5, "c": 0}, 20)


def test_each_kind_of_blocking_grant_fences_any_write_across_groups(client) -> None:
    data = client.map("fenced from afar")
    taking = (client.lock("far lock").try_acquire,), (client.semaphore("far", permits=1).try_acquire,)
    grants = (*client.transact(*taking, across_groups=True), client.election("far leader").stand("me"))
    for count, grant in enumerate(grants, 1):
        steps = (data.increment, "k"), (grant.check,)
        with grant:
            assert client.transact(*steps, across_groups=True) == (count, True)
        with pytest.raises(quorate.NotApplied) as refused:
            client.transact(*steps, across_groups=True)
        assert (refused.value.index, data.get("k")) == (1, count)


def test_a_key_lock_fences_its_key_in_a_partitioned_map(client) -> None:
    accounts = client.map("fenced accounts")
    with accounts.lock("alice") as grant:
        assert grant.check()
        client.transact(step(grant.check), step(accounts.put, "alice", {"a": 1, "b": 2}))
        client.transact(step(grant.check), step(accounts.compare_and_set, "alice", {"b": 2, "a": 1}, 7))
    with pytest.raises(quorate.NotApplied):
        client.transact(step(grant.check), step(accounts.put, "alice", 0))
    assert accounts.get("alice") == 7


def test_a_transaction_opens_its_partition_even_after_the_map_was_replaced(client, node) -> None:
    data = client.map("replaced under transactions")
    with quorate.blocking.connect(node.url) as other:
        for options in ({"partitions": 3}, {"pinned": True}, {"partitions": 5}, None):
            if options:
                other.map(data.name, **options).put("first", 0)
            for key in "abcd":
                assert client.transact((data.increment, key), (data.get, key)) == (1, 1)
                assert other.map(data.name).get(key) == 1
            other.map(data.name).delete()
