"""Sorted ranges and negative revisions, alone and in transactions, over a group in the process."""

from __future__ import annotations

from itertools import product
from operator import attrgetter
from random import Random
from typing import Any

import pytest

from quorate.primitives.types.etcd import handle_reading, handle_sorting
from quorate.primitives.types.etcd.wire import EtcdPut, Refusal
from quorate.shards.frontends.etcd import space
from quorate.shards.frontends.etcd.services import keys
from quorate.shards.frontends.etcd.services.cluster import Cluster
from quorate.shards.frontends.etcd.wire.messages import Message, decode, encode
from quorate.shards.frontends.grpc.calls import Failure
from tests.unit.shards.frontends.etcd.space_port import SpacePort

RANGE = {"key": b"k", "range_end": b"l"}
TARGETS = ("key", "version", "create_revision", "mod_revision", "value")
PUT = {"request_put": {"key": b"k"}}


@pytest.fixture
def port() -> SpacePort:
    return SpacePort()


def request(name: str, **fields: Any) -> Message:
    return decode(f"{name}Request", encode(f"{name}Request", fields))


async def read(port: SpacePort, **fields: Any) -> Message:
    return decode("RangeResponse", await keys.read_range(port.space, request("Range", **RANGE, **fields)))


async def transact(port: SpacePort, *steps: Any, **fields: Any) -> Message:
    asked = request("Txn", success=list(steps), **fields)
    return decode("TxnResponse", await keys.transact(port.space, asked, 128))


def step(**fields: Any) -> dict[str, Any]:
    return {"request_range": {**RANGE, **fields}}


# --- Orders -----------------------------------------------------------------------------------------------


def expected(entries: list[Message], asked: Message) -> tuple[list[tuple[bytes, bytes]], bool, int]:
    """What etcd makes of all entries of the range."""
    found = [] if asked.count_only else [one for one in entries if one.mod_revision >= asked.min_mod_revision]
    if asked.limit and not asked.sort_order and not asked.min_mod_revision:
        found = found[: asked.limit + 1]
    found.sort(key=attrgetter(TARGETS[asked.sort_target]), reverse=asked.sort_order == 2)
    listed = [(one.key, b"" if asked.keys_only else one.value) for one in found[: asked.limit or None]]
    return listed, len(listed) < len(found), len(entries)


@pytest.mark.parametrize("way", ["alone", "in a transaction", "behind changes"])
async def test_every_order_gives_the_first_entries_of_the_whole_range(
    port: SpacePort, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    monkeypatch.setattr(handle_sorting, "VALUE_BYTES_MAX", 100_000)
    monkeypatch.setattr(handle_sorting, "SINGLE_READS_MAX", 3)
    monkeypatch.setattr(handle_reading, "PAGE_ENTRIES", 5)
    random = Random(1)
    for _ in range(12):
        names = random.sample(range(12), 3)
        puts = [EtcdPut(b"k%02d" % one, bytes(35_000) + b"%d" % random.randrange(5)) for one in names]
        await port.other.transact([], puts)
    changes = (
        [{"request_put": {"key": b"k05x", "value": b"new"}}, {"request_delete_range": {"key": b"k03"}}]
        if way == "behind changes"
        else []
    )
    options: list[dict[str, Any]] = [{}, {"keys_only": True}, {"count_only": True}, {"min_mod_revision": 9}]
    for target, order, limit, more in product(range(5), range(3), (0, 1, 7, 50), options):
        fields = {"sort_target": target, "sort_order": order, "limit": limit, **more}
        if way == "alone":
            got = await read(port, **fields)
        else:
            answer = await transact(port, *changes, {"request_txn": {"success": [step(**fields)]}})
            got = answer.responses[-1].response_txn.responses[0].response_range
        wanted = expected(list((await read(port)).kvs), request("Range", **fields))
        assert ([(one.key, one.value) for one in got.kvs], got.more, got.count) == wanted, fields


@pytest.mark.parametrize("target", range(1, 5), ids=TARGETS[1:])
async def test_only_the_answer_of_a_sorted_range_counts_toward_the_limit(
    port: SpacePort, monkeypatch: pytest.MonkeyPatch, target: int
) -> None:
    monkeypatch.setattr(space, "ANSWER_BYTES_MAX", 250_000)
    await port.fill(7, b"x" * 100_000)
    fields = {"sort_target": target, "sort_order": 2}
    assert len((await read(port, **fields, limit=2)).kvs) == 2
    assert len((await read(port, **fields, keys_only=True)).kvs) == 7
    assert (await transact(port, PUT, step(**fields, limit=1))).responses[1].response_range.count == 8
    with pytest.raises(Failure, match=Refusal.TOO_LARGE):
        await read(port, **fields, limit=4)


async def test_a_sorted_range_shows_one_revision_through_changes_and_compactions(port: SpacePort) -> None:
    names = await port.fill(7, b"x" * 100_000)

    async def meanwhile() -> None:
        await port.other.remove_range(prefix="k")
        await port.compact()

    port.meanwhile = meanwhile
    got = await read(port, sort_target=3, sort_order=1, limit=1)
    assert ([(one.key, len(one.value)) for one in got.kvs], got.count) == ([(names[0], 100_000)], 7)


async def test_a_short_sorted_range_takes_one_query(port: SpacePort) -> None:
    await port.fill(7)
    await read(port, sort_target=2, sort_order=1, limit=1)
    assert len(port.asked) == 1


# --- Negative revisions, as etcd 3.6 answers them -----------------------------------------------------------


@pytest.mark.parametrize("kind", ["mod", "create"])
async def test_a_negative_maximum_lets_no_entry_pass_and_a_negative_minimum_all(
    port: SpacePort, kind: str
) -> None:
    await port.fill(3)
    none = await read(port, limit=1, **{f"max_{kind}_revision": -1})
    assert (len(none.kvs), none.more, none.count) == (0, False, 3)
    assert len((await read(port, **{f"min_{kind}_revision": -1})).kvs) == 3


@pytest.mark.parametrize(("revision", "is_compacted"), [(-2, False), (-1, True), (-(1 << 63), True)])
async def test_a_negative_revision_refuses_only_a_transaction_that_reads_it(
    port: SpacePort, revision: int, is_compacted: bool
) -> None:
    await port.fill(1)
    assert (await transact(port, step(revision=-1))).responses[0].response_range.count == 1
    if is_compacted:
        await port.compact()
    negative, future = step(revision=revision), step(revision=1000)
    for steps, failure, text in (
        ([PUT, negative], [future], Refusal.COMPACTED),
        ([PUT, future], [negative], Refusal.FUTURE),
        ([{"request_txn": {"success": [negative]}}, future], [], Refusal.COMPACTED),
        ([future, negative], [], Refusal.FUTURE),
    ):
        with pytest.raises(Failure, match=text):
            await transact(port, *steps, failure=failure)
    assert (await read(port, revision=revision)).count == 1
    assert (await transact(port, PUT, failure=[negative])).succeeded


async def test_a_negative_revision_cannot_be_compacted_and_has_no_keys_to_hash(port: SpacePort) -> None:
    with pytest.raises(Failure, match=Refusal.COMPACTED):
        await keys.compact(port.space, request("Compaction", revision=-1))
    view: Any = type("View", (), {"leader": lambda _: 1})()
    cluster = Cluster(view, "", view, view)
    before = await cluster.hash_of_keys(port.space, request("HashKV", revision=-1))
    await port.fill(1)
    assert await cluster.hash_of_keys(port.space, request("HashKV", revision=-5)) == before
    assert before["compact_revision"] == -1
