"""Corner-case requests that an implementation of the etcd API can easily get wrong. They must be sent to a
new server."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from quorate.bench.verify.etcd_api.requests import Request
from quorate.shards.frontends.etcd.wire.messages import Fields

_KV: Final = "/etcdserverpb.KV/"
_LEASE: Final = "/etcdserverpb.Lease/"
_ABSENT: Final = b"absent"


def _put(key: bytes, value: bytes = b"", **more: Any) -> Request:
    return Request(f"{_KV}Put", "Put", {"key": key, "value": value, **more})


def _range(key: bytes, **more: Any) -> Request:
    return Request(f"{_KV}Range", "Range", {"key": key, **more})


def _delete(key: bytes, **more: Any) -> Request:
    return Request(f"{_KV}DeleteRange", "DeleteRange", {"key": key, **more})


def _compact(revision: int) -> Request:
    return Request(f"{_KV}Compact", "Compaction", {"revision": revision})


def _txn(*success: Fields, compare: list[Fields] | None = None) -> Request:
    return Request(f"{_KV}Txn", "Txn", {"compare": compare or [], "success": list(success)})


def _grant(lease: int, ttl: int) -> Request:
    return Request(f"{_LEASE}LeaseGrant", "LeaseGrant", {"ID": lease, "TTL": ttl})


def _revoke(lease: int) -> Request:
    return Request(f"{_LEASE}LeaseRevoke", "LeaseRevoke", {"ID": lease})


def _step(kind: str, key: bytes, **more: Any) -> Fields:
    return {f"request_{kind}": {"key": key, **more}}


def cases() -> Iterator[Request]:
    """Yields all corner-case requests. They leave the server at revision 15, with a few keys."""
    yield _range(b"a")
    yield _put(b"a", b"1")
    yield _delete(_ABSENT)
    yield from _leases()
    yield from _transactions()
    yield from _keys()
    yield from _revisions()


def _leases() -> Iterator[Request]:
    yield _grant(70, 1)  # The server raises a very short TTL to its minimum.
    yield _revoke(70)
    yield _grant(71, 600)
    yield _grant(71, 600)
    yield _grant(-72, 600)
    yield _grant(73, 0)
    yield _revoke(73)
    yield _grant(74, 9_000_000_001)
    yield _put(b"l", lease=79)
    for number in range(3):
        yield _put(b"l%d" % number, lease=71)
    yield _revoke(71)  # All three keys are deleted in one revision.
    yield _revoke(71)
    yield _revoke(-72)
    yield Request(f"{_LEASE}LeaseTimeToLive", "LeaseTimeToLive", {"ID": 71, "keys": True})


def _transactions() -> Iterator[Request]:
    put_b = _step("put", b"b", value=b"1")
    yield _txn(put_b, _step("range", b"b"), _step("put", b"b2"))
    yield _txn(put_b, put_b)
    yield _txn(put_b, _step("delete_range", b"b"))
    yield _txn(_step("delete_range", b"b"), _step("put", b"b"))
    yield _txn(_step("range", b"b"))
    yield _txn(*(_step("put", b"t%03d" % number) for number in range(129)))
    same = {"key": b"a", "target": 3, "value": b"1"}
    yield _txn(*(_step("put", b"t%03d" % number) for number in range(128)), compare=[same] * 128)
    yield _delete(b"t", range_end=b"u")
    yield _txn({"request_txn": {"success": [put_b, _step("range", b"b")]}})
    for compare in (
        {"key": _ABSENT, "target": 3, "value": b""},
        {"key": _ABSENT, "target": 3, "result": 3, "value": b"x"},
        {"key": _ABSENT, "target": 0},
        {"key": b"a", "target": 3, "result": 1, "value": b"0"},
        {"key": b"a", "target": 3, "result": 2, "value": b"2"},
        {"key": b"a", "range_end": b"c", "target": 2, "result": 1, "mod_revision": 1},
        {"key": b"x", "range_end": b"y", "target": 2, "result": 1, "mod_revision": 1},
    ):
        yield _txn(compare=[compare])


def _keys() -> Iterator[Request]:
    yield _put(b"")
    yield _range(b"")
    yield _put(b"e")
    yield _range(b"e")
    yield _put(_ABSENT, ignore_value=True)
    yield _put(b"a", b"x", ignore_value=True)
    yield _put(b"a", lease=71, ignore_lease=True)
    yield _put(b"a", b"2", prev_kv=True)
    everything = {"range_end": b"\0"}
    yield _range(b"\0", **everything, limit=1)
    yield _range(b"\0", **everything, limit=2, keys_only=True, sort_target=3, sort_order=2)
    yield _range(b"\0", **everything, count_only=True, min_mod_revision=4)
    yield _range(b"\0", **everything, limit=1, min_mod_revision=4)
    yield _range(b"b", range_end=b"a")
    yield _put(b"large", b"x" * (3 << 19))
    yield _put(b"large", b"x" * (1 << 20))
    yield _put(b"k" * 5000, b"1")
    yield _delete(b"k", range_end=b"m")


def _revisions() -> Iterator[Request]:
    yield _range(b"a", revision=1000)
    yield _compact(1000)
    yield _compact(12)
    yield _compact(12)
    yield _range(b"a", revision=12)
    yield _range(b"a", revision=11)
    yield Request("/etcdserverpb.Auth/Authenticate", "Authenticate", {"name": "me", "password": "x"})
    yield Request(f"{_KV}Nothing", "Range", {"key": b"a"})


def dialogue(revision: int) -> Iterator[tuple[Fields, int]]:
    """Yields requests for a watch stream, each with the number of responses to expect. ``revision`` is the
    current revision; the oldest readable revision must be 12."""
    yield {"create_request": {"key": b"w", "range_end": b"x"}}, 1
    yield {"progress_request": {}}, 1
    yield {"create_request": {"key": b"w", "start_revision": 5}}, 2  # This start revision is compacted.
    yield {"create_request": {"key": b"w", "start_revision": revision + 1000}}, 1
    yield {"create_request": {"key": b"w", "watch_id": 2}}, 1  # A watch with this id already exists.
    yield {"create_request": {"key": b"w", "range_end": b"a"}}, 1
    yield {"cancel_request": {"watch_id": 0}}, 1
    yield {"create_request": {"key": b"w", "watch_id": 9}}, 1
