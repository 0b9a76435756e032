"""A call that has done a part says so, and a call on several items refuses a single string."""

from __future__ import annotations

import inspect
import pickle
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
import trio

import quorate
from quorate.ops.cli.exits import UNAVAILABLE, UNKNOWN, explain
from quorate.primitives.errors import (
    ClientClosed,
    Overloaded,
    PermissionDenied,
    QuorateError,
    QuotaExceeded,
    Retry,
    TooLarge,
    add_retry_hint,
)
from quorate.primitives.handles.handle import Handle, run_concurrently
from quorate.primitives.handles.many import BulkWrite
from quorate.primitives.wire.records import Answer
from quorate.router.client.openers import Openers
from quorate.shards.frontends.api.errors import describe_error
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

KEYS = range(210)


class Refusing(LocalPort):
    """Refuses all commands after ``accepted`` more."""

    def __init__(self) -> None:
        super().__init__(Group())
        self.accepted = 10**6
        self.error: QuorateError = QuotaExceeded("no room")

    async def command(self, *arguments: Any, **options: Any) -> Answer:
        self.accepted -= 1
        is_refused = self.accepted < 0
        await trio.lowlevel.checkpoint()
        if is_refused:
            raise self.error
        return await super().command(*arguments, **options)


@pytest.fixture
def port() -> Refusing:
    return Refusing()


async def complete_many(queue: Any) -> Callable[[], Awaitable[Any]]:
    await queue.submit_many(range(101))
    return partial(queue.complete_many, [await queue.take() for _ in range(101)])


async def remove_subtree(tree: Any) -> Callable[[], Awaitable[Any]]:
    for number in range(160):
        await tree.create(f"/a/{number}", None, recursive=True)
    return partial(tree.remove, "/a", recursive=True)


FILL: dict[str, Callable[[Any], Awaitable[Any]]] = {
    "map": lambda it: it.put_many(dict.fromkeys(KEYS)),
    "sorted_map": lambda it: it.put_many(dict.fromkeys(KEYS)),
    "multimap": lambda it: it.put_many([(key, 1) for key in KEYS]),
    "set": lambda it: it.add_all(KEYS),
    "sorted_set": lambda it: it.add_all(KEYS),
    "counter_map": lambda it: it.add_many(dict.fromkeys(KEYS, 0)),
    "list": lambda it: it.extend(KEYS),
    "queue": lambda it: it.offer_many(KEYS),
    "log": lambda it: it.append_many(KEYS),
    "work_queue": lambda it: it.submit_many(KEYS),
}
CHANGE: dict[str, Callable[[Any], Awaitable[Any]]] = {
    **{f"{kind} clear": lambda it: it.clear() for kind in ("map", "multimap", "set", "counter_map")},
    **{f"{kind} remove_range": lambda it: it.remove_range(0, 999) for kind in ("sorted_map", "sorted_set")},
    "set discard_all": lambda it: it.discard_all(KEYS),
    "set retain_all": lambda it: it.retain_all([]),
    "counter_map remove_zeros": lambda it: it.remove_zeros(),
}
PREPARE = {"work_queue complete_many": complete_many, "tree remove": remove_subtree}


@pytest.mark.parametrize("case", [*FILL, *CHANGE, *PREPARE])
async def test_an_error_is_ambiguous_once_a_command_has_succeeded(port: Refusing, case: str) -> None:
    kind = case.split()[0]
    handle = getattr(Openers("", port), kind)("x")
    if case in CHANGE:
        await FILL[kind](handle)
    call = await PREPARE[case](handle) if case in PREPARE else partial((FILL | CHANGE)[case], handle)
    for port.accepted, retry, code in ((0, Retry.SAFE, UNAVAILABLE), (1, Retry.AMBIGUOUS, UNKNOWN)):
        with pytest.raises(QuotaExceeded) as raised:
            await call()
        error = raised.value
        assert (error.retry, describe_error(error)["retry"], explain(error)[0]) == (retry, retry, code)


