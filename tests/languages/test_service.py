"""What a client that is made from the specification gets from the service."""

from __future__ import annotations

import json
import math
import time
from itertools import islice
from random import Random

import pytest
import trio

import quorate.blocking
from quorate.primitives.errors import ClientClosed, Retry
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.codec import encode_value as cbor
from quorate.shards.frontends.api.errors import describe_error
from quorate.shards.frontends.api.handle_caches import HandleBudget
from quorate.shards.frontends.api.messages import encode
from quorate.shards.frontends.api.sessions import Session
from quorate.shards.frontends.api.watches import STALL_S, STALLED_MAX
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.chance import SEED
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import CLASSES, Api, Failed, Stream, clock, message, packed, proxy

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def address(node):
    with proxy(node.url) as process:
        yield process.address


@pytest.fixture
def python(node, request):
    with quorate.blocking.connect(node.url, namespace=request.node.name) as client:
        yield client


@pytest.fixture
def api(address, python):
    with Api(address) as opened:
        yield opened.open(namespace=python.namespace)
        opened.close()


def results(batch, count):
    return {one.id: one for one in islice((one for part in batch for one in part.results), count)}


def events(watch):
    return (one for one in watch if one.HasField("result"))


def test_values_are_stored_in_one_form_or_refused(api, python):
    for vector in json.loads((ROOT / "router/languages/values.json").read_text()):
        if "refused" in vector:
            with pytest.raises(Failed) as failed:
                api.call("Value.Set", "v", value=bytes.fromhex(vector["refused"]))
            assert (failed.value.status, failed.value.error.retry) == (Status.INVALID_ARGUMENT, "never")
            continue
        for text in (vector["stored"], *vector["accepted"]):
            api.call("Value.Set", "v", value=bytes.fromhex(text))
            assert api.call("Value.Get", "v").hex() == vector["stored"]
            assert python.value("v").compare_and_set(decode_value(bytes.fromhex(vector["stored"])), "other")


@pytest.mark.parametrize(
    ("value", "ending"),
    [
        (b"\xc2\x49" + b"\1" * 9, "store it as text"),
        (b"\xc0" + cbor("+10000-01-01T00:00:00Z"), "store others as numbers"),
        (b"\xd8\x25" + cbor(bytes(16)), "list or map"),
        (b"\xd9\x30\x39\1", "list or map"),
        (b"\x81" * 17 + b"\1", "deeper than 16 levels"),
        (b"\x81" * 30 + b"\1", "deeper than 16 levels"),
        (b"\xa1\1\1", "keys are str"),
    ],
    ids=["big integer", "year", "known tag", "unknown tag", "deep", "deeper", "key"],
)
def test_a_refused_value_is_explained_in_words_that_hold_in_any_language(api, value, ending):
    with pytest.raises(Failed) as failed:
        api.call("Value.Set", "v", value=value)
    assert failed.value.error.message.endswith(ending)


def test_null_is_a_value_and_a_missing_one_is_absent(api, python):
    python.map("m").put("k", None)
    assert [api.call("Map.Get", "m", key=cbor(key)) for key in ("k", "other")] == [cbor(None), None]


def test_an_error_has_its_kind_and_says_whether_a_retry_is_safe(api):
    small = {"name": "q", "capacity": 1}
    api.call("Queue.Offer", small, value=cbor(1))
    for call, expected in (
        (lambda: api.call("Queue.Offer", small, value=cbor(2)), ("QueueFull", "safe")),
        (lambda: api.call("Counter.Increment", "q"), ("TypeMismatch", "never")),
        (lambda: api.call("List.Get", "l", index=3), ("NotFound", "never")),
        (lambda: api.call("Map.Get", "m"), ("InvalidArgument", "never")),
        (lambda: api.call("SortedMap.RemoveRange", "s", start=cbor(None)), ("InvalidArgument", "never")),
        (lambda: api.call("Set.AddAll", "s", elements=[b"\1"] * 20_000), ("TooLarge", "never")),
        (lambda: api.call("Counter.Get", {"name": "c", "session": "gone"}), ("SessionLost", "safe")),
        (lambda: api.call("Lock.Acquire", {"name": "l", "session": ""}), ("InvalidArgument", "never")),
    ):
        with pytest.raises(Failed) as failed:
            call()
        assert (failed.value.error.kind, failed.value.trailers[b"quorate-retry"].decode()) == expected


