"""Covers the remaining operations of each primitive type. The per-type workloads omit these operations,
because they make long histories too expensive to check.

``tests/unit/bench/verify/test_operations_covered.py`` fails if an operation is never sent by a recorded call.
To cover such an operation, add it to its type's model and to a script here. Seeds never choose this workload
at random, so saved seeds still replay the same runs; select it with ``--workloads sweep``.

Calls that wait or hold something belong in ``sweep_holds.py``, with a model built on ``checker/staged.py``.
``past.py`` covers leases, compaction and listings. ``quorate simulate`` skips the parts of those two modules
that need an event loop: ``async with`` blocks on election terms, and large etcd transactions. ``streams`` and
``processes`` do run these parts.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterable
from functools import partial
from random import Random
from typing import Any, Final

from quorate.bench.verify.checker.kinds import KIND_BY_TYPE
from quorate.bench.verify.workloads.histories import attempt
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, ScriptedWorkload
from quorate.primitives import registry
from quorate.primitives.host.requests import OPERATIONS
from quorate.router.client.openers import Openers

TURNS: Final = 3
"""How many times a script runs on one object."""
TTL_SECONDS: Final = 7 * 86_400
"""A TTL long enough that nothing expires during a run."""


def _build_scripts(random: Random, n: int) -> list[tuple[str, list[tuple[Any, ...]]]]:
    """Returns a list of (type name, script) pairs. A script is a list of calls, each given as (method,
    argument, …). The scripts use ``n`` as a value; it is unique to each call of the workload."""
    key, keys, small_number = random.choice("aab"), random.sample("abc", 2), random.randrange(3)
    whole_object_calls: list[tuple[Any, ...]] = [("size",), ("clear",)]
    map_calls = [
        *whole_object_calls,
        ("put", key, small_number),
        ("get", key),
        ("contains", key),
        ("check", key, 0),
        ("increment", key),
        ("get_many", keys),
        ("compare_and_set", key, small_number, n),
        ("put_many", dict.fromkeys(keys, n)),
        ("add_once", key, small_number),
        ("add_once", key, 0),
        ("set_ttl", key, TTL_SECONDS if small_number else None),
        ("ttl", key),
    ]
    writes = [
        call
        for call in map_calls
        if call[0] in ("put", "put_many", "compare_and_set", "increment", "add_once")
    ]
    keep_ttl_calls = [
        *[("keeping", *one) for one in writes],
        ("put", key, small_number),
        ("get", key),
        ("ttl", key),
    ]
    set_calls = [*whole_object_calls, ("add", key), ("add", "c"), ("contains", key), ("retain_all", keys)]
    return [
        ("map", map_calls),
        ("sorted_map", map_calls),
        ("map", [*whole_object_calls, ("put", key, n), ("put", "c", n), ("items",)]),
        ("set", [*set_calls, ("elements",)]),
        ("sorted_set", set_calls),
        ("queue", [*whole_object_calls, ("offer", n), ("offer", -n), ("peek",), ("elements",)]),
        (
            "list",
            [
                *whole_object_calls,
                ("append", n),
                ("insert", 0, -n),
                ("set", 0, str(n)),
                ("get", 0),
                ("index", n),
                ("slice",),
            ],
        ),
        (
            "counter_map",
            [
                *whole_object_calls,
                ("set", key, small_number),
                ("add_many", dict.fromkeys(keys, small_number - 1)),
                ("get_many", keys),
                ("remove_zeros",),
                ("total",),
                ("items",),
                ("most_common",),
            ],
        ),
        (
            "multimap",
            [
                *whole_object_calls,
                ("put", key, n),
                ("put", "a", small_number),
                ("count", key),
                ("keys",),
                ("items",),
            ],
        ),
        (
            "tree",
            [
                *whole_object_calls,
                ("create", f"/{key}", n),
                ("create", "/c", n),
                ("children", "/"),
                ("nodes",),
            ],
        ),
        (
            "log",
            [
                ("append", n),
                ("append", -n),
                ("trim", small_number),
                ("size",),
                ("save", key, small_number),
                ("saved", key),
                ("forget", key),
                ("consumers",),
            ],
        ),
        ("kv", [*whole_object_calls, ("put", key, n), ("get", key)]),
        ("id_generator", [("take", small_number + 1), ("last",)]),
        ("value", [("set", n), ("set", -n), ("unset",), ("listed",)]),
        ("sorted_map", [*whole_object_calls, ("put", key, n), ("put", "c", n), ("listed",)]),
        ("sorted_set", [*whole_object_calls, ("add", key), ("add", "c"), ("listed",)]),
        ("map", keep_ttl_calls),
        ("sorted_map", keep_ttl_calls),
    ]


class SweepWorkload(ScriptedWorkload):
    """Cycles through the primitive types. For each type, a few callers run its script on the same new object,
    each in its own random order.

    The object is pinned and small, so even calls that cover all its keys are atomic. Only the checker judges
    the results.
    """

    NAME = "sweep"

    async def call(self, client: Openers, runtime: Runtime) -> None:
        number = self._turns // TURNS
        self._turns += 1
        scripts = _build_scripts(runtime.random, self._turns)
        type_name, script = scripts[number % len(scripts)]
        is_partitioned = OPERATIONS[registry.load_handle_class(type_name).TYPE].partitioned
        options: dict[str, Any] = {"pinned": True} if is_partitioned else {}
        # Open a plain handle, because a recording handle would not record most of these calls.
        handle = Openers.open(client, type_name, f"{self.name}/{number}", **options)
        for op, *args in runtime.random.sample(script, len(script)):
            method = partial(_CALL_ADAPTERS[op], handle) if op in _CALL_ADAPTERS else getattr(handle, op)
            call = partial(call_for_history, method, args)
            recorded_op = "get" if (type_name, op) == ("value", "listed") else op
            if isinstance(client, RecordingClient):
                call = partial(
                    client.record, KIND_BY_TYPE[type_name].name, handle.name, recorded_op, args, call
                )
            try:
                await attempt(runtime, runtime.random.choice(LIMITS_MS), call)
            except IndexError, ValueError:
                if type_name != "list":  # Only a list may raise these, for a missing element.
                    raise


async def read_initial_events(handle: Any) -> list[Any]:
    """Opens a watch and returns the initial events, which list the existing items."""
    initial_events = []
    async with handle.watch(initial=True, progress=True) as events:
        while (event := await anext(events)).kind != "progress":
            if event.kind == "listed":
                initial_events.append(event)
    return initial_events


async def _list_by_watch(handle: Any) -> Any:
    """Opens a watch and returns the content that it lists at first: a value, a map's items, or a set's
    elements."""
    events = await read_initial_events(handle)
    if handle.NAME == "value":
        return events[0].value if events else None
    return [[one.key, one.value] if handle.NAME == "sorted_map" else one.key for one in events]


async def call_for_history(method: Any, args: list[Any]) -> Any:
    """Calls a method, and returns its result in the form that histories store."""
    pending = method(*args)
    if isinstance(pending, AsyncIterable):
        return [item async for item in pending]
    result = await pending
    return "never" if result == math.inf else result


async def _call_keeping_ttl(handle: Any, op: str, *args: Any) -> Any:
    return await getattr(handle, op)(*args, ttl=TTL_SECONDS, keep_lifetime=True)


async def _check(handle: Any, key: str, revision: int) -> Any:
    return await handle.check(key, revision=revision)


_CALL_ADAPTERS: Final[dict[str, Any]] = {
    "check": _check,
    "listed": _list_by_watch,
    "keeping": _call_keeping_ttl,
}
"""Implements the script calls that are not methods of a handle, or that need keyword arguments."""
