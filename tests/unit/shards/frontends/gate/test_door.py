"""Unauthenticated connections give way to users, and cost little."""

import gzip
from functools import partial

import pytest
import trio
import trio.testing

from quorate.ops.nodes.issuing import create_ca
from quorate.ops.nodes.new_tokens import new_token
from quorate.primitives.errors import Code
from quorate.router.tls.certificates import read_certificates
from quorate.router.tls.x509 import Certificate
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.gate.cluster_news import ClusterNews
from quorate.shards.frontends.gate.connection_limits import (
    LINGERING_MAX,
    UNAUTHENTICATED_BYTES_MAX,
    UNAUTHENTICATED_CALLS_MAX,
    UNAUTHENTICATED_MAX,
    ClientLimits,
)
from quorate.shards.frontends.gate.door import Door, Entrance
from quorate.shards.frontends.gate.gate import Denied, Gate
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.replica.system.access import Access
from quorate.shards.replica.system.timing import DEFAULT_TIMING
from tests.helpers.grpcclient import prefixed
from tests.helpers.odd_certificates import common_name, der, sign
from tests.helpers.router_server import until
from tests.unit.shards.frontends.etcd_port import serving
from tests.unit.shards.frontends.gate.gates import gate_of, older_token


class Visits:
    """A door, and the numbers of the connections that it has closed."""

    def __init__(self, *limits):
        self.door, self.closed = Door(Gate(), "the port", ClientLimits(*limits)), []

    def enter(self, number, address="10.0.0.1", *, user=None):
        visit = self.door.enter(Caller(address), lambda denial: self.closed.append(number))
        self.door.count_address(visit)
        if user is not None:
            self.door.admit(visit, Caller(address, user), visit.end)
        return visit


async def test_a_full_port_closes_its_oldest_unauthenticated_connection_and_never_a_users():
    visits = Visits(3)
    for number, user in enumerate(("alice", None, None, "bob", "carol")):
        visits.enter(number, user=user)
    assert visits.closed == [1, 2]
    with pytest.raises(Denied, match="the port already has 3 clients"):
        visits.enter(5)


async def test_a_full_address_makes_room_only_among_its_own_connections():
    visits = Visits(10, 1)
    for number, address in enumerate(("10.0.0.1", "10.0.0.2", "10.0.0.2")):
        visits.enter(number, address)
    assert visits.closed == [1]


