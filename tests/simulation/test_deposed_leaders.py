"""A deposed leader is told, and the next candidate leads only after it has let go."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio

from quorate.primitives.handles.steps import ConditionFailed, step
from quorate.primitives.types.election.handle import Deposed, Election, Term
from tests.simulation.quiet_streams import TIMEOUT_S, Story, tell

each_call = pytest.mark.parametrize("how", ["anoint", "demote", "evict"])
TOLD_S = 0.7


async def depose(world: Story, election: Election, how: str) -> Callable[[], Awaitable[Term]]:
    """Adds a candidate and deposes the leader. Returns a function that waits for the candidate's term."""
    send, receive = trio.open_memory_channel[Term](1)

    async def stand() -> None:
        await send.send(await election.stand("next"))

    world.tasks.start_soon(stand)
    await trio.sleep(TOLD_S)
    now = await election.leadership()
    assert await getattr(election, how)(now.candidates[0] if how == "anoint" else now.leader)
    return receive.receive


async def elections(world: Story, is_one_client: bool = False) -> list[Election]:
    clients = await world.clients(1) * 2 if is_one_client else await world.clients(2)
    return [client.election("it") for client in clients]


@each_call
@pytest.mark.parametrize("is_one_client", [False, True], ids=["two clients", "two tasks"])
def test_a_term_outside_a_block_is_lost_and_passes_on_at_its_release(how: str, is_one_client: bool) -> None:
    async def story(world: Story) -> None:
        mine, theirs = await elections(world, is_one_client)
        term = await mine.stand()
        successor = await depose(world, theirs, how)
        await trio.sleep(TOLD_S)
        assert (term.lost, term.remaining(), await term.check()) == (True, 0, False)
        await trio.sleep(2)
        assert (await theirs.leadership()).term == term.term
        assert not await term.release()
        with trio.fail_after(TOLD_S):
            following = await successor()
        await trio.sleep(2 * TIMEOUT_S)
        assert following.term > term.term
        assert await following.check()

    tell(story)


@each_call
def test_a_block_is_cancelled_and_the_next_leader_comes_behind_it(how: str) -> None:
    async def story(world: Story) -> None:
        mine, theirs = await elections(world)
        seen: list[str] = []

        async def lead(task_status: trio.TaskStatus[None]) -> None:
            with pytest.raises(Deposed):
                async with mine.campaign():
                    task_status.started()
                    try:
                        await trio.sleep_forever()
                    finally:
                        with trio.CancelScope(shield=True):
                            await trio.sleep(2)
                        seen.append("left")

        await world.tasks.start(lead)
        successor = await depose(world, theirs, how)
        with trio.fail_after(2 + TOLD_S):
            await successor()
        assert seen == ["left"]

    tell(story)


@each_call
@pytest.mark.parametrize("is_dead", [False, True], ids=["never releases", "dies"])
def test_a_leader_that_does_not_release_keeps_its_promise_and_no_more(how: str, is_dead: bool) -> None:
    async def story(world: Story) -> None:
        holder, other = await world.clients(2)
        term, bystander = await holder.election("it").stand(), await holder.lock("another").acquire()
        await trio.sleep(5)
        promised = trio.current_time() + term.remaining()
        if is_dead:
            world.processes[holder].die(silently=True)
        await (await depose(world, other.election("it"), how))()
        assert promised <= trio.current_time() < promised + TIMEOUT_S / 2
        assert is_dead or bystander.state == "connected"

    tell(story)


def test_a_block_that_begins_after_the_deposal_is_cancelled() -> None:
    async def story(world: Story) -> None:
        mine, theirs = await elections(world)
        term = await mine.stand()
        successor = await depose(world, theirs, "evict")
        await trio.sleep(TOLD_S)
        with trio.fail_after(TOLD_S):
            with pytest.raises(Deposed):
                async with term:
                    await trio.sleep_forever()
            await successor()

    tell(story)


def test_a_term_is_still_told_after_a_transaction_has_failed_to_resign_it() -> None:
    async def story(world: Story) -> None:
        (client,) = await world.clients(1)
        election, flag = client.together("k").election("it"), client.together("k").value("flag")
        await flag.set(0)
        term = await election.stand()
        with pytest.raises(ConditionFailed):
            await client.transact(step(term.resign), step(flag.compare_and_set, 1, 2))
        assert await election.evict(term.id)
        await trio.sleep(TOLD_S)
        assert term.lost

    tell(story)