@pytest.mark.parametrize("is_batched", [False, True])
def test_a_take_that_is_given_up_loses_no_element(api, python, is_batched):
    random, taken = Random(SEED), []
    python.queue("q").offer_many(range(100))
    batch = Stream(api, "Session.Batch").send(session=api.session)
    for _ in range(120):
        if is_batched:
            batch.send(calls=[packed("Queue.Take", 1, target={"name": "q"})])
        else:
            take = api.begin("Queue.Take", "q")
        time.sleep(random.random() / 300)  # Gives up before, during and after the grant.
        if is_batched:
            (result,) = next(batch.send(calls=[{"id": 1}])).results
            assert result.error.kind in ("", "Cancelled")
            taken.append(message("Queue.Take", "Response").FromString(result.response).result)
        else:
            try:
                taken.append(next(take.send()).result)
            except Failed as failed:
                assert failed.status == Status.CANCELLED
    rest = set(range(100)) - {decode_value(one) for one in taken if one}
    wait_until(lambda: set(python.queue("q")) == rest)
    assert len(rest) + sum(map(bool, taken)) == 100


def test_writes_of_a_batch_keep_their_order_and_a_bad_or_waiting_call_disturbs_none(api, python):
    calls = [packed("List.Append", n, target={"name": "l"}, value=cbor(n)) for n in range(1500)]
    calls += [packed("Counter.Get", n, target={"name": "c"}) for n in range(1500, 2500)]
    bad = [{"id": -1, "method": "/no"}, {**calls[0], "id": -2, "request": b"\xff"}, packed("Map.Keys", -3)]
    waiting = packed("Queue.Take", -4, target={"name": "q"})
    batch = Stream(api, "Session.Batch").send(session=api.session, calls=[waiting, *bad, *calls])
    found = results(batch, 2503)
    assert {id for id, one in found.items() if one.error.kind} == {-1, -2, -3}
    assert list(python.list("l")) == [id for id in found if 0 <= id < 1500] == list(range(1500))


def test_a_key_lock_fences_a_write_to_its_key(api, python):
    data, key = {"name": "fenced"}, cbor("a")
    held = {"held": api.call("KeyLock.TryAcquire", {**data, "key": key}).held}

    def write(value):
        steps = [
            packed("KeyGrant.Check", target=held),
            packed("Map.Put", target=data, key=key, value=cbor(value)),
        ]
        api.call("Client.Transact", {}, steps=steps)

    write(1)
    assert api.call("KeyGrant.Release", held)
    assert not api.call("KeyGrant.Check", held)
    with pytest.raises(Failed) as failed:
        write(2)
    assert (failed.value.error.kind, python.map("fenced").get("a")) == ("NotApplied", 1)


def test_a_transaction_takes_effect_as_a_whole_with_its_grants(api, python):
    jobs, stock = ({"name": name, "together": "shop"} for name in ("jobs", "stock"))
    api.call("WorkQueue.Submit", jobs, value=cbor("ship"))
    (taken,) = api.call("Client.Transact", {}, steps=[packed("WorkQueue.TryTake", target=jobs)])
    task = message("WorkQueue.TryTake", "Response").FromString(taken.response).result

    def finish(old):
        return api.call(
            "Client.Transact",
            {},
            steps=[
                packed("Task.Complete", target={"held": task.held}),
                packed("Counter.CompareAndSet", target=stock, old=old, new=7),
            ],
        )

    with pytest.raises(Failed) as failed:
        finish(3)
    assert (failed.value.error.kind, failed.value.error.index) == ("NotApplied", 1)
    assert api.ping(task.held).held_until[0] > clock()
    finish(0)
    shop = python.together("shop")
    assert (shop.counter("stock").get(), shop.work_queue("jobs").stats().completed) == (7, 1)


