"""Tests leases, compaction, retention and the initial listings of watches, on key spaces, logs and trees."""

from __future__ import annotations

from collections.abc import AsyncIterable, Callable
from functools import partial
from typing import Any, Final

import trio

from quorate.bench.verify.workloads.histories import attempt
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.sweep import TTL_SECONDS, TURNS, read_initial_events
from quorate.bench.verify.workloads.workload import LIMITS_MS, ScriptedWorkload
from quorate.primitives.errors import CommandRefused, Compacted, OutcomeUnknown
from quorate.primitives.types.etcd.machine_entries import SCANNED_MAX
from quorate.primitives.types.etcd.wire import (
    WIDTH_MAX,
    EtcdCheck,
    EtcdDelete,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
)
from quorate.router.client.openers import Openers

LARGE_TURN: Final = 20
"""The workload fills a large key space once, in the call with this sequence number."""


async def _list_by_watch(handle: Any) -> list[Any]:
    return [[event.key, event.value] for event in await read_initial_events(handle)]


async def _read_change(handle: Any, revision: int) -> list[Any]:
    async with handle.watch(revision=revision - 1) as events:
        event = await anext(events)
    return [event.revision, event.key, event.value]


async def _grant(handle: Any, ttl: int) -> Any:
    return (await handle.grant(ttl)).number


async def _revoke(handle: Any, lease: int) -> bool:
    if not await handle.lease(lease).revoke():
        raise OutcomeUnknown("revoke() also returns False if the session is lost")
    return True


_METHODS: Final[dict[str, Callable[..., Any]]] = {
    "tree listed": _list_by_watch,
    "log listed": _list_by_watch,
    "log retain": lambda log, entries: log.retain(entries=entries),
    "kv listed": _list_by_watch,
    "kv grant": _grant,
    "kv revoke": _revoke,
    "kv renew": lambda kv, lease: kv.lease(lease).renew(),
    "kv lease": lambda kv, lease: kv.lease(lease).info(),
    "kv lease_keys": lambda kv, lease: kv.lease(lease).keys(),
    "kv put_leased": lambda kv, key, value, lease: kv.put(key, value, lease=lease),
    "kv items": lambda kv, revision: kv.items(revision=revision),
    "etcd change": _read_change,
    "etcd grant": lambda etcd, ttl, lease: etcd.grant(ttl, lease=lease),
    "etcd range": lambda etcd, revision: etcd.range(revision=revision),
    "etcd size": lambda etcd, revision: etcd.size(revision=revision),
}
"""The implementations of recorded operations, keyed by "type operation". An operation that is not listed here
simply calls the handle's method with positional arguments."""


class _RecordedObject:
    """Makes recorded calls on one object."""

    def __init__(self, client: Openers, runtime: Runtime, kind: str, name: str) -> None:
        self._client: Final = client
        # A recording handle would not record these calls.
        self._handle: Final = Openers.open(client, kind, name)
        self.runtime: Final = runtime

    async def call(self, op: str, *args: Any, limit_ms: int | None = None) -> Any:
        """Makes and records the call. Returns its result, or None if it failed."""
        call = partial(self._invoke, op, args)
        if isinstance(self._client, RecordingClient):
            call = partial(self._client.record, self._handle.NAME, self._handle.name, op, list(args), call)
        return await attempt(self.runtime, limit_ms, call)

    async def call_in_random_order(self, *calls: tuple[Any, ...]) -> None:
        """Makes the calls in a random order, some with a timeout."""
        for call in self.runtime.random.sample(calls, len(calls)):
            await self.call(*call, limit_ms=self.runtime.random.choice(LIMITS_MS))

    async def _invoke(self, op: str, args: tuple[Any, ...]) -> Any:
        """Runs the operation and returns its result. Turns refusals into results, because the checker does
        not judge failed calls."""
        method = _METHODS.get(f"{self._handle.NAME} {op}") or getattr(type(self._handle), op)
        try:
            pending = method(self._handle, *args)
            return [item async for item in pending] if isinstance(pending, AsyncIterable) else await pending
        except CommandRefused:
            return "refused"
        except Compacted as error:
            if op in ("listed", "transact"):  # These operations take no revision argument.
                raise OutcomeUnknown("a compaction has overtaken the call") from error
            return "compacted"


