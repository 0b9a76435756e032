"""Helpers for writing a trial. They give the trial a connection and its own keys, and turn answers into
summaries that can be compared."""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final, TypeVar
from zlib import crc32

from quorate.bench.verify.etcd_api.client import EtcdConnection, Stream
from quorate.shards.frontends.etcd.wire.messages import Fields, Message, decode, encode

Observations = Iterator[tuple[str, Any]]
"""The observations that a trial yields, as pairs of name and value. The values must not depend on timing or
on which system answers."""
Metadata = Mapping[str, str] | None
PATIENCE_S: Final = 30.0
"""The timeout for an expected response from a server. It allows for a busy host."""
STEPS_MAX: Final = 128
"""etcd's default limit on the number of steps in a transaction."""
_SERVICES: Final = {
    "KV": ("Range", "Put", "DeleteRange", "Txn", "Compact"),
    "Lease": ("LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseLeases", "LeaseKeepAlive"),
    "Watch": ("Watch",),
    "Maintenance": ("Status", "Alarm"),
    "Cluster": ("MemberList",),
    "Auth": ("Authenticate",),
}
PATHS: Final = {
    **{name: f"/etcdserverpb.{service}/{name}" for service, names in _SERVICES.items() for name in names},
    "Lock": "/v3lockpb.Lock/Lock",
    "Unlock": "/v3lockpb.Lock/Unlock",
}
_FILL_BYTES: Final = 1 << 20
_DIGEST_ITEMS_MAX: Final = 4
"""The longest list that :func:`digest` keeps in full."""
_T = TypeVar("_T")


class Refused(Exception):
    """Raised when a gRPC call fails. The arguments are the gRPC status code and the error text."""


class Call:
    """A unary call, which may still be in progress."""

    def __init__(self, stream: Stream, method: str, fields: Fields) -> None:
        self.stream: Final = stream
        self._kind: Final = "Compaction" if method == "Compact" else method
        stream.send(encode(f"{self._kind}Request", fields), is_end=True)

    def answer(self) -> Message:
        """Waits for the answer. Raises Refused."""
        messages = list(self.stream.messages())
        if self.stream.status:
            raise Refused(self.stream.status, self.stream.text)
        return decode(f"{self._kind}Response", messages[0])


def digest(values: Sequence[Any]) -> Any:
    """Returns a short list unchanged. Summarizes a long list by its length, its first and last items, and a
    checksum."""
    if len(values) <= _DIGEST_ITEMS_MAX:
        return list(values)
    checksum = crc32(repr(values).encode())
    return {"length": len(values), "first": values[0], "last": values[-1], "crc": checksum}


def step(kind: str, **fields: Any) -> Fields:
    """A step of a transaction."""
    return {f"request_{kind}": fields}


