"""A call that waits holds up no call that could be answered, and unread answers stay bounded."""

from __future__ import annotations

from itertools import islice
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.wire.codec import encode_value as cbor
from quorate.shards.frontends.api.dialect import API
from quorate.shards.frontends.api.service import BATCH, OPEN
from quorate.shards.frontends.grpc import rereading
from quorate.shards.frontends.grpc.call_limits import CallLimits
from tests.languages.api import Api, Failed, Stream, message, packed, proxy

PLANTED = """
import trio
from quorate.shards.frontends.api import invoking
from quorate.shards.frontends.grpc import rereading
rereading.KEPT_BYTES_MAX = 100_000
usual = invoking.Invoker.call
def call(self, session, request):
    return trio.sleep_forever() if b"is down" in request.target else usual(self, session, request)
invoking.Invoker.call = call
"""
DOWN = "its group is down"


@pytest.fixture(scope="module")
def address(node):
    with proxy(node.url, PLANTED) as process:
        yield process.address


@pytest.fixture
def api(address, request):
    with Api(address) as opened:
        yield opened.open(namespace=request.node.name)


def ask(api, is_batched, calls):
    """Begins the calls. Returns a function that yields the responses of the last so many."""
    if not is_batched:
        streams = [api.begin(method, name, True, **fields) for method, name, fields in calls]
        return lambda count: (next(one) for one in streams[-count:])
    packs = [packed(one, at, target={"name": name}, **more) for at, (one, name, more) in enumerate(calls)]
    batch = Stream(api, "Session.Batch").send(session=api.session, calls=packs)
    results = (one for part in batch for one in part.results)
    parse = message(calls[-1][0], "Response").FromString
    return lambda count: (parse(one.response) for one in islice(results, count))


@pytest.mark.cluster
@pytest.mark.parametrize("is_batched", [False, True])
@pytest.mark.parametrize(
    ("method", "fields"), [("Map.Get", {"key": b"\1"}), ("Map.GetMany", {"keys": [b"\1"]})]
)
def test_reads_that_wait_for_a_group_hold_up_no_other_read(api, is_batched, method, fields):
    api.call("Map.Put", "m", key=b"\1", value=cbor(7))
    (response,) = ask(api, is_batched, [(method, DOWN, fields)] * 300 + [(method, "m", fields)])(1)
    assert response.result


@pytest.mark.cluster
@pytest.mark.parametrize("is_batched", [False, True])
def test_a_client_that_reads_gets_more_answers_than_are_kept(api, is_batched):
    api.call("Value.Set", "v", value=(value := cbor(bytes(30_000))))
    responses = ask(api, is_batched, [("Value.Get", "v", {})] * 60)
    assert [one.result for one in responses(60)] == [value] * 60


async def test_answers_without_room_are_read_again_and_those_that_then_wait_stop_no_other(autojump_clock):
    unread, answered, caught_up = rereading.KEPT_BYTES_MAX + 1, [], trio.Event()
    reads = rereading.ReadRepeater(lambda: unread, caught_up.wait)

    async def get(name, size):
        async def read():
            if name == DOWN and caught_up.is_set():
                await trio.sleep_forever()
            return bytes(size)

        await reads.answer(read)
        answered.append(name)

    async with trio.open_nursery() as nursery:
        for name, size in [(DOWN, 10_000)] * 3 * rereading.RETRIES_AT_ONCE_MAX + [
            ("large", 10_000),
            ("small", 10),
        ]:
            nursery.start_soon(get, name, size)
            await wait_all_tasks_blocked()
        assert answered == ["small"]
        unread = 0
        caught_up.set()
        await trio.sleep(1)
        assert answered == ["small", "large"]
        nursery.cancel_scope.cancel()


@pytest.mark.cluster
@pytest.mark.long("languages")
def test_large_writes_that_wait_hold_up_no_other_large_request(api):
    value = cbor(bytes(900_000))
    for name in [DOWN] * 40 + ["v"]:
        last = api.begin("Value.Set", name, True, value=value)
    assert next(last)


@pytest.mark.cluster
def test_calls_beyond_the_limit_of_a_connection_are_refused(node):
    planted = f"{PLANTED}\nimport quorate.shards.frontends.api.service as it; it.STREAMS_MAX = 2"
    with proxy(node.url, planted) as process, Api(process.address) as api:
        api.open()
        for _ in range(2):
            api.begin("Counter.Get", DOWN, True)
        api.ping()
        with pytest.raises(Failed, match="Overloaded"):
            api.call("Counter.Get", "c")


@pytest.mark.cluster
@pytest.mark.parametrize("is_batched", [False, True])
def test_a_release_passes_the_limit_that_waiting_calls_have_reached(node, is_batched):
    limits = "service.STREAMS_MAX, batches.BYTES_MAX = 8, 8 * batches.CALL_BYTES"
    planted = f"{PLANTED}\nfrom quorate.shards.frontends.api import batches, service\n{limits}"
    with proxy(node.url, planted) as process, Api(process.address) as api:
        api.open()
        target = {"held": api.call("Lock.Acquire", "full").held}
        if is_batched:
            calls = [packed("Counter.Get", at, target={"name": DOWN}) for at in range(8)]
            calls.append(packed("Grant.Release", 8, target=target))
            (result,) = next(Stream(api, "Session.Batch").send(session=api.session, calls=calls)).results
            assert not result.HasField("error")
        else:
            for _ in range(8):
                api.begin("Counter.Get", DOWN, True)
            api.ping()
            api.call("Grant.Release", target)


def test_unread_watches_and_listings_hold_up_all_streams_but_the_pings_and_one_batch():
    limits = CallLimits(SimpleNamespace(connection=SimpleNamespace(congested_bytes=9), dialect=API))
    calls = [SimpleNamespace(path=path, is_over=False) for path in (OPEN, BATCH, BATCH, b"/Watch")]
    assert [limits.blocking_bytes(call) for call in calls * 2] == [0, 0, 9, 9] * 2
