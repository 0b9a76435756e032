"""The features that consist of plain calls of a handle. Both Python clients and the gRPC API make them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from random import randrange
from typing import Any, Final

from quorate.bench.load.wide import subjects as s
from quorate.bench.load.wide.machine import Rows
from quorate.bench.load.wide.subjects import TENANTS, TEXT, USER, Subject
from quorate.bench.load.wide.trials import Like

_NEW_NUMBERS: Final = count(1 << 40)
_LONG_TEXT: Final = "x" * 100_000


@dataclass(frozen=True)
class Call:
    """A call of a handle's method."""

    method: str
    arguments: Callable[[int], Sequence[Any]] = lambda size: ()
    """Returns the positional arguments for a primitive of this size."""
    options: Mapping[str, Any] = field(default_factory=dict)
    then: str = ""
    """The method that ends the grant which the call returns."""
    is_listing: bool = False


@dataclass(frozen=True)
class Feature:
    """Calls that each caller makes one after the other."""

    name: str
    subject: Subject
    like: Like
    calls: Sequence[Call]
    is_whole_listing: bool = False
    """Whether each listed entry counts as an operation."""
    has_grpc: bool = True

    @property
    def callers(self) -> int:
        """How many callers run at once."""
        return 1 if self.is_whole_listing else self.like.callers

    @property
    def repeats(self) -> int:
        """How often each caller makes the calls in one job."""
        return 1 if self.is_whole_listing else self.like.repeats

    def count_operations(self, listed: int) -> int:
        """Returns the operations of a job that has listed this many entries."""
        if self.is_whole_listing:
            return listed
        return self.callers * self.repeats * sum(2 if call.then else 1 for call in self.calls)


def _feature(subject: Subject, like: Like, *calls: Call, note: str = "", has_grpc: bool = True) -> Feature:
    methods = ", ".join(method for call in calls for method in (call.method, call.then) if method)
    return Feature(f"{subject.label} {methods} {note}".strip(), subject, like, calls, has_grpc=has_grpc)


def _listing(subject: Subject, method: str, *, has_grpc: bool = True) -> Feature:
    name, calls = f"{subject.label} {method}, each", [Call(method, is_listing=True)]
    return Feature(name, subject, Like.GET, calls, is_whole_listing=True, has_grpc=has_grpc)


def _key(size: int) -> tuple[int]:
    return (randrange(size),)


def _entry(size: int) -> tuple[int, str]:
    return randrange(size), TEXT


def _text(size: int) -> tuple[str]:
    return (TEXT,)


def _ten_keys(size: int) -> list[int]:
    return [randrange(size) for _ in range(10)]


def _submit_and_take(subject: Subject, **options: str) -> Feature:
    return _feature(subject, Like.PUT, Call("submit", _text, options), Call("take", then="complete"))