def test_the_retired_method_resize_sets_the_permits_alone_and_as_a_step(api, python):
    pool = {"name": "pool", "permits": 1}
    for permits in (2, 3):
        api.call("Semaphore.Resize", pool, permits=permits)
        assert python.semaphore("pool").available() == permits
    api.call("Client.Transact", {}, steps=[packed("Semaphore.Resize", target=pool, permits=4)])
    assert python.semaphore("pool", permits=4).available() == 4


def test_a_transaction_across_groups_takes_checks_and_ends_grants(api, python):
    def transact(*steps, across_groups=True):
        return api.call("Client.Transact", {}, steps=steps, across_groups=across_groups)

    python.work_queue("jobs").submit(1)
    methods = {"Lock.TryAcquire": "till", "WorkQueue.TryTake": "jobs"}
    taking = [packed(method, target={"name": name}) for method, name in methods.items()]
    with pytest.raises(Failed, match="across_groups"):
        transact(*taking, across_groups=False)
    grant, task = (
        {"held": message(method, "Response").FromString(one.response).result.held}
        for method, one in zip(methods, transact(*taking), strict=True)
    )
    fence = packed("Grant.Check", target=grant)
    count = packed("Map.Increment", target={"name": "done"}, key=cbor("a"))
    transact(fence, packed("Task.Complete", target=task), count)
    assert api.call("Grant.Release", grant)
    with pytest.raises(Failed) as failed:
        transact(count, fence)
    assert (failed.value.error.kind, failed.value.error.index) == ("NotApplied", 1)
    assert (python.map("done").get("a"), python.work_queue("jobs").stats().completed) == (1, 1)


@pytest.mark.parametrize("service", ["Map", "SortedMap", "Value"])
def test_a_failed_check_of_a_revision_is_not_applied_and_has_no_cause(api, service):
    target, key = {"name": f"checked {service}"}, {} if service == "Value" else {"key": cbor("k")}

    def outcome(revision, n=1):
        add = packed("Counter.Add", target={"name": f"passed {service}"}, n=n)
        check = packed(f"{service}.Check", target=target, revision=revision, **key)
        try:
            api.call("Client.Transact", {}, steps=[add, check], across_groups=True)
        except Failed as failed:
            return failed.error.kind, failed.error.index, failed.error.HasField("cause")
        return "applied"

    assert outcome(0) == "applied"
    revision = api.call(f"{service}.{'Put' if key else 'Set'}", target, value=cbor(1), **key)
    assert [api.call(f"{service}.Check", target, revision=at, **key) for at in (0, revision)] == [False, True]
    assert (outcome(revision), outcome(0)) == ("applied", ("NotApplied", 1, False))
    assert outcome(revision, 2**63 - 1) == ("NotApplied", 0, True)


def test_a_step_of_two_kinds_is_refused_and_not_cut_to_one(api):
    both = {"put": {"key": cbor(1), "value": cbor(1)}, "get": {"key": cbor(1)}}
    request = encode("KvServiceTransactRequest", target=encode("KvTarget", name="k"), then=[both])
    batch = Stream(api, "Session.Batch").send(calls=[{**packed("Kv.Transact"), "request": request}])
    assert "has put and get" in results(batch, 1)[0].error.message


