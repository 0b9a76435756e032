"""A client's first write looks its name up, and has the same outcome as if it had sent CREATE."""

from __future__ import annotations

import pytest
import trio

from quorate.primitives.errors import ConfigMismatch, TypeMismatch
from tests.simulation.quiet_streams import Story, tell


def test_a_first_write_is_refused_for_another_type_or_configuration() -> None:
    async def story(world: Story) -> None:
        owner, first, second = await world.clients(3)
        await owner.map("m", partitions=2).put("k", 1)
        with pytest.raises(TypeMismatch, match="exists as a map, not as a counter"):
            await first.counter("m").add(1)
        with pytest.raises(ConfigMismatch, match="with 2 partitions, not with 3"):
            await second.map("m", partitions=3).put("k", 2)
        assert await owner.map("m").get("k") == 1

    tell(story)


def test_clients_that_miss_a_name_together_write_to_one_primitive() -> None:
    async def story(world: Story) -> None:
        clients = await world.clients(3)
        async with trio.open_nursery() as tasks:
            for client in clients:
                tasks.start_soon(client.counter("n").add, 1)
        assert await clients[0].counter("n").get() == 3

    tell(story)
