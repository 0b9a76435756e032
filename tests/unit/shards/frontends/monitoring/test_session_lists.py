"""Lists of sessions take few round trips, and have every page."""

from types import SimpleNamespace

import trio

from quorate.shards.frontends.monitoring.sessions import GROUPS_AT_ONCE, iter_registrations


async def test_groups_are_asked_together_and_every_page_is_read(autojump_clock):
    groups, began = range(GROUPS_AT_ONCE + 8), set()

    async def shard_map():
        return SimpleNamespace(groups=groups)

    async def ask(operation, group, behind):
        began.add(trio.current_time())
        await trio.sleep(1)
        return {"sessions": [(group, behind)], "behind": None if behind or group % 2 else 50}

    found = [one async for one in iter_registrations(SimpleNamespace(shard_map=shard_map), ask)]
    assert sorted(found) == sorted([*((one, 0) for one in groups), *((one, 50) for one in groups[::2])])
    assert len(began) == 3