@pytest.mark.parametrize("service", ["Map", "SortedMap", "Value"])
@pytest.mark.parametrize("update", ["Replace", "CompareAndSet"])
def test_an_infinite_time_to_live_ends_an_expiry_or_is_refused(api, service, update):
    put, key = ("Set", {}) if service == "Value" else ("Put", {"key": cbor("k")})
    revision = api.call(f"{service}.{put}", "p", value=cbor(1), ttl=3600, **key)
    fields = (
        {"value": cbor(2), "revision": revision} if update == "Replace" else {"old": cbor(1), "new": cbor(2)}
    )
    if service == "Value":
        with pytest.raises(Failed, match="cannot end a value's expiry"):
            api.call(f"Value.{update}", "p", ttl=math.inf, **fields)
    else:
        assert api.call(f"{service}.{update}", "p", ttl=math.inf, **fields, **key)
        assert not api.call(f"{service}.Entry", "p", **key).HasField("expires")


NEWER = b"\xf8\x06\x01"
"""Field 111, which no message has."""


def with_newer_field(name, /, **fields):
    return CLASSES[f"quorate.v1.{name}"].FromString(encode(name, **fields) + NEWER)


def test_a_field_of_a_later_release_is_refused_in_each_part_of_a_call(api, python):
    target, pair = {"name": "m", "pinned": True}, {"key": cbor(1), "value": cbor(1)}
    put = packed("Map.Put", target=target, **pair)
    newer_put = {**put, "request": put["request"] + NEWER}
    calls = [
        newer_put,
        with_newer_field("Call", **put),
        packed("Map.Put", target=with_newer_field("MapTarget", **target), **pair),
        packed("Map.PutMany", target=target, items=[pair, with_newer_field("KeyValuePair", **pair)]),
        packed("Map.Get", target=target, key=cbor(1), read=with_newer_field("ReadLevel")),
        packed("Grant.Release", target=with_newer_field("HeldTarget", held=1)),
        packed("Client.Transact", steps=[put, newer_put]),
        packed("Client.Transact", steps=[put, with_newer_field("Call", **put)]),
    ]
    batch = Stream(api, "Session.Batch").send(session=api.session)
    errors = [results(batch.send(calls=[call]), 1)[0].error for call in calls]
    for method in ("Map.Put", "Map.Keys", "Map.Watch", "Queue.Take", "Log.Consume", "Session.Batch"):
        stream = Stream(api, method)
        api.grpc.send(stream.number, NEWER)
        api.socket.sendall(api.grpc.take())
        with pytest.raises(Failed) as failed:
            next(stream)
        errors.append(failed.value.error)
    for error in errors:
        assert (error.kind, error.retry) == ("UpgradeNeeded", "safe") and "field 111 of" in error.message
    assert not python.map("m", pinned=True).exists()


def test_a_ping_may_have_a_field_of_a_later_release(address):
    with Api(address) as api:
        pings = Stream(api, "Session.Open")
        api.grpc.send(pings.number, encode("SessionServiceOpenRequest", clock=1) + NEWER)
        assert next(pings.send(close=True)).session


def test_a_bulk_call_that_loses_its_session_after_a_part_stays_ambiguous():
    error = ClientClosed()
    assert describe_error(error)["retry"] == "safe"
    error.retry = Retry.AMBIGUOUS
    assert describe_error(error)["retry"] == "ambiguous"


def test_a_deposed_leader_hears_it_without_a_ping_and_leads_until_its_release(api, python):
    term = api.call("Election.Stand", "e")
    assert python.election("e").evict(term.id)
    promise = next(api.pings)
    assert (promise.held, promise.held_until) == ([term.held], [0])
    assert python.election("e").leadership().term == term.token
    assert not api.call("Term.Release", {"held": term.held})
    assert python.election("e").leader() is None


def test_a_task_that_no_ping_names_returns_to_its_queue_and_a_named_one_stays(api, python):
    jobs = python.work_queue("w")
    jobs.submit_many([1, 2])
    kept, _ = api.open(3, namespace=python.namespace).call("WorkQueue.TakeMany", "w", n=2)
    wait_until(lambda: api.ping(kept.held) and jobs.stats().ready == 1)
    assert api.call("Task.Fail", {"held": kept.held}, retry_in=math.inf)
    assert (jobs.stats().dead, jobs.stats().completed) == (1, 0)