@pytest.mark.parametrize("kind", [Overloaded, PermissionDenied, TooLarge, ClientClosed])
async def test_an_ambiguous_error_keeps_its_cause(port: Refusing, kind: type[QuorateError]) -> None:
    port.accepted, port.error = 1, kind(add_retry_hint("refused", 250))
    with pytest.raises(kind, match="refused; a part of the call may have taken effect") as raised:
        await Openers("", port).list("x").extend(KEYS)
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.retry, describe_error(error)["retry"]) == (Retry.AMBIGUOUS, Retry.AMBIGUOUS)
    assert explain(error)[0] == UNKNOWN
    assert getattr(error, "retry_after", 0.25) == 0.25
    assert port.error.retry == kind.retry, "other calls may fail with the same object"


@pytest.mark.parametrize(
    ("capacity", "retry", "offered"), [(199, Retry.SAFE, 0), (200, Retry.AMBIGUOUS, 200)]
)
async def test_a_queue_that_fills_up_says_how_much_it_took(
    port: Refusing, capacity: int, retry: Retry, offered: int
) -> None:
    with pytest.raises(quorate.QueueFull) as raised:
        await Openers("", port).queue("x", capacity=capacity).offer_many(KEYS)
    assert (raised.value.retry, raised.value.offered) == (retry, offered)


@pytest.mark.parametrize(
    ("late_error", "retry"),
    [(None, Retry.AMBIGUOUS), (quorate.OutcomeUnknown(), Retry.AMBIGUOUS), (QuotaExceeded(), Retry.SAFE)],
)
async def test_a_refusal_waits_for_the_commands_in_flight(
    late_error: QuorateError | None, retry: Retry, autojump_clock: trio.abc.Clock
) -> None:
    async def answer(seconds: int, error: QuorateError | None) -> None:
        await trio.sleep(seconds)
        if error is not None:
            raise error

    with pytest.raises(QuorateError) as raised, BulkWrite() as bulk:
        await run_concurrently(
            [lambda: bulk.send(answer(1, QuotaExceeded())), lambda: bulk.send(answer(2, late_error))]
        )
    assert raised.value.retry == retry


def list_calls_on_collections() -> list[tuple[str, str]]:
    """Finds the methods of all handles whose only required argument is a collection, by their annotations."""
    return [
        (kind.NAME, name)
        for kind in (getattr(quorate, name) for name in quorate.__all__)
        if isinstance(kind, type) and issubclass(kind, Handle)
        for name, method in inspect.getmembers(kind, inspect.iscoroutinefunction)
        if not name.startswith("_") and name != "transact"
        if any(
            "Iterable[" in str(text) or "Collection[" in str(text) for text in method.__annotations__.values()
        )
    ]


@pytest.mark.parametrize(("kind", "call"), list_calls_on_collections())
async def test_one_string_is_no_collection(port: Refusing, kind: str, call: str) -> None:
    handle = getattr(Openers("", port), kind)("x")
    method = partial(handle.replace_values, "key") if call == "replace_values" else getattr(handle, call)
    takes_values = "values" in inspect.signature(method).parameters
    for single in ("ab", b"ab", bytearray(b"ab"), memoryview(b"ab"), *[{"ab": 1}] * takes_values):
        with pytest.raises(TypeError):
            await method(single)
    assert not await handle.exists()


@pytest.mark.parametrize("kind", ["etcd", "kv", "sorted_map", "sorted_set"])
@pytest.mark.parametrize("bounds", [{}, {"prefix": None}, {"prefix": ""}, {"prefix": b""}, {"start": ""}])
async def test_a_removal_needs_bounds(port: Refusing, kind: str, bounds: dict[str, Any]) -> None:
    handle = getattr(Openers("", port), kind)("x")
    await (handle.add("a") if kind == "sorted_set" else handle.put("a", "1"))
    with pytest.raises(ValueError, match=r"clear\(\) removes everything"):
        await handle.remove_range(**bounds)
    assert await handle.size() == 1
    await handle.clear()
    assert await handle.size() == 0


async def test_an_empty_end_removes_none_of_etcds_keys(port: Refusing) -> None:
    with pytest.raises(ValueError, match="the end is empty"):
        await Openers("", port).etcd().remove_range("a", "")
