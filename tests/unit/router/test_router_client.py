"""The client against a model cluster behind real sockets."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import anyio
import anyio.lowlevel
import pytest
from anyio.abc import SocketAttribute, SocketStream

import quorate
from quorate.primitives.errors import TooLarge
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.handles.reference import Reference
from quorate.primitives.registry import TYPES
from quorate.primitives.wire.limits import ARGUMENT_BYTES_MAX
from quorate.router.client.client import Client
from quorate.router.client.driver import SLEEP_MS_MAX, UNGUARDED_SLEEP_MS_MAX
from quorate.router.clocks import boottime_ms
from quorate.router.session.calls import Call
from quorate.router.session.core import SessionCore
from tests.helpers.loops import both_loops
from tests.helpers.router_model import ModelCluster
from tests.helpers.router_server import serving, until
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.slow


@asynccontextmanager
async def cancelled_once_waiting(cluster: ModelCluster) -> AsyncIterator[None]:
    """Cancels the block when a call waits in the cluster. Fails if the block ends by itself."""

    async def cancel() -> None:
        await until(lambda: any(group.deferred for group in cluster.groups.values()))
        tasks.cancel_scope.cancel()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(cancel)
        yield
        pytest.fail("the call did not wait")


@asynccontextmanager
async def stepped_clock(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[None]:
    """Advances the clock of the client and the server only while their event loop runs. So a busy computer
    does not make a short session expire."""
    now_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)

    async def advance() -> None:
        nonlocal now_ns
        while True:
            await anyio.sleep(0.02)
            now_ns += 20_000_000

    monkeypatch.setattr(time, "clock_gettime_ns", lambda _: now_ns)
    before_ms = boottime_ms()
    time.sleep(0.002)  # noqa: ASYNC251  # The loop stalls.
    assert boottime_ms() == before_ms, "the client reads another clock"
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(advance)
        yield
        tasks.cancel_scope.cancel()


@both_loops
async def test_counters_maps_and_locks_work_through_one_address() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        assert await client.counter("c").add(5) == 5
        assert await client.counter("c").get() == 5
        users = client.map("users")
        revision = await users.put("alice", {"age": 3})
        assert await users.get("alice") == {"age": 3}
        assert await users.replace("alice", {"age": 4}, revision=revision)
        assert await users.get("nobody", "default") == "default"
        await users.put_many({f"k{at}": at for at in range(50)})
        assert await users.get_many(["k1", "k49", "none"]) == {"k1": 1, "k49": 49}
        assert len([item async for item in users.items()]) == 51
        async with client.lock("l") as grant:
            holder = await client.lock("l").holder()
            assert holder is not None and holder.token == grant.token
        assert await client.lock("l").holder() is None


@both_loops
async def test_calls_of_many_tasks_share_frames() -> None:
    cluster = ModelCluster(groups=1)
    async with serving(cluster) as server, quorate.connect(server.url) as client:
        counter = client.counter("c")
        await counter.increment()
        frames, operations = cluster.frames, cluster.operations
        async with anyio.create_task_group() as group:
            for _ in range(200):
                group.start_soon(counter.increment)
        assert await counter.get() == 201
        assert cluster.operations - operations >= 200
        assert cluster.frames - frames <= 5


@both_loops
async def test_calls_on_one_handle_take_effect_in_the_order_started() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        counter = client.counter("c")
        order: list[int] = []
        got: list[int] = []

        async def call(at: int) -> None:
            order.append(at)
            got.append((at, await counter.increment()))  # type: ignore[arg-type]

        async with anyio.create_task_group() as group:
            for at in range(50):
                group.start_soon(call, at)
        sums = dict(got)  # type: ignore[arg-type]
        assert [sums[at] for at in order] == list(range(1, 51))


@both_loops
async def test_a_call_starts_at_the_time_of_its_own_pass_of_the_event_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    begun: list[int] = []
    command = SessionCore.command

    def noted(core: SessionCore, now_ms: int, *args: Any, **options: Any) -> Call:
        begun.append(now_ms)
        return command(core, now_ms, *args, **options)

    monkeypatch.setattr(SessionCore, "command", noted)
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        counter = client.counter("c")
        for _ in range(4):
            before_ms = boottime_ms()
            await counter.increment()
            assert before_ms <= begun[-1] <= boottime_ms()
            with pytest.raises(TooLarge):  # A refused call must not keep its start time.
                await client.command(Reference("", "c", counter.TYPE, 0, None), 1, ["x" * ARGUMENT_BYTES_MAX])
            await anyio.sleep(0.02)


@both_loops
async def test_the_client_reconnects_and_each_call_takes_effect_once() -> None:
    cluster = ModelCluster()
    async with serving(cluster) as server, quorate.connect(server.url) as client:

        async def work(counter: quorate.Counter) -> None:
            for _ in range(30):
                await counter.increment()

        counters = [client.counter(f"c{at}") for at in range(8)]
        async with anyio.create_task_group() as group:
            for counter in counters:
                group.start_soon(work, counter)
            for _ in range(4):
                await anyio.sleep(0.02)
                server.cut()
        assert [await counter.get() for counter in counters] == [30] * 8


@both_loops
async def test_calls_wait_for_a_node_until_their_callers_time_limit() -> None:
    async with quorate.connect("quorate://127.0.0.1:1") as client:
        assert client.session.state == LeaseState.SUSPENDED
        with pytest.raises(TimeoutError), anyio.fail_after(0.2):
            await client.counter("c").increment()


@both_loops
async def test_a_cancelled_acquire_leaves_no_waiter_behind() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        async with quorate.connect(server.url) as other, client.lock("l"):
            async with cancelled_once_waiting(server.cluster):
                await other.lock("l").acquire()
            with anyio.fail_after(GUARD_S):
                assert await other.lock("l").try_acquire() is None
        with anyio.fail_after(GUARD_S):
            assert await client.lock("l").try_acquire() is not None


@both_loops
@pytest.mark.parametrize("waits", [False, True])
async def test_a_grant_that_arrives_as_its_call_is_cancelled_is_given_back(
    monkeypatch: pytest.MonkeyPatch, waits: bool
) -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        lock, scopes, received = client.lock("l"), list[anyio.CancelScope](), SessionCore.on_received

        def cancelled_just_before(core: SessionCore, now_ms: int, connection: int, data: bytes) -> None:
            for scope in scopes:
                scope.cancel()
            received(core, now_ms, connection, data)

        monkeypatch.setattr(SessionCore, "on_received", cancelled_just_before)
        # An answer ends this, so that the next one arrives as above.
        await (await lock.acquire()).release()
        with anyio.CancelScope() as scope:
            scopes.append(scope)
            await (lock.acquire() if waits else lock.try_acquire())
        assert scope.cancelled_caught
        assert await lock.holder() is None


@both_loops
async def test_cancelling_the_whole_client_leaves_no_waiter_behind() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        grant = await client.lock("l").acquire()
        async with cancelled_once_waiting(server.cluster), quorate.connect(server.url) as other:
            await other.lock("l").acquire()
        await grant.release()
        with anyio.fail_after(GUARD_S):
            assert await client.lock("l").try_acquire() is not None


@both_loops
async def test_a_cancelled_acquire_raises_only_cancelled_if_its_withdrawal_fails() -> None:
    cluster = ModelCluster()
    async with serving(cluster) as server, anyio.create_task_group() as group:
        scope = anyio.CancelScope()

        async def wait(client: Client) -> None:
            with scope:
                await client.lock("l").acquire()

        async with quorate.connect(server.url) as other, other.lock("l"):
            async with quorate.connect(server.url) as client:
                group.start_soon(wait, client)
                await until(lambda: any(group.deferred for group in cluster.groups.values()))
                scope.cancel()
                for _ in range(2):  # The withdrawal is sent, and its session ends before the answer.
                    await anyio.lowlevel.checkpoint()
            await until(lambda: scope.cancelled_caught)


@both_loops
async def test_a_released_lock_passes_to_the_next_client() -> None:
    async with serving(ModelCluster()) as server:
        tokens: list[int] = []
        inside = 0

        async def contend() -> None:
            nonlocal inside
            async with quorate.connect(server.url) as client:
                for _ in range(5):
                    async with client.lock("l") as grant:
                        inside += 1
                        assert inside == 1
                        tokens.append(grant.token)
                        await anyio.lowlevel.checkpoint()
                        inside -= 1

        async with anyio.create_task_group() as group:
            for _ in range(5):
                group.start_soon(contend)
        assert tokens == sorted(tokens) and len(set(tokens)) == 25


@both_loops
async def test_the_block_under_a_lock_is_cancelled_when_the_lease_is_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with (
        stepped_clock(monkeypatch),
        serving(ModelCluster()) as server,
        quorate.connect(server.url, session_timeout=1.5) as client,
    ):
        states: list[str] = []

        async def watch() -> None:
            async for state in client.session.states():
                states.append(state)

        async with anyio.create_task_group() as group:
            group.start_soon(watch)
            with pytest.raises(quorate.SessionLost), anyio.fail_after(GUARD_S):
                async with client.lock("l") as grant:
                    assert grant.state == LeaseState.CONNECTED
                    assert 0 < grant.remaining() <= 1.5
                    await server.stop_listening()
                    server.cut()
                    await anyio.sleep_forever()
            assert grant.state == LeaseState.LOST
            assert grant.lost
            assert grant.remaining() == 0
            group.cancel_scope.cancel()
        assert LeaseState.SUSPENDED in states
        assert LeaseState.LOST in states


@both_loops
async def test_a_leaders_block_is_cancelled_when_another_client_deposes_it() -> None:
    async with (
        serving(ModelCluster()) as server,
        quorate.connect(server.url) as client,
        quorate.connect(server.url) as other,
    ):
        with pytest.raises(quorate.Deposed), anyio.fail_after(GUARD_S):
            async with client.election("e").campaign("first") as term:
                assert await other.election("e").demote(term.id)
                await anyio.sleep_forever()
        async with client.election("e").campaign("second") as again:
            assert again.term > term.term
        assert (await other.election("e").leadership()).leader is None


@both_loops
async def test_keepalives_hold_a_lock_for_longer_than_the_sessions_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with (
        stepped_clock(monkeypatch),
        serving(ModelCluster()) as server,
        quorate.connect(server.url, session_timeout=1.5) as client,
        client.lock("l") as grant,
    ):
        end_ms = boottime_ms() + 2500
        await until(lambda: boottime_ms() >= end_ms)
        assert grant.state == LeaseState.CONNECTED


@both_loops
async def test_a_block_makes_the_client_check_its_clock_each_second_in_case_the_host_sleeps() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url, session_timeout=600) as client:
        driver, grant = client.driver, await client.lock("l").acquire()
        await until(lambda: driver._timer_sleep_max_ms == UNGUARDED_SLEEP_MS_MAX)
        async with grant:
            await until(lambda: driver._timer_sleep_max_ms == SLEEP_MS_MAX)
            assert driver._timer_deadline_ms <= boottime_ms() + SLEEP_MS_MAX


@both_loops
async def test_leaving_releases_held_locks() -> None:
    cluster = ModelCluster()
    async with serving(cluster) as server:
        async with quorate.connect(server.url) as client:
            await client.lock("l").acquire()
            assert any(group.applier.sessions for group in cluster.groups.values())
        assert not any(group.applier.sessions for group in cluster.groups.values())


@both_loops
async def test_the_error_of_a_block_is_raised_unchanged() -> None:
    async with serving(ModelCluster()) as server:
        with pytest.raises(KeyError, match="mine"):
            async with quorate.connect(server.url) as client:
                await client.counter("c").increment()
                raise KeyError("mine")


@both_loops
async def test_calls_on_a_closed_client_fail() -> None:
    async with serving(ModelCluster()) as server:
        async with quorate.connect(server.url) as client:
            await client.counter("c").increment()
        with pytest.raises(quorate.Unavailable):
            await client.counter("c").increment()


@both_loops
async def test_waiting_calls_fail_when_the_client_closes() -> None:
    cluster = ModelCluster()
    async with serving(cluster) as server, anyio.create_task_group() as group:
        errors: list[BaseException] = []

        async def wait(client: Client) -> None:
            try:
                await client.lock("l").acquire()
            except quorate.QuorateError as error:
                errors.append(error)

        async with quorate.connect(server.url) as other, other.lock("l"):
            async with quorate.connect(server.url) as client:
                group.start_soon(wait, client)
                await until(lambda: any(group.deferred for group in cluster.groups.values()))
            await until(lambda: errors)
        assert isinstance(errors[0], quorate.SessionLost | quorate.OutcomeUnknown)


@both_loops
async def test_a_call_to_a_server_of_another_protocol_fails() -> None:
    async def speak(stream: SocketStream) -> None:
        async with stream:
            await stream.send(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    listener = await anyio.create_tcp_listener(local_host="127.0.0.1")
    async with listener, anyio.create_task_group() as group:
        group.start_soon(listener.serve, speak)
        port = listener.extra(SocketAttribute.local_port)
        async with quorate.connect(f"quorate://localhost:{port}") as client:
            with pytest.raises(quorate.ProtocolError), anyio.fail_after(GUARD_S):
                await client.counter("c").increment()
        group.cancel_scope.cancel()


@both_loops
async def test_status_is_that_of_a_connected_node() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        assert await client.status() == {"node": 1, "hashes": False}
        assert (await client.status(hashes=True))["hashes"] is True


@both_loops
async def test_a_name_of_another_type_is_refused() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        await client.counter("x").increment()
        with pytest.raises(quorate.TypeMismatch):
            await client.map("x").put("a", 1)
        await client.map("m").put("a", 1)
        with pytest.raises(quorate.ConfigMismatch, match="leave partitions and pinned out to use"):
            await client.map("m", pinned=True).put("a", 1)


@both_loops
async def test_a_name_with_another_option_is_refused_with_both_values() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        await client.semaphore("s", permits=3).try_acquire()
        await client.latch("l").count_down()
        async with quorate.connect(server.url) as other:
            for one in (client, other):
                with pytest.raises(quorate.ConfigMismatch, match="'s' exists with permits=3, not permits=4"):
                    await one.semaphore("s", permits=4).try_acquire()
                with pytest.raises(quorate.ConfigMismatch, match="delete it and give count in every program"):
                    await one.latch("l", count=2).count_down()
                assert (await one.semaphore("s").counts()).limit == 3


@both_loops
async def test_a_name_without_an_option_is_the_same_as_one_with_the_default() -> None:
    async with serving(ModelCluster()) as server, quorate.connect(server.url) as client:
        await client.latch("l").count_down()
        await client.barrier("b").reset()
        await client.semaphore("s").configure(permits=1)
        async with quorate.connect(server.url) as other:
            for one in (client, other):
                assert await one.latch("l", count=1).count() == 0
                assert await one.barrier("b", parties=2).parties() == 2
                assert await one.semaphore("s", permits=1).available() == 1


def test_every_registered_type_has_an_opener() -> None:
    for entry in TYPES:
        assert callable(getattr(Client, entry.name))


@pytest.mark.parametrize("timeout", [0.1, 10_000.0])
def test_a_session_timeout_out_of_range_is_refused_at_once(timeout: float) -> None:
    with pytest.raises(ValueError, match="timeout"):
        quorate.connect("quorate://localhost", session_timeout=timeout)