def test_closing_releases_at_once_and_completes_no_task(address, python):
    python.work_queue("w").submit(1)
    with Api(address) as api:
        api.open(namespace=python.namespace)
        api.ping(api.call("Lock.Acquire", "l").held, api.call("WorkQueue.Take", "w").held)
        api.close()
    assert python.lock("l").acquire(timeout=GUARD_S)
    assert python.work_queue("w").take(timeout=GUARD_S).value == 1


def test_a_watch_continues_at_each_position_even_within_one_change(api, python):
    keys = [b"%04d" % n for n in range(600)]
    for at in range(0, len(keys), 100):
        python.etcd().transact([], [quorate.EtcdPut(key) for key in keys[at : at + 100]])
    watch = api.begin("Etcd.Watch", "etcd")
    next(watch)
    python.etcd().remove_range(prefix="0")
    python.etcd().put("end", "")
    seen = list(islice(events(watch), 601))
    assert [one.result.key for one in seen] == [*keys, b"end"]
    for at in (0, 300, 598, 599):
        again = events(api.begin("Etcd.Watch", "etcd", position=seen[at].position))
        assert list(islice(again, 2 if at < 599 else 1))[-1].result == seen[min(at + 2, 600)].result


@pytest.mark.long("languages")
def test_a_slow_reader_misses_no_event_and_stops_no_other_watch(address, api, python):
    large = python.map("m", pinned=True)
    large.put(-1, 0)
    with Api(address) as slow:
        slow.session = api.session
        next(watch := slow.begin("Map.Watch", "m"))
        for key in range(70):
            large.put(key, bytes(100_000))
        listed = next(events(api.begin("Map.Watch", "m", key=cbor(-1), initial=True)))
        assert listed.result.kind == "listed"
        assert [decode_value(one.result.key) for one in islice(events(watch), 70)] == list(range(70))


def test_more_stalled_watches_than_stay_open_get_each_event_once_and_in_order(api, python):
    keys = [str(number) for number in range(20)]
    python.map("m", partitions=1).put("first", 0)
    watches = [api.begin("Map.Watch", "m") for _ in range(STALLED_MAX + 8)]
    for watch in watches:
        next(watch)
    for key in keys:  # The test reads nothing meanwhile, and two of these fill the connection's window.
        python.map("m", partitions=1).put(key, bytes(40_000))
        time.sleep(STALL_S / 4)  # So the stall lasts; a shorter one would pass without testing anything.
    for watch in watches:
        assert [decode_value(one.result.key) for one in islice(events(watch), len(keys))] == keys


def test_a_new_watch_repeats_no_write_that_its_session_has_completed(quorate_url):
    with proxy(quorate_url) as process, Api(process.address) as api:
        api.open()
        for key in map(cbor, range(30)):
            api.call("Map.Increment", "m", key=key)
            next(watch := api.begin("Map.Watch", "m", key=key))
            api.call("Map.Increment", "m", key=key)
            assert next(events(watch)).result.value == cbor(2)
        api.close()


@pytest.mark.parametrize(
    ("service", "fields"), [("Map", {}), ("Map", {"initial": True}), ("Kv", {}), ("Etcd", {})]
)
def test_a_watch_of_a_missing_name_can_continue_before_its_creation(api, python, service, fields):
    begun = next(one for one in api.begin(f"{service}.Watch", "new", **fields) if one.position)
    waiting = api.begin(f"{service}.Watch", "new", position=begun.position)
    next(waiting)
    for key in "abc":
        getattr(python, service.lower())("new").put(key, "")
    for watch in (waiting, api.begin(f"{service}.Watch", "new", position=begun.position)):
        assert sorted(one.result.key[-1:] for one in islice(events(watch), 3)) == [b"a", b"b", b"c"]


