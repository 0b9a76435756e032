"""The key space as the port uses it, over a group in the process: inner limits do not show."""

from __future__ import annotations

from typing import Any

import pytest
import trio
import trio.testing

from quorate.primitives.replicated import versions as kv_versions
from quorate.primitives.types.etcd import handle_counts as etcd_counts
from quorate.primitives.types.etcd import handle_reading as etcd_reading
from quorate.primitives.types.etcd import machine_entries as etcd_entries
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_revisions import GRACE_MS, HOLD_MS
from quorate.primitives.types.etcd.wire import EtcdFlag, EtcdRange, Refusal
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.grpc.calls import Failure
from tests.unit.shards.frontends.etcd.space_port import SpacePort

LARGE = b"x" * 100_000
"""A page has two such values."""


@pytest.fixture
def port() -> SpacePort:
    return SpacePort()


# --- Compaction -------------------------------------------------------------------------------------------


async def test_a_compaction_refuses_new_reads_at_once_and_frees_rows_after_its_grace(port: SpacePort) -> None:
    before = EtcdRange(b"a", revision=await port.other.put("a", "1"))
    await port.other.put("a", "2")
    await port.compact()
    with pytest.raises(Failure, match=Refusal.COMPACTED):
        await port.space.range(before)
    with pytest.raises(Failure, match=Refusal.COMPACTED):
        await port.space.watch(before.revision)
    port.group.advance(GRACE_MS - 1)
    assert (await port.space.range(before, is_kept=True)).page.entries[0].value == b"1"
    async with await port.space.watch(before.revision, is_kept=True) as events:
        assert (await events.next()).value.endswith(b"2")
    assert port.versions() == 1
    port.group.advance(1)
    assert port.versions() == 0
    with pytest.raises(Failure, match=Refusal.COMPACTED):
        await port.space.range(before, is_kept=True)


async def test_a_read_of_the_present_goes_on_at_its_revision_through_compactions(port: SpacePort) -> None:
    keys = await port.fill(7, LARGE)

    async def meanwhile() -> None:
        await port.other.remove_range(prefix="k")
        await port.compact()

    port.meanwhile = meanwhile
    found = await port.space.range(EtcdRange(b"k", b"l"))
    assert ([entry.key for entry in found.page.entries], found.page.total) == (keys, 7)


async def test_a_slow_read_holds_its_revision_until_it_ends(
    port: SpacePort, autojump_clock: trio.testing.MockClock
) -> None:
    keys = await port.fill(20, LARGE)

    async def meanwhile() -> None:
        await port.other.remove_range(prefix="k")
        await port.compact()
        await trio.sleep(2)
        port.group.advance(2000)

    port.meanwhile = meanwhile
    assert [entry.key for entry in (await port.space.range(EtcdRange(b"k", b"l"))).page.entries] == keys
    port.group.advance(HOLD_MS)
    assert port.versions() == 0
    assert port.group.applier.next_deadline_ms is None


async def test_a_read_of_the_present_that_is_overtaken_begins_again(port: SpacePort) -> None:
    keys = await port.fill(7, LARGE)

    async def once() -> None:
        port.meanwhile = None
        await port.other.remove(keys[0])
        await port.compact()
        port.group.advance(GRACE_MS)

    port.meanwhile = once
    assert [entry.key for entry in (await port.space.range(EtcdRange(b"k", b"l"))).page.entries] == keys[1:]
    port.meanwhile = once
    with pytest.raises(Failure, match=Refusal.COMPACTED):
        await port.space.range(EtcdRange(b"k", b"l", (await port.other.history()).latest))


async def test_a_revision_that_is_gone_cannot_be_held(port: SpacePort) -> None:
    first = await port.other.put("a", "1")
    await port.compact()
    port.group.advance(GRACE_MS)
    with pytest.raises(Failure, match=Refusal.COMPACTED):
        await port.space.command(Op.HOLD, [first])


# --- Listings ---------------------------------------------------------------------------------------------


@pytest.mark.interpreted
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("way", ["behind the last key", "from the last key", "backwards"])
async def test_a_listing_in_pages_counts_each_entry_a_few_times(
    port: SpacePort, monkeypatch: pytest.MonkeyPatch, nodes: int, way: str
) -> None:
    keys = await port.fill(300)
    monkeypatch.setattr(etcd_counts, "ENTRIES_MIN", 1)
    passed, between = 0, kv_versions.scan_range

    def counted(*args: Any, **options: Any) -> Any:
        nonlocal passed
        for row in between(*args, **options):
            passed += 1
            yield row

    monkeypatch.setattr(etcd_entries, "scan_range", counted)
    client: Any = port
    spaces = [KeySpace(client, "") for _ in range(nodes)]
    asked = EtcdRange(b"k", b"l", limit=6, flags=EtcdFlag.REVERSE if way == "backwards" else 0)
    for turn in range(len(keys)):
        revision, page = await spaces[turn % nodes].range(asked)
        assert page.total == sum(asked.key <= key < asked.range_end for key in keys)
        if not page.after:
            break
        asked = asked._replace(revision=asked.revision or revision)
        if way == "backwards":
            asked = asked._replace(range_end=page.after)
        else:
            asked = asked._replace(key=page.after + (b"\0" if way == "behind the last key" else b""))
        await port.other.put(b"a", b"")
    assert passed < (2 + 2 * nodes) * len(keys)


@pytest.mark.interpreted
async def test_a_limit_that_the_last_matching_entry_reaches_leaves_no_more(
    port: SpacePort, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(etcd_entries, "SCANNED_MAX", 20)
    monkeypatch.setattr(etcd_reading, "PAGE_ENTRIES", 7)
    keys = await port.fill(50)
    revision = await port.other.put(keys[0], "new")
    page = (await port.space.range(EtcdRange(b"k", b"l", limit=1, min_mod=revision))).page
    assert (len(page.entries), page.total, page.after) == (1, 50, b"")
    page = (await port.space.range(EtcdRange(b"k", b"l", limit=49))).page
    assert (len(page.entries), page.total, page.after) == (49, 50, keys[48])
    port.asked.clear()
    assert (await port.space.range(EtcdRange(b"k", b"l"))).page.total == 50
    assert QueryOp.COUNT not in port.asked