async def _exercise_tree(tree: _RecordedObject, n: int) -> None:
    await tree.call_in_random_order(
        ("create", "/a", n), ("create", f"/{n}", n), ("remove", "/a"), ("listed",)
    )


async def _exercise_log(log: _RecordedObject, n: int) -> None:
    await log.call_in_random_order(
        ("append", n), ("append", -n), ("retain", n % 3 or None), ("size",), ("listed",)
    )


def _lease_calls(lease: int) -> list[tuple[Any, ...]]:
    return [("renew", lease), ("lease", lease), ("lease_keys", lease), ("revoke", lease), ("leases",)]


async def _exercise_kv(kv: _RecordedObject, n: int) -> None:
    revision, lease = await kv.call("put", "a", n), await kv.call("grant", TTL_SECONDS + n)
    if revision is not None and lease is not None:
        await kv.call_in_random_order(
            *_lease_calls(lease),
            ("put_leased", "a", -n, lease),
            ("put_leased", "b", n, lease),
            ("compact", revision),
            ("keep_history", TTL_SECONDS if n % 2 else None),
            ("history",),
            ("items", revision),
            ("items", None),
            ("listed",),
        )


async def _exercise_etcd(etcd: _RecordedObject, n: int) -> None:
    value = b"%d" % n
    put_result = await etcd.call("transact", [], [EtcdPut(b"a", value)])
    await etcd.call("grant", TTL_SECONDS + n, n)
    if put_result is None:
        return
    # A check on the values of a range makes this a large transaction, which needs an event loop.
    end = b"c" if trio.lowlevel.in_trio_task() else b""
    check = EtcdCheck(b"a", EtcdTarget.VALUE, EtcdRelation.EQUAL, number=0, value=value, range_end=end)
    await etcd.call_in_random_order(
        *_lease_calls(n),
        ("transact", [], [EtcdPut(b"b", value, n)]),
        ("transact", [check], [EtcdPut(b"a", b"", n), EtcdRange(b"a", b"c")], [EtcdRange(b"a")]),
        ("compact", put_result.revision),
        ("history",),
        ("range", put_result.revision),
        ("range", None),
        ("change", put_result.revision),
    )


async def _exercise_large_etcd(etcd: _RecordedObject) -> None:
    """Removes more entries than a single query can count, and compacts while the client is still counting the
    removed entries."""
    for first in range(0, SCANNED_MAX + 1, WIDTH_MAX):
        last = await etcd.call(
            "transact", [], [EtcdPut(b"%d" % (first + offset)) for offset in range(WIDTH_MAX)]
        )
        if last is None:
            return

    async def compact() -> None:
        for _ in range(3):  # Compaction is refused until the removal creates that revision.
            if await etcd.call("compact", last.revision + 1) != "refused":
                return

    await etcd.call("size", None)
    await etcd.runtime.together([partial(etcd.call, "transact", [], [EtcdDelete(b"\0", b"\0")]), compact])
    await etcd.call("size", None)


_SCRIPTS: Final = (
    ("etcd", _exercise_etcd),
    ("kv", _exercise_kv),
    ("log", _exercise_log),
    ("tree", _exercise_tree),
)


class PastWorkload(ScriptedWorkload):
    """Cycles through the primitive types. Each new object gets a few callers. The history checker alone
    judges the results.

    The workload skips etcd's large transactions if there is no event loop, as in ``quorate simulate``.
    """

    NAME = "past"

    async def call(self, client: Openers, runtime: Runtime) -> None:
        number = self._turns // TURNS
        self._turns += 1
        if self._turns == LARGE_TURN and trio.lowlevel.in_trio_task():
            await _exercise_large_etcd(_RecordedObject(client, runtime, "etcd", f"{self.name}/large"))
        else:
            kind, script = _SCRIPTS[number % len(_SCRIPTS)]
            await script(_RecordedObject(client, runtime, kind, f"{self.name}/{number}"), self._turns)