def test_only_a_position_that_the_program_gave_is_bad(node, python):
    # The watch closes after each event, as if it had stalled, and continues when the name is another map's.
    planted = """
import quorate, quorate.shards.frontends.api.watches as it
async def stall(*_):
    async with quorate.connect(%r, namespace=%r) as client:
        await client.map("m").delete()
        await client.map("m").put(2, 2)
it.StalledWatches.wait_for_reader = stall
"""
    python.map("m").put(0, 0)
    with proxy(node.url, planted % (node.url, python.namespace)) as process, Api(process.address) as api:
        begun = next(watch := api.open(namespace=python.namespace).begin("Map.Watch", "m"))
        python.map("m").put(1, 1)
        with pytest.raises(Failed, match="Compacted"):
            list(watch)
        with pytest.raises(Failed, match="BadPosition"):
            next(api.begin("Map.Watch", "m", position=begun.position))


def test_a_session_allows_for_what_its_program_has_seen_in_an_earlier_one(node):
    async def follows_another():
        session = Session("caller", lambda _: quorate.connect(node.url), GUARD_S, None, budget=HandleBudget())
        started = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(session.run, started.set)
            await started.wait()
            session.close()
            return session.client.driver.core._dispatcher.is_successor

    assert trio.run(follows_another)


def test_streams_beyond_the_limit_are_refused_until_one_ends(node):
    planted = "import quorate.shards.frontends.api.service as it; it.STREAMS_MAX = 2"
    with proxy(node.url, planted) as process, Api(process.address) as api:
        take, watch = api.open().begin("Queue.Take", "limit"), api.begin("Map.Watch", "limited")
        next(watch)
        with pytest.raises(Failed, match="Overloaded"):
            next(api.begin("Map.Keys", "limited"))
        with pytest.raises(Failed, match="Cancelled"):
            next(take.send())
        assert not list(api.begin("Map.Keys", "limited"))


def test_the_end_of_an_initial_listing_comes_with_a_position(api, python):
    python.map("m").put_many({1: 1, 2: 2})
    seen = list(islice(events(api.begin("Map.Watch", "m", initial=True, progress=True)), 3))
    assert [one.result.kind for one in seen] == ["listed", "listed", "progress"]
    assert seen[-1].position


def test_a_consumer_is_done_only_with_the_entries_that_it_has_asked_beyond(api, python):
    python.log("l").append_many(["a", "b"])
    entries = api.begin("Log.Consume", "l", consumer="c")
    next(entries)
    last = next(entries.send()).result
    assert (python.log("l").saved("c") or 0) <= last.index
    entries.send()
    wait_until(lambda: python.log("l").saved("c") == last.index + 1)


@pytest.mark.long("languages")
def test_a_program_may_leave_its_events_unread_for_as_long_as_its_session_timeout(node, python):
    planted = (
        "from quorate.router.links import dialing; from quorate.shards.frontends.grpc.port import Port\n"
        "Port.__init__.__kwdefaults__['unread_s'] = 0.2\n"
        "dialing._OPTIONS[0] = (*dialing._OPTIONS[0][:2], 200)"  # The system's own limit, in milliseconds.
    )
    with proxy(node.url, planted) as process, Api(process.address) as api:
        grant = api.open(namespace=python.namespace).call("Lock.Acquire", "l")
        next(watch := api.begin("Value.Watch", "v"))
        for stream in (None, watch.number):
            api.grpc.http.increment_flow_control_window(1 << 30, stream)
        api.ping(grant.held)
        for _ in range(10):
            python.value("v").set(bytes(500_000))
        time.sleep(2)  # The pause. A shorter one would pass without testing anything.
        assert len(list(islice(events(watch), 10))) == 10
        assert api.ping(grant.held).held_until[0] > clock()
