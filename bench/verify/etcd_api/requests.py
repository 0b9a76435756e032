"""Random requests to the etcd API. They use only a few keys, so that the requests affect each other."""

from __future__ import annotations

from random import Random
from typing import Final, NamedTuple

from quorate.shards.frontends.etcd.wire.messages import FIELDS, Field, Fields, Message, decode, encode

KEYS: Final = (b"a", b"a/1", b"a/2", b"a0", b"b", b"b\x00", b"c", b"\x00x", b"\xff", b"z" * 40)
ENDS: Final = (b"", b"\x00", b"a", b"a0", b"b", b"c", b"d", b"\xff\xff")
LEASES: Final = (7, 8, -5, 1 << 62)
DEPTH_MAX: Final = 2


def fields_of(kind: str, data: bytes) -> Fields:
    """Decodes a message to a dict with all its fields. Nested messages that were not sent are None."""
    return _fields(kind, decode(kind, data))


def _fields(kind: str, message: Message) -> Fields:
    return {field.name: _value(field, message) for field in FIELDS[kind]}


def _value(field: Field, message: Message) -> object:
    value = getattr(message, field.name)
    if field.kind not in FIELDS:
        return list(value) if field.is_list else value
    if field.is_list:
        return [_fields(field.kind, one) for one in value]
    return _fields(field.kind, value) if message.HasField(field.name) else None


class Request(NamedTuple):
    """A request to the etcd API: the gRPC method path, and the message's name and fields."""

    path: str
    name: str
    """The name of the request's protobuf message, without the suffix ``Request``."""
    message: Fields

    def encode(self) -> bytes:
        """The message's bytes."""
        return encode(f"{self.name}Request", self.message)


class Requests:
    """A generator of random requests. Its output depends only on the seed and on :attr:`revision`."""

    def __init__(self, seed: int) -> None:
        self._random: Final = Random(seed)
        self.revision = 1
        """The current revision, according to the last answer."""

    def next(self) -> Request:
        """The next request."""
        random = self._random
        kind = random.choices(
            ("Put", "Range", "DeleteRange", "Txn", "Compaction", "grant", "revoke", "live", "leases"),
            (30, 25, 8, 25, 2, 4, 2, 3, 1),
        )[0]
        if kind == "grant":
            ttl = random.choice((0, 600, 1000, 9_000_000_001)) or 900
            message = {"ID": random.choice(LEASES), "TTL": ttl}
            return Request("/etcdserverpb.Lease/LeaseGrant", "LeaseGrant", message)
        if kind == "revoke":
            return Request(
                "/etcdserverpb.Lease/LeaseRevoke", "LeaseRevoke", {"ID": random.choice((*LEASES, 9))}
            )
        if kind == "live":
            message = {"ID": random.choice((*LEASES, 9)), "keys": random.random() < 0.7}
            return Request("/etcdserverpb.Lease/LeaseTimeToLive", "LeaseTimeToLive", message)
        if kind == "leases":
            return Request("/etcdserverpb.Lease/LeaseLeases", "LeaseLeases", {})
        if kind == "Compaction":
            message = {"revision": self._revision(), "physical": random.random() < 0.5}
            return Request("/etcdserverpb.KV/Compact", kind, message)
        make = {"Put": self._put, "Range": self._range, "DeleteRange": self._delete, "Txn": self._transaction}
        return Request(f"/etcdserverpb.KV/{kind}", kind, make[kind]())

    def _key(self) -> bytes:
        return b"" if self._random.random() < 0.01 else self._random.choice(KEYS)

    def _end(self) -> bytes:
        return self._random.choice(ENDS) if self._random.random() < 0.5 else b""

    def _revision(self) -> int:
        """Returns a random revision near the current one, which is usually readable."""
        return max(0, self.revision + self._random.choice((0, 0, 0, -1, -2, -3, -5, -8, -20, -60, 1, 5)))

    def _roll(self, probability: float) -> bool:
        return self._random.random() < probability

    def _put(self) -> Fields:
        return {
            "key": self._key(),
            "value": self._value(),
            "lease": self._lease(),
            "prev_kv": self._roll(0.4),
            "ignore_value": self._roll(0.08),
            "ignore_lease": self._roll(0.08),
        }

    def _value(self) -> bytes:
        return self._random.choice((b"", b"1", b"2", b"10", b"x" * 300))

    def _lease(self) -> int:
        return self._random.choice((*LEASES, 9)) if self._roll(0.2) else 0

    def _delete(self) -> Fields:
        return {"key": self._key(), "range_end": self._end(), "prev_kv": self._roll(0.5)}

    def _range(self) -> Fields:
        random = self._random
        message: Fields = {
            "key": self._key(),
            "range_end": self._end(),
            "limit": random.choice((0, 0, 1, 2, 3, 100)),
            "serializable": self._roll(0.2),
            "keys_only": self._roll(0.2),
            "count_only": self._roll(0.1),
        }
        if self._roll(0.3):
            message["revision"] = self._revision()
        if self._roll(0.3):
            message.update(sort_order=random.randrange(3), sort_target=random.randrange(5))
        if self._roll(0.2):
            name = random.choice(
                ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")
            )
            message[name] = self._revision()
        return message

    def _compare(self) -> Fields:
        random, target = self._random, self._random.randrange(5)
        message: Fields = {"result": random.randrange(4), "target": target, "key": self._key()}
        if target == 0:
            message["version"] = random.randrange(4)
        elif target == 3:
            message["value"] = self._value()
        elif target == 4:
            message["lease"] = self._lease()
        else:
            message["create_revision" if target == 1 else "mod_revision"] = self._revision() * self._roll(0.7)
        if self._roll(0.2):
            message["range_end"] = self._end()
        return message

    def _transaction(self, depth: int = 0) -> Fields:
        random = self._random
        return {
            "compare": [self._compare() for _ in range(random.choice((0, 1, 1, 2)))],
            "success": [self._operation(depth) for _ in range(random.choice((0, 1, 1, 2, 3)))],
            "failure": [self._operation(depth) for _ in range(random.choice((0, 1, 2)))],
        }

    def _operation(self, depth: int) -> Fields:
        kinds = ("put", "put", "range", "delete_range", "txn")[: 5 if depth < DEPTH_MAX else 4]
        kind = self._random.choice(kinds)
        if kind == "txn":
            return {"request_txn": self._transaction(depth + 1)}
        make = {"put": self._put, "range": self._range, "delete_range": self._delete}[kind]
        return {f"request_{kind}": make()}

    def watch(self, oldest: int) -> Fields:
        """Returns a random watch request. It starts at a readable revision, or just before the ``oldest``
        readable one."""
        return {
            "key": self._key(),
            "range_end": self._end(),
            "prev_kv": self._roll(0.5),
            "start_revision": self._random.randint(max(1, oldest - 2), self.revision),
            "filters": self._random.choice(([], [], [0], [1])),
        }
