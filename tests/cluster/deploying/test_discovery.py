"""A registered member returns after each loss, and a cached group follows it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import pytest

import quorate
import quorate.blocking
from quorate.testing import Cluster

pytestmark = pytest.mark.cluster


@asynccontextmanager
async def lifespan(group: quorate.Group) -> AsyncIterator[tuple[quorate.Registration, quorate.CachedMap]]:
    async with group.register("a", 1) as registration, group.cached() as members:
        yield registration, members


async def echo(registration: quorate.Registration) -> None:
    async for message in registration.messages():
        await registration.acknowledge(message, message.value)


@pytest.mark.parametrize("loop", ["asyncio", "trio"])
@pytest.mark.parametrize("loss", ["session", "group"])
def test_a_member_returns_with_its_latest_metadata(
    quorate_cluster: Cluster, quorate_url: str, loop: str, loss: str
) -> None:
    async def main() -> None:
        async with (
            quorate.connect(quorate_url, session_timeout=4) as client,
            quorate.connect(quorate_url) as other,
            anyio.create_task_group() as tasks,
        ):
            group = other.group("web")
            async with lifespan(client.group("web")) as (registration, members):
                tasks.start_soon(echo, registration)
                await registration.update(2)
                first = members["a"]
                assert first.metadata == 2
                if loss == "session":
                    quorate_cluster.end_session(client)
                else:
                    await group.delete()
                async with group.watch(initial=True) as events:
                    while (member := (await anext(events)).value).token == first.token:
                        pass
                assert member.metadata == 2
                assert await group.send("a", "hello") == quorate.Reply("a", "hello")
                assert registration.is_member
                assert members == {"a": member}
            assert await group.member("a") is None
            with pytest.raises(quorate.MembershipEnded, match="register again"):
                await registration.update(3)

    anyio.run(main, backend=loop)


def test_a_thread_stays_registered(quorate_cluster: Cluster, quorate_url: str) -> None:
    with quorate.blocking.connect(quorate_url, session_timeout=4) as client:
        group = client.group("web")
        with group.register("a", 1, grace=60) as registration, group.watch() as events:
            with pytest.raises(TimeoutError), group.register("a", timeout=0.1):
                pytest.fail("the id is taken")
            quorate_cluster.end_session(client)
            assert [next(events).kind, next(events).kind] == ["lost", "joined"]
            registration.update(2)
            reply = client.submit(group.send_any, "hello")
            assert registration.acknowledge(next(registration.messages()), "hi")
            assert reply.result().value == "hi"
            with group.cached() as members:
                assert [(one.metadata, one.is_lost) for one in members.values()] == [(2, False)]
        assert not registration.is_member
        assert group.member("a") is None


async def test_an_error_that_no_retry_fixes_reaches_the_caller(quorate_client: quorate.Client) -> None:
    await quorate_client.counter("web").increment()
    with pytest.raises(quorate.TypeMismatch):
        async with quorate_client.group("web").register("a"):
            pytest.fail("it cannot begin")
