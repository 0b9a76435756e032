"""The poller: one step delivers all data that has arrived, and errors stay with their link."""

from __future__ import annotations

import select
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing

import pytest
import trio
import trio.testing

from quorate.router.links.link import LinkLost, SocketLink
from quorate.router.links.poller import SelectorEpoll, SystemPoller
from tests.helpers.waiting import GUARD_S


@pytest.fixture(params=[select.epoll, SelectorEpoll] if hasattr(select, "epoll") else [SelectorEpoll])
def poller(request: pytest.FixtureRequest) -> Iterator[SystemPoller]:
    with closing(SystemPoller(request.param)) as made:
        yield made


@asynccontextmanager
async def pair(poller: SystemPoller) -> AsyncIterator[tuple[SocketLink, SocketLink]]:
    """Two connected links over loopback. ``poller`` watches the second."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener:
        near = await trio.open_tcp_stream("127.0.0.1", listener.socket.getsockname()[1])
        far = await listener.accept()
    links = SocketLink(near), SocketLink(far, poller=poller)
    try:
        yield links
    finally:
        for link in links:
            link.close()


async def look(poller: SystemPoller) -> None:
    await trio.lowlevel.wait_readable(poller.fileno())
    poller.run_callbacks()
    await trio.testing.wait_all_tasks_blocked()


async def test_one_poll_delivers_the_data_of_several_links(poller: SystemPoller) -> None:
    got: list[bytes] = []
    async with pair(poller) as (a, b), pair(poller) as (c, d), trio.open_nursery() as nursery:
        for link in (b, d):
            nursery.start_soon(link.receive_into, lambda data: not got.append(data))
        await trio.testing.wait_all_tasks_blocked()
        a.send(b"one")
        c.send(b"two")
        await look(poller)
        assert sorted(got) == [b"one", b"two"]
        assert b.statistics().received_bytes == 3
        nursery.cancel_scope.cancel()


async def test_receiving_stops_when_the_callback_returns_false_and_can_resume(poller: SystemPoller) -> None:
    got: list[bytes] = []
    async with pair(poller) as (near, far), trio.open_nursery() as nursery:
        for text in (b"first", b"second"):
            near.send(text)
            nursery.start_soon(look, poller)
            await far.receive_into(lambda data: bool(got.append(data)))
        assert got == [b"first", b"second"]


async def test_an_error_of_a_callback_is_raised_by_its_own_link_only(poller: SystemPoller) -> None:
    def refuse(data: bytes) -> bool:
        raise ValueError(data)

    got: list[bytes] = []
    async with pair(poller) as (a, b), pair(poller) as (c, d), trio.open_nursery() as nursery:
        nursery.start_soon(d.receive_into, lambda data: not got.append(data))
        a.send(b"bad")
        c.send(b"good")
        nursery.start_soon(look, poller)
        with pytest.raises(ValueError, match="bad"):
            await b.receive_into(refuse)
        assert got == [b"good"]
        nursery.cancel_scope.cancel()


async def test_receiving_ends_when_either_end_closes(poller: SystemPoller) -> None:
    async with pair(poller) as (near, far), trio.open_nursery() as nursery:
        near.close()
        nursery.start_soon(look, poller)
        with pytest.raises(LinkLost, match="other end closed"):
            await far.receive_into(lambda _: True)
    async with pair(poller) as (_, far), trio.open_nursery() as nursery:
        nursery.start_soon(_close_later, far)
        with pytest.raises(LinkLost, match="closed"):
            await far.receive_into(lambda _: True)
        with pytest.raises(LinkLost, match="closed"):
            await far.receive_into(lambda _: True)


async def _close_later(link: SocketLink) -> None:
    await trio.testing.wait_all_tasks_blocked()
    link.close()


async def test_a_link_closed_by_the_callback_of_another_is_not_read(poller: SystemPoller) -> None:
    got: list[bytes] = []
    async with pair(poller) as (a, b), pair(poller) as (c, d), trio.open_nursery() as nursery:

        async def receive_into(link: SocketLink, other: SocketLink) -> None:
            def take(data: bytes) -> bool:
                got.append(data)
                other.close()
                return True

            with pytest.raises(LinkLost):
                await link.receive_into(take)

        nursery.start_soon(receive_into, b, d)
        nursery.start_soon(receive_into, d, b)
        await trio.testing.wait_all_tasks_blocked()
        a.send(b"one")
        c.send(b"two")
        with trio.fail_after(GUARD_S):
            while not got:
                await look(poller)
        assert len(got) == 1
        b.close()
        d.close()


async def test_receiving_can_resume_after_cancellation(poller: SystemPoller) -> None:
    got: list[bytes] = []
    async with pair(poller) as (near, far):
        with trio.move_on_after(0.01):
            await far.receive_into(lambda _: True)
        near.send(b"later")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(look, poller)
            await far.receive_into(lambda data: bool(got.append(data)))
        assert got == [b"later"]


async def test_a_call_from_another_thread_runs_in_the_thread_that_polls(poller: SystemPoller) -> None:
    ran: list[tuple[int, int]] = []

    def call(number: int) -> None:
        ran.append((number, threading.get_ident()))

    def other() -> None:
        for number in range(10_000):  # More than one read of the wake-up pipe takes.
            poller.run_sync_soon(call, number)

    await trio.to_thread.run_sync(other)
    await look(poller)
    assert ran == [(number, threading.get_ident()) for number in range(10_000)]