async def test_unauthenticated_connections_are_limited_in_number_and_in_bytes():
    visits = Visits(1 << 20)
    entered = [visits.enter(number) for number in range(UNAUTHENTICATED_MAX + 1)]
    assert visits.closed == [0]
    for visit in entered[10:15]:
        visits.door.set_buffered_bytes(visit, UNAUTHENTICATED_BYTES_MAX // 4)
    assert visits.closed == [0, 10]


async def test_only_the_newest_connections_that_call_without_a_user_stay(autojump_clock):
    visits = Visits(1000)
    for number in range(LINGERING_MAX + 3):
        visit = visits.enter(number)
        visit.is_greeted, visit.has_called = number != 0, number > 1
    with trio.move_on_after(3 * visits.door.greeting_s):
        await visits.door.run([], Entrance(print, bytes, None, None))
    assert visits.closed == [0, 2]


@pytest.mark.parametrize("make", [new_token, older_token])
@pytest.mark.parametrize("is_compressed", [False, True])
async def test_the_first_calls_of_a_user_may_be_many_and_large_and_those_of_others_may_not(
    make, is_compressed
):
    text, token = make("alice")
    large = bytes(100_000)
    data = prefixed(gzip.compress(large) if is_compressed else large, is_compressed=is_compressed)
    async with serving(gate=gate_of(token)) as stage:
        for shown, status in ((text + "a", Status.UNAUTHENTICATED), (text, Status.OK)):
            dialed = await stage.dial()
            client = dialed.client
            for _ in range(3 * UNAUTHENTICATED_CALLS_MAX):
                stream = client.begin("/test/echo", [(b"token", shown.encode()), (b"grpc-encoding", b"gzip")])
                client.send_raw(stream, data, is_end=True)
            await dialed.until(partial(have_ended, client.replies.values()))
            assert {reply.status for reply in client.replies.values()} == {status}


def have_ended(replies):
    return all(reply.has_ended for reply in replies)


async def test_a_connection_loses_its_room_with_its_token_and_gets_it_back_with_the_next():
    (old, one), (new, two) = new_token("alice"), new_token("alice")
    known = [Access(True, {"alice": ()}, {}, {one.id: one, two.id: two})]
    gate, large = Gate(lambda: known[0]), bytes(100_000)
    async with serving(gate=gate) as stage:
        dialed = await stage.dial()
        assert (await dialed.call("echo", large, token=old)).status == Status.OK
        known[0] = known[0]._replace(tokens={two.id: two})
        stage.nursery.start_soon(gate.run)
        await trio.testing.wait_all_tasks_blocked()
        assert (await dialed.call("echo", large, token=old)).status == Status.UNAUTHENTICATED
        assert (await dialed.call("echo", large, token=new)).status == Status.OK


async def test_connections_with_tokens_count_for_their_user():
    text, token = new_token("alice")
    async with serving(gate=gate_of(token), limits=ClientLimits(10, 10, 1)) as stage:
        assert (await (await stage.dial()).call("echo", b"", token=text)).status == Status.OK
        second = await stage.dial()
        refused = await second.call("direct", b"fail", token=text)  # It would end with INTERNAL if it began.
        assert (refused.status, refused.text) == (
            Status.RESOURCE_EXHAUSTED,
            "'alice' already has 1 connections to the port",
        )
        await second.until_closed()


async def test_the_headers_of_unauthenticated_calls_count_as_their_memory():
    headers = [(b"x", b"y" * 3000)] * 5
    async with serving(gate=gate_of(new_token("alice")[1])) as stage:
        dialed = [await stage.dial() for _ in range(UNAUTHENTICATED_BYTES_MAX // (16 * 15_000) + 1)]
        for one in dialed:
            for _ in range(UNAUTHENTICATED_CALLS_MAX):
                one.client.begin("/test/chat", headers)
            await one.send()
        await dialed[0].until_closed()
        assert stage.port.door.refused.over_limit


async def test_calls_with_unknown_tokens_do_not_pile_up_while_the_cluster_is_asked():
    asked = []
    news = ClusterNews(
        lambda question, answered: asked.append(answered), lambda: None, lambda: DEFAULT_TIMING
    )
    async with serving(gate=gate_of(new_token("alice")[1], news=news)) as stage:
        dialed = await stage.dial()
        for number in range(1000):
            dialed.client.call("/test/wait", b"", [(b"token", b"quorate_%d_secret" % number)])
        await dialed.send()
        for number in range(100):
            await until(lambda: len(asked) > number)  # noqa: B023  # at once
            assert stage.service.running < 4 * UNAUTHENTICATED_CALLS_MAX
            asked[number](Code.OK, b"")


async def test_the_beginning_of_a_request_of_http_1_is_no_greeting():
    async with serving(greeting_s=0.1) as stage:
        slow = await stage.connect()
        await slow.send_all(b"G")
        assert await slow.receive_some() == b""


@pytest.mark.parametrize("name", [None, b"", b"alice"])
async def test_a_connection_with_tls_says_so_whatever_its_certificate_names(tmp_path, name):
    """etcd's member list chooses between http and https by that."""
    create_ca(tmp_path, 1)
    subject = common_name(name) if name else der(0x30)
    shown = Certificate(read_certificates(str(sign(tmp_path, "client", subject).cert))[0])
    visits = Visits(1)
    visit = visits.enter(0)
    assert not visit.shown.uses_tls
    visits.door.record_certificate(visit, None if name is None else shown)
    assert visit.shown.uses_tls


@pytest.mark.parametrize("inside", [0, 5, 18])
@pytest.mark.parametrize("same", ["address", "user"])
async def test_no_caller_fills_a_port_with_clients_inside_the_process(inside, same):
    """Each session at the port for gRPC is such a client."""
    visits = Visits(20, 18, 18)

    def enter(number):
        caller = (
            Caller("10.0.0.1", f"user {number}") if same == "address" else Caller(f"10.0.1.{number}", "app")
        )
        visit = visits.door.enter(caller, lambda denial: None)
        if number >= inside:
            visits.door.count_address(visit)
        visits.door.admit(visit, caller, visit.end)
        return visit

    entered = [enter(number) for number in range(18)]
    with pytest.raises(Denied, match="already has 18 connections"):
        enter(18)
    visits.enter(19, "10.0.0.2", user="root")
    visits.door.leave(entered[0])
    enter(20)
