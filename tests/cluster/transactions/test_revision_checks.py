"""The step ``check`` of maps, sorted maps and values, in each role that its slot can have."""

from __future__ import annotations

import pytest
import trio

import quorate
from quorate import ConditionFailed, NotApplied, step
from tests.helpers.checked_entries import KINDS, ROLES, CheckedEntry
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("role", ROLES)]
each_kind = pytest.mark.parametrize("kind", KINDS)


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1, groups=2) as running:
        yield running


@pytest.fixture
async def client(node, tmp_path):
    with trio.fail_after(GUARD_S):
        async with quorate.connect(node.url, namespace=tmp_path.name) as connected:
            yield connected


@pytest.fixture
async def entry(client, kind, role):
    return CheckedEntry(client, await client.shard_map(), kind, role)


async def passing(entry, *revisions):
    """The revisions that pass. The call alone must agree with the step, and so must the other step."""
    passed, before = [], await entry.counter.get()
    for revision in revisions:
        is_met = await entry.handle.check(*entry.key, revision=revision)
        if is_met:
            passed.append(revision)
            assert await entry.count_if(revision) == (before + len(passed), True)
        else:
            with pytest.raises(ConditionFailed) as raised:
                await entry.count_if(revision)
            assert (raised.value.index, raised.value.__cause__) == (1, None)
    assert await entry.counter.get() == before + len(passed)
    return passed


@each_kind
async def test_only_the_present_revision_passes(entry):
    assert await passing(entry, 0, 1) == [0]
    first, second = await entry.write(None), await entry.write(None)
    assert await passing(entry, 0, first, second, second + 1) == [second]
    expired = await entry.write(1, ttl=0.001)
    await entry.until_absent()
    assert await passing(entry, 0, expired) == [0]


@each_kind
async def test_a_check_keeps_the_entry_and_its_expiry_and_causes_no_event(entry):
    revision = await entry.write(1, ttl=3600)
    before = await entry.read()
    async with entry.handle.watch() as events:
        assert await passing(entry, 0, revision) == [revision]
        assert await entry.read() == before
        await entry.write(2)
        assert (await anext(events)).value == 2


@pytest.mark.parametrize("kind", ["map", "sorted_map"])
async def test_a_checked_entry_still_ends_with_its_session(node, client, entry, kind, role):
    async with quorate.connect(node.url, namespace=client.namespace) as owner:
        revision = await CheckedEntry(owner, await owner.shard_map(), kind, role).write(1, session=True)
        assert await passing(entry, 0, revision) == [revision]
    await entry.until_absent()
    assert await passing(entry, 0, revision) == [0]


@each_kind
async def test_a_check_sees_earlier_steps_and_not_later_ones(entry):
    revision, write = await entry.write(1), step(entry.setter, *entry.key, 2)
    with pytest.raises(ConditionFailed):
        await entry.transact(step(entry.counter.add, 1), write, entry.check(revision))
    await entry.transact(step(entry.counter.add, 1), entry.check(revision), write)
    assert ((await entry.read()).value, await entry.counter.get()) == (2, 1)


@each_kind
async def test_the_error_of_a_step_is_no_failed_condition(entry):
    await entry.counter.set(2**63 - 1)
    with pytest.raises(NotApplied) as raised:
        await entry.count_if(0)
    assert (raised.type, type(raised.value.__cause__)) == (NotApplied, quorate.OverflowRefused)
    for wrong in (-1, 2**64, "1", None):
        with pytest.raises((TypeError, ValueError), match="revision"):
            await entry.count_if(wrong)
