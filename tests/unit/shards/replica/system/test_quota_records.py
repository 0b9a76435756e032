"""The records of quotas in group 0."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import decode_record
from quorate.shards.replica.system import quotas
from quorate.shards.replica.system.quotas import QuotaKind

IDS = frozenset(PrimitiveId(SlotId(number % 100), Revision(number + 1)) for number in range(12_000))


def log(settings: dict[str, Any], records: list[bytes]) -> dict[str, Any]:
    """The settings after these records, as group 0 applies them."""
    found = dict(settings)
    for record in records:
        name, value = decode_record(record).args
        if value is None:
            found.pop(name, None)
        else:
            found[name] = value
    return found


def read_by_older_release(
    settings: dict[str, Any],
) -> tuple[dict[str, int], dict[str, frozenset[PrimitiveId]]]:
    """What the release before quotas of bytes reads: quotas, and the primitives of namespaces over them."""
    limits = {
        name.removeprefix("quota-"): keys for name, keys in settings.items() if name.startswith("quota-")
    }
    overs = {
        name.removeprefix("over-quota-"): frozenset(map(PrimitiveId.from_bytes, ids))
        for name, ids in settings.items()
        if name.startswith("over-quota-")
    }
    return limits, overs


def test_a_node_of_an_older_release_reads_the_quotas_of_keys_alone() -> None:
    settings = log({}, quotas.quota_records({}, "my-shop", {QuotaKind.KEYS: 10, QuotaKind.BYTES: 2000}))
    assert quotas.read_quotas(settings) == {"my-shop": {QuotaKind.KEYS: 10, QuotaKind.BYTES: 2000}}
    one = frozenset((PrimitiveId(SlotId(3), Revision(5)),))
    over = log(settings, quotas.reached_quota_records(settings, "my-shop", {QuotaKind.BYTES: 3000}, one))
    assert read_by_older_release(over) == ({"my-shop": 10}, {})
    over = log(
        settings,
        quotas.reached_quota_records(settings, "my-shop", {QuotaKind.KEYS: 11, QuotaKind.BYTES: 3000}, one),
    )
    assert read_by_older_release(over) == ({"my-shop": 10}, {"my-shop": one})


def test_quotas_of_an_older_release_hold_here() -> None:
    one = PrimitiveId(SlotId(3), Revision(5))
    settings = {"quota-shop": 10, "over-quota-shop": [one.to_bytes()], "paused": True}
    assert quotas.read_quotas(settings) == {"shop": {QuotaKind.KEYS: 10}}
    found = quotas.build_refusals(settings)
    assert found.primitives[one].storing.code == Code.QUOTA
    assert "'shop' has reached its quota of 10 keys" in found.namespaces["shop"].storing.text


def test_a_namespace_of_any_number_of_primitives_can_reach_its_quota() -> None:
    settings = log({}, quotas.quota_records({}, "", {QuotaKind.KEYS: 12_000}))
    over = log(settings, quotas.reached_quota_records(settings, "", {QuotaKind.KEYS: 12_000}, IDS))
    found = quotas.build_refusals(over)
    assert found.primitives.keys() == IDS
    assert "quota set '' --keys N" in found.namespaces[""].storing.text
    assert quotas.reached_quota_records(over, "", {QuotaKind.KEYS: 12_000}, IDS) == []
    fewer = log(over, quotas.reached_quota_records(over, "", {QuotaKind.KEYS: 12_000}, list(IDS)[:100]))
    assert len(quotas.build_refusals(fewer).primitives) == 100
    assert log(fewer, quotas.reached_quota_records(fewer, "", {}, ())) == settings


def test_a_raised_quota_lifts_the_refusals_at_once() -> None:
    settings = log({}, quotas.quota_records({}, "shop", {QuotaKind.BYTES: 1000}))
    over = log(
        settings, quotas.reached_quota_records(settings, "shop", {QuotaKind.BYTES: 1200}, list(IDS)[:5])
    )
    text = quotas.build_refusals(over).namespaces["shop"].storing.text
    assert "'shop' has reached its quota of 1000 bytes: it has 1200; remove something" in text
    assert "`quorate quota set shop --bytes N`" in text
    raised = log(over, quotas.quota_records(over, "shop", {QuotaKind.BYTES: 1300}))
    assert quotas.build_refusals(raised) == ({}, {})


def test_the_records_of_an_older_leader_end_a_refusal_of_keys() -> None:
    settings = log({}, quotas.quota_records({}, "shop", {QuotaKind.KEYS: 10}))
    over = log(settings, quotas.reached_quota_records(settings, "shop", {QuotaKind.KEYS: 12}, list(IDS)[:5]))
    assert quotas.read_reached_quotas(over) == {"shop": {QuotaKind.KEYS: 12}}
    del over["over-quota-shop"]
    assert quotas.build_refusals(over) == ({}, {})


def test_the_reserve_is_half_of_the_second_count_and_does_not_grow() -> None:
    settings = empty = log({}, quotas.quota_records({}, "shop", {QuotaKind.KEYS: 10}))
    for keys, has_reserve in ((12, True), (100, True), (149, True), (150, False), (150, False), (20, True)):
        settings = log(settings, quotas.reserve_records(settings, "shop", {QuotaKind.KEYS: keys}))
        settings = log(settings, quotas.reached_quota_records(settings, "shop", {QuotaKind.KEYS: keys}, ()))
        assert quotas.build_refusals(settings).namespaces["shop"].has_reserve is has_reserve
    settings = log(settings, quotas.reserve_records(settings, "shop", {}))
    assert not quotas.build_refusals(settings).namespaces["shop"].has_reserve
    assert log(settings, quotas.reached_quota_records(settings, "shop", {}, ())) == empty


@pytest.mark.parametrize("kind", quotas.QUOTA_KINDS)
def test_a_quota_shows_as_reached_only_once_its_primitives_are_refused(kind: str) -> None:
    settings = log({}, quotas.quota_records({}, "shop", {kind: 3}))
    for record in quotas.reached_quota_records(settings, "shop", {kind: 3}, IDS):
        assert not quotas.read_reached_quotas(settings)
        settings = log(settings, [record])
    assert quotas.build_refusals(settings).primitives.keys() == IDS