class Scene:
    """The context in which one trial runs against one member. In summaries, revisions are counted from the
    start of the trial, so that a difference in one trial does not affect the next."""

    def __init__(self, client: EtcdConnection, address: str, name: str, seed: int, *, is_short: bool) -> None:
        """If ``is_short`` is true, :meth:`pick` always takes the cheapest choice."""
        self.client: Final = client
        self.address: Final = address
        self.random: Final = Random(f"{seed} {name}")
        self.picked: Final[dict[str, Any]] = {}
        self._seed: Final = seed
        self._is_short: Final = is_short
        self._prefix: Final = name.encode()
        self.all: Final[Fields] = {"key": self._prefix + b"/", "range_end": self._prefix + b"0"}
        """The range of the trial's keys."""
        self._base: Final[int] = self.do("Range", key=self._prefix).header.revision - 1

    def with_connection(self, client: EtcdConnection) -> Scene:
        """Returns a scene for the same trial on another connection. Call this before the trial's first
        write."""
        return Scene(client, self.address, self._prefix.decode(), self._seed, is_short=self._is_short)

    def pick(self, what: str, *choices: _T) -> _T:
        """Picks one of ``choices`` by the seed, and records it for the report. Half of all seeds get the
        first choice, which is the cheapest. The other seeds cycle through the remaining choices, so that a
        few consecutive seeds cover every choice."""
        turns = [*choices[:1] * (len(choices) - 1), *choices[1:]]
        cycle, turn = divmod(self._seed, len(turns))
        Random(f"{cycle} {self._prefix!r} {what}").shuffle(turns)
        choice = self.picked[what] = choices[0] if self._is_short else turns[turn]
        return choice

    def key(self, number: int) -> bytes:
        """Returns the trial's key with the given number. Keys sort in the order of their numbers."""
        return b"%b/%06d" % (self._prefix, number)

    def keys(self, first: int, end: int) -> Fields:
        """Returns the request fields for the trial's keys from number ``first`` up to, but not including,
        ``end``."""
        return {"key": self.key(first), "range_end": self.key(end)}

    def value(self, size: int) -> bytes:
        """A value that cannot be compressed."""
        return self.random.randbytes(size)

    # --- Calls ----------------------------------------------------------------------------------------

    def begin(self, method: str, metadata: Metadata = None, /, **fields: Any) -> Call:
        """Sends a request, and does not wait for its answer."""
        return Call(self.client.begin(PATHS[method], metadata), method, fields)

    def do(self, method: str, /, **fields: Any) -> Message:
        """Makes a call that must succeed for the trial to continue, and returns its answer. Raises
        Refused."""
        return self.begin(method, **fields).answer()

    def observe(self, method: str, metadata: Metadata = None, /, **fields: Any) -> Any:
        """Makes a call, and returns its :meth:`outcome`."""
        return self.outcome(self.begin(method, metadata, **fields))

    def outcome(self, call: Call, *, is_racing: bool = False) -> Any:
        """Waits for a call, and returns the summary of its answer. If the call fails, returns [status, error
        text] instead. Pass ``is_racing`` if other calls change the revision meanwhile; the summary then omits
        the header."""
        try:
            summary = self.summary(call.answer())
        except Refused as refusal:
            return list(refusal.args)
        if is_racing:
            summary.pop("header", None)
        return summary

    def verdict(self, method: str, metadata: Metadata = None, /, **fields: Any) -> Any:
        """Makes a call. Returns "answered" if it succeeds, and [status, error text] if it fails."""
        outcome = self.observe(method, metadata, **fields)
        return outcome if isinstance(outcome, list) else "answered"

    def fill(self, count: int, size: int = 8, **more: Any) -> int:
        """Puts the first ``count`` keys, with values of ``size`` bytes. Returns the last revision."""
        batch_size, revision = max(1, min(STEPS_MAX, _FILL_BYTES // size)), 0
        for first in range(0, count, batch_size):
            numbers = range(first, min(first + batch_size, count))
            puts = [step("put", key=self.key(number), value=self.value(size), **more) for number in numbers]
            revision = self.do("Txn", success=puts).header.revision
        return revision

    def grant(self, ttl: int) -> int:
        """Grants a lease, and returns its id."""
        lease: int = self.do("LeaseGrant", ID=self.random.getrandbits(62) + 1, TTL=ttl).ID
        return lease

    def http(self, path: str, body: Any = None, headers: Metadata = None) -> tuple[int, Any]:
        """Sends a GET request, or a POST request if ``body`` is given. Returns the HTTP status and the
        decoded JSON response."""
        link = http.client.HTTPConnection(self.address, timeout=PATIENCE_S)
        try:
            method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
            link.request(method, path, data, dict(headers or {}))
            answer = link.getresponse()
            return answer.status, json.loads(answer.read())
        finally:
            link.close()

    def until(self, is_done: Callable[[], object], seconds: float = PATIENCE_S) -> bool:
        """Receives messages until ``is_done`` returns true. Returns False if the server is silent for
        ``seconds`` before that."""
        while not is_done():
            if self.client.is_silent(seconds):
                return False
            self.client.receive()
        return True

    def eventually(self, holds: Callable[[], object]) -> bool:
        """Repeats a check until it passes. Returns False if it has not passed within :data:`PATIENCE_S`."""
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.2)
        return True

    # --- Summaries ------------------------------------------------------------------------------------

    def relative(self, revision: int) -> int:
        """Converts an absolute revision to a revision relative to the trial, which starts at 1. Revision 0
        stays 0."""
        return revision and revision - self._base

    def entry(self, entry: Message) -> tuple[Any, ...]:
        """Summarizes an entry as: key, create revision, mod revision, version, value size, value checksum and
        lease."""
        value = entry.value
        revisions = self.relative(entry.create_revision), self.relative(entry.mod_revision)
        return entry.key, *revisions, entry.version, len(value), crc32(value), entry.lease

    def entries(self, entries: Iterable[Message]) -> Any:
        """The summary of many entries."""
        return digest([self.entry(entry) for entry in entries])

    def summary(self, message: Message) -> Fields:
        """Returns the fields of an answer in a form that can be compared between systems."""
        fields: Fields = {}
        for field, value in message.ListFields():
            if field.name == "header":
                fields["header"] = self.relative(value.revision)
            elif field.name in ("kvs", "prev_kvs"):
                fields[field.name] = self.entries(value)
            elif field.name == "prev_kv":
                fields[field.name] = self.entry(value)
            elif field.name == "responses":
                fields[field.name] = digest([self.summary(one) for one in value])
            elif field.name.startswith("response_"):
                fields[field.name] = self.summary(value)
            else:
                fields[field.name] = value if isinstance(value, (int, str, bytes)) else digest(list(value))
        return fields
