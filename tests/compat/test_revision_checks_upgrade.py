"""Until a cluster has feature level 15, a transaction that checks a revision takes no effect."""

from __future__ import annotations

from itertools import product

import pytest
import trio

import quorate
from tests.compat.former import take_former_release
from tests.compat.state_of_level_14 import serving
from tests.helpers import devprocess
from tests.helpers.checked_entries import KINDS, ROLES, CheckedEntry
from tests.helpers.waiting import guard_each_wait, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]


async def on_each_entry(url, check):
    with guard_each_wait():
        for kind, role in product(KINDS, ROLES):
            async with quorate.connect(url, namespace=f"{kind}-{role}") as client:
                await check(CheckedEntry(client, await client.shard_map(), kind, role))


async def step_is_refused(entry):
    with pytest.raises(quorate.UpgradeNeeded, match="quorate cluster upgrade"):
        await entry.count_if(0)
    assert await entry.counter.add(0) == 0


async def call_is_refused(entry):
    with pytest.raises(quorate.UpgradeNeeded, match="quorate cluster upgrade"):
        await entry.handle.check(*entry.key, revision=0)


async def step_passes(entry):
    assert await entry.count_if(0) == (1, True)


def test_only_an_upgraded_cluster_checks_revisions_in_transactions(tmp_path):
    with serving(tmp_path / "data", take_former_release(tmp_path / "former", "09598317")) as url:
        trio.run(on_each_entry, url, step_is_refused)
        trio.run(on_each_entry, url, call_is_refused)
    with serving(tmp_path / "data") as url:
        trio.run(on_each_entry, url, step_is_refused)
        wait_until(lambda: devprocess.quorate("cluster", "upgrade", url=url).returncode == 0)
        trio.run(on_each_entry, url, step_passes)
