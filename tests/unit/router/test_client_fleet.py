"""Clients on trio share a timer and a reader, and a lone task sends its own calls."""

import contextvars
import errno
import os
import random
import signal
from contextlib import asynccontextmanager

import pytest
import trio

import quorate
from quorate.router.client.fleet import SHARED_READER_CLIENTS_MIN, current_fleet
from quorate.router.client.timers import Timers
from quorate.router.links.poller import SYSTEM_EPOLL, Readers, SelectorEpoll
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving, until

pytestmark = pytest.mark.slow

OWNER = contextvars.ContextVar("owner")


class Member:
    """A client in a task of its own."""

    error = None

    async def run(self, url, task_status):
        OWNER.set(self)
        self.ended = trio.Event()
        try:
            with trio.CancelScope() as self.scope:
                async with quorate.connect(url) as client:
                    self.driver, self.counter = client.driver, client.counter("c")
                    await self.counter.get()
                    task_status.started(self)
                    await trio.sleep_forever()
        except* ZeroDivisionError as error:
            self.error = error
        self.ended.set()


@asynccontextmanager
async def fleet_at(url):
    """The first member runs the shared tasks, and the last two use the shared reader."""
    async with trio.open_nursery() as nursery:
        members = [await nursery.start(Member().run, url) for _ in range(SHARED_READER_CLIENTS_MIN + 1)]
        assert current_fleet().readers()._callbacks
        yield members
        nursery.cancel_scope.cancel()


async def become_sole(driver, counter):
    """Returns when the present task would send its next call itself."""
    await counter.increment()
    count = await counter.increment()
    await until(driver._may_poll)
    return count


@pytest.mark.parametrize("epoll", [SYSTEM_EPOLL, SelectorEpoll], ids=["system", "portable"])
async def test_clients_are_served_after_older_ones_close(epoll, monkeypatch):
    monkeypatch.setattr("quorate.router.client.fleet.Readers", lambda: Readers(epoll))
    async with serving(ModelCluster()) as server, fleet_at(server.url) as (*older, last):
        fleet, shared = current_fleet(), current_fleet().readers()
        for count, member in enumerate(older, 1):
            expired = trio.Event()
            fleet.timers.start(0.01, expired.set)
            member.scope.cancel()
            assert await last.counter.increment() == count
            await member.ended.wait()
            await expired.wait()
    assert not fleet.timers._pending
    assert current_fleet() is not fleet
    with pytest.raises(ValueError, match="closed"):
        shared._epoll.fileno()


@pytest.mark.parametrize("place", ["timer", "reader", "caller"])
async def test_an_error_in_a_poll_ends_only_its_client(place):
    async with serving(ModelCluster()) as server, fleet_at(server.url) as (first, *_, other, broken):
        driver = broken.driver
        await become_sole(driver, broken.counter)

        def fail():
            del driver._poll
            raise ZeroDivisionError

        if place == "reader":
            driver.set_callback(driver.core.query(driver.clock(), broken.counter._ref, 1, [], b""), id)
            driver._poll()
        driver._poll = fail
        if place == "caller":
            with pytest.raises(quorate.ClientClosed):
                await broken.counter.get()
        await broken.ended.wait()
        assert broken.error is not None
        assert [await first.counter.increment(), await other.counter.increment()] == [3, 4]


async def test_a_client_reconnects_if_its_socket_cannot_be_watched():
    async with serving(ModelCluster()) as server, fleet_at(server.url) as members:
        shared = current_fleet().readers()

        def refuse(*_):
            del shared.watch
            raise OSError(errno.ENOSPC, "too many watches")

        shared.watch = refuse
        server.cut()
        for count, member in enumerate(members, 1):
            assert await member.counter.increment() == count
        assert shared.watch is not refuse


async def test_a_client_dials_with_its_own_context_variables():
    async with serving(ModelCluster()) as server, fleet_at(server.url) as (*_, last):
        owners = []

        async def refuse(_):
            owners.append(OWNER.get(None))
            raise ConnectionRefusedError

        last.driver._dial = refuse
        server.cut()
        with trio.CancelScope() as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(last.counter.get)
                await until(lambda: len(owners) > 6)
                scope.cancel()
        assert set(owners) == {last}


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
async def test_a_forked_child_leaves_the_parent_its_sockets():
    ours, theirs = trio.socket.socketpair()
    shared, arrived = Readers(), trio.Event()
    with ours, theirs:
        shared.watch(ours.fileno(), arrived.set)
        child = os.fork()
        if not child:
            try:
                shared.forget(ours.fileno())
                os._exit(0)
            finally:
                os._exit(1)
        assert (await trio.to_thread.run_sync(os.waitpid, child, 0))[1] == 0
        await theirs.send(b"x")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shared.run)
            await arrived.wait()
            nursery.cancel_scope.cancel()
    shared.close()


def test_clients_in_a_system_task_are_served_while_the_run_ends():
    counts = []

    async def background(is_ready, is_ending):
        with trio.CancelScope(shield=True):
            async with serving(ModelCluster()) as server, fleet_at(server.url) as members:
                is_ready.set()
                await is_ending.wait()
                counts.append(await members[-1].counter.increment())

    async def notice(is_ending):
        try:
            await trio.sleep_forever()
        finally:
            is_ending.set()

    async def main():
        is_ready, is_ending = trio.Event(), trio.Event()
        trio.lowlevel.spawn_system_task(notice, is_ending)
        trio.lowlevel.spawn_system_task(background, is_ready, is_ending)
        await is_ready.wait()

    trio.run(main)
    assert counts == [1]


async def test_a_lone_task_sends_its_own_call():
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        counter, send, senders = client.counter("c"), client.driver._send, []
        await become_sole(client.driver, counter)

        def recording(frames):
            senders.extend(trio.lowlevel.current_task() for _ in frames)
            send(frames)

        client.driver._send = recording
        await counter.increment()
        assert senders[0] is trio.lowlevel.current_task()


async def test_a_cancelled_lone_task_sends_nothing():
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        counter = client.counter("c")
        count = await become_sole(client.driver, counter)
        with trio.move_on_after(0) as scope:
            await counter.increment()
        assert scope.cancelled_caught
        assert await counter.increment() == count + 1


@pytest.mark.usefixtures("interrupts_heeded")
def test_ctrl_c_does_not_break_up_the_poll_of_a_lone_task():
    async def main():
        async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
            driver, counter = client.driver, client.counter("c")
            count = await become_sole(driver, counter)

            def interrupted(frames):
                del driver._send
                signal.raise_signal(signal.SIGINT)
                driver._send(frames)
                sent.extend(frames)

            driver._send, sent = interrupted, []
            with pytest.raises(KeyboardInterrupt):
                await counter.increment()
                await trio.sleep_forever()
            assert sent
            assert await counter.increment() == count + 2

    trio.run(main)


async def test_timers_expire_on_time_unless_cancelled(autojump_clock):
    timers, chance, expired, expected = Timers(), random.Random(1), [], []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(timers.run)
        for name in range(500):
            seconds = chance.randrange(1, 300)
            number = timers.start(seconds, lambda name=name: expired.append((trio.current_time(), name)))
            if chance.random() < 0.9:
                timers.cancel(number)
            else:
                expected.append((trio.current_time() + seconds, name))
            await trio.sleep(chance.randrange(2))
        await trio.sleep(300)
        nursery.cancel_scope.cancel()
    assert expired == sorted(expected)


async def test_cancelled_timers_do_not_pile_up():
    timers = Timers()
    for _ in range(1000):
        timers.cancel(timers.start(60, print))
    assert len(timers._heap) < 20