BASELINES: Final = {
    like: _feature(s.MAP, like, Call("get", _key) if like.is_read else Call("put", _entry)) for like in Like
}
FEATURES: Final = (
    BASELINES[Like.GET],
    BASELINES[Like.PUT],
    _feature(s.MAP, Like.LONE_GET, Call("get", _key), note="alone"),
    _feature(s.MAP, Like.LONE_PUT, Call("put", _entry), note="alone"),
    _feature(s.MAP, Like.GET, Call("get_many", lambda size: [_ten_keys(size)]), note="of 10"),
    _feature(s.MAP, Like.PUT, Call("put_many", lambda n: [dict.fromkeys(_ten_keys(n), TEXT)]), note="of 10"),
    _feature(s.MAP, Like.PUT, Call("put", _entry, {"ttl": 3600}), note="with ttl"),
    _listing(s.MAP, "items"),
    _listing(s.MAP, "keys"),
    _listing(s.SHUFFLED_MAP, "items"),
    _feature(s.NUMBERS, Like.PUT, Call("increment", lambda _: _key(1000))),
    _feature(s.NUMBERS, Like.LONE_PUT, Call("put", lambda _: ("long", _LONG_TEXT)), note="of 100 KB"),
    _feature(s.PARTITIONED_MAP, Like.GET, Call("get", _key)),
    _feature(s.PARTITIONED_MAP, Like.PUT, Call("put", lambda size: (randrange(size), 0))),
    _feature(s.PARTITIONED_MAP, Like.LONE_GET, Call("size")),
    _feature(s.PARTITIONED_MAP, Like.LONE_GET, Call("get_many", lambda n: [_ten_keys(n)]), note="of 10"),
    _listing(s.PARTITIONED_MAP, "items"),
    _feature(s.TYPED_MAP, Like.GET, Call("get", _key), has_grpc=False),
    _feature(s.TYPED_MAP, Like.PUT, Call("put", lambda size: (randrange(size), USER)), has_grpc=False),
    _listing(s.TYPED_MAP, "items", has_grpc=False),
    _feature(s.SORTED_MAP, Like.PUT, Call("put", _entry)),
    _feature(s.SORTED_MAP, Like.GET, Call("floor", _key)),
    _feature(s.SORTED_MAP, Like.GET, Call("range", _key, {"limit": 10}, is_listing=True), note="of 10"),
    _listing(s.SORTED_MAP, "items"),
    _feature(s.MULTIMAP, Like.GET, Call("count", lambda _: _key(TENANTS))),
    _feature(s.MULTIMAP, Like.PUT, Call("put", lambda _: (randrange(TENANTS), next(_NEW_NUMBERS)))),
    _listing(s.MULTIMAP, "items"),
    _feature(s.COUNTER_MAP, Like.PUT, Call("increment", _key)),
    _feature(s.COUNTER_MAP, Like.LONE_GET, Call("most_common", lambda _: [10], is_listing=True)),
    _listing(s.COUNTER_MAP, "items"),
    _feature(s.SET, Like.GET, Call("contains", _key)),
    _feature(s.SET, Like.PUT, Call("add", lambda _: [next(_NEW_NUMBERS)])),
    _listing(s.SET, "elements"),
    _feature(s.SORTED_SET, Like.PUT, Call("add", lambda _: [next(_NEW_NUMBERS)]), Call("pop_first")),
    _feature(s.LIST, Like.GET, Call("get", _key)),
    _feature(s.LIST, Like.PUT, Call("set", _entry)),
    _feature(s.LIST, Like.PUT, Call("append", _text), Call("pop")),
    _feature(s.LIST, Like.PUT, Call("insert", _entry), Call("pop", _key)),
    _listing(s.LIST, "slice"),
    _feature(s.LOG, Like.PUT, Call("append", _text)),
    _listing(s.LOG, "read"),
    _feature(s.QUEUE, Like.PUT, Call("offer", _text), Call("take")),
    _listing(s.QUEUE, "elements"),
    _submit_and_take(s.WORK_QUEUE),
    _feature(s.WORK_QUEUE, Like.GET, Call("stats")),
    _listing(s.WORK_QUEUE, "tasks"),
    _submit_and_take(s.LANES, lane="0"),
    _feature(s.LANES, Like.GET, Call("busiest_lanes")),
    _feature(s.TREE, Like.GET, Call("get", lambda size: [f"/{randrange(size)}"])),
    _feature(s.TREE, Like.PUT, Call("put", lambda size: (f"/{randrange(size)}", TEXT))),
    _listing(s.TREE, "children"),
    _listing(s.TREE, "nodes"),
    _feature(s.KV, Like.GET, Call("get", _key)),
    _feature(s.KV, Like.PUT, Call("put", _entry)),
    _feature(s.KV, Like.LONE_GET, Call("size")),
    _listing(s.KV, "items"),
    _feature(s.MACHINE, Like.GET, Call("ask", lambda size: ("get", randrange(size)))),
    _feature(s.MACHINE, Like.PUT, Call("call", lambda size: ("put", *_entry(size)))),
    _feature(
        s.MACHINE, Like.GET, Call("ask", lambda n: (Rows.get_user, *_key(n))), note="typed", has_grpc=False
    ),
    _feature(
        s.MACHINE,
        Like.PUT,
        Call("call", lambda size: (Rows.put_user, randrange(size), USER)),
        note="typed",
        has_grpc=False,
    ),
    _feature(s.RATE_LIMIT, Like.PUT, Call("try_acquire", _key)),
    _feature(s.RATE_LIMIT, Like.PUT, Call("acquire", _key)),
    _feature(s.COUNTER, Like.PUT, Call("increment")),
    _feature(s.VALUE, Like.PUT, Call("set", _text)),
    _feature(s.IDS, Like.PUT, Call("next")),
    _feature(s.LATCH, Like.PUT, Call("count_down")),
    _feature(s.BARRIER, Like.PUT, Call("wait")),
    _feature(s.LOCK, Like.LONE_PUT, Call("acquire", then="release"), note="alone"),
    _feature(s.LOCK, Like.PUT, Call("acquire", then="release"), has_grpc=False),
    _feature(s.SEMAPHORE, Like.PUT, Call("acquire", then="release"), has_grpc=False),
)
