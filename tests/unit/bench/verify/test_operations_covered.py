"""Each operation of each type is sent by a workload, in a call that the type's checker model judges."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from random import Random
from typing import Any, Final, TypeVar

import trio
import trio.testing
from trio._core._run import _r as scheduling

from quorate.bench.verify.checker.check import check
from quorate.bench.verify.checker.kinds import KIND_BY_TYPE
from quorate.bench.verify.checker.record import Recorder, parse
from quorate.bench.verify.workloads.catalog import WORKLOADS
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import TimeLimit
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives import registry
from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.election.machine import Op as ElectionOp
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

T = TypeVar("T")

CALLERS: Final = 3
CALLS: Final = 30
EXEMPT: Final = {
    "etcd ALARM": "only the port for etcd sends it, for Maintenance.Alarm",
    "etcd ALARMS": "only the port for etcd sends it, for alarms and health checks",
    "etcd AT_KEPT": "only the port for etcd sends it, for watches",
    "etcd READ": "only the port for etcd sends it; Etcd.transact always sends a command",
    "etcd READ_LARGE": "only the port for etcd sends it, like READ",
    "etcd HOLD": "it changes no result; it only keeps a slow read from failing, which any call may do",
    "counter HAS_NUMBER": "only `atomically` sends it; the workload `bank` judges that by its own books",
    "sorted_map HAS_RANGE": "only `atomically` sends it, like HAS_NUMBER",
    **{
        f"{name} UNCHANGED": "only a `get_many` of several pages sends it; `bank` judges that by its books"
        for name in ("map", "sorted_map", "counter_map")
    },
    **{
        f"{name} COMPARE_AND_SET": "only keep_lifetime=False sends it; COMPARE_AND_SET_FOR runs the same code"
        for name in ("map", "sorted_map")
    },
    **{
        f"work_queue {operation}": "only clusters at 1.3's level use it, as in runs with the fault `upgrade`"
        for operation in ("TAKE_MANY", "SET_LIMITS", "STATS", "GET", "PAGE")
    },
    "work_queue TAKE": "only clients of 1.3 send it; TAKE_MANY shares its code",
    "work_queue ATTEND": "a real client sends it in the background, to learn of a task's removal",
    "group PUT_BACK": "only the gRPC API sends it, after a takeover; test_moved_sessions.py checks it",
    **{
        f"group {operation}": "only `serve` sends it; test_group_serving.py checks it"
        for operation in ("RECEIVE_MANY", "ACKNOWLEDGE_MANY")
    },
    "queue TAKE": "only clients of 1.3 and clusters at its level use it; AWAIT shares its code",
    "queue DECLINE": "only a cancelled take sends it; the workload `waiting-takes` judges that",
    "log RETAIN": "histories record one limit, for which LIMIT is sent; that shares its code",
    "log SINCE": "histories record no start of a tail; test_tail_starts.py checks it",
    "lock FORFEIT": "only the gRPC API sends it, for a lost grant; test_moved_sessions.py checks it",
    **{
        f"machine {operation}": "histories record neither a state machine's version nor its timers"
        for operation in ("UPGRADE", "VERSION", "FAILED", "RETRY", "DROP")
    },
    **{
        f"{name} CONFIGURE": "histories do not record the settings of a primitive"
        for name in ("barrier", "latch", "queue", "work_queue")
    },
    "rate_limit ROWS": "only `quorate export` sends it",
    "rate_limit LOAD": "only `quorate import` sends it",
    "semaphore RESIZE": "only `quorate import` and Python clients of 1.3 send it; CONFIGURE does the same",
    **{
        f"{name} {operation}": "only `quorate export` or `quorate import` sends it"
        for operation, names in {
            "ROWS": ("map", "sorted_map", "set", "sorted_set", "value", "tree", "work_queue", "machine"),
            "ADVANCE": (
                "sorted_map",
                "sorted_set",
                "tree",
                "work_queue",
                "log",
                "id_generator",
                "queue",
                "etcd",
            ),
            "LOAD": ("work_queue", "machine", "log"),
            "LOAD_WITH": ("work_queue",),
            "LOAD_OUTCOME": ("work_queue",),
            "SKIP": ("log",),
        }.items()
        for name in names
    },
}
"""Operations that no public Python call sends, or that no history can show."""
_RECORDED_AS: Final[ContextVar[str | None]] = ContextVar("recorded_as", default=None)
"""The kind of the recorded call that the task is in."""


class _Runtime:
    has_blocks = True
    is_upgrading = False

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)

    def now_ms(self) -> int:
        return round(trio.current_time() * 1000)

    async def sleep_ms(self, delay_ms: int) -> None:
        await trio.sleep(delay_ms / 1000)

    async def within(self, limit_ms: int, call: Callable[[], Awaitable[T]]) -> T:
        with trio.move_on_after(limit_ms / 1000):
            return await call()
        raise TimeLimit

    async def together(self, calls: Sequence[Callable[[], Awaitable[None]]]) -> None:
        async with trio.open_nursery() as nursery:
            for call in calls:
                nursery.start_soon(call)


class _Client(RecordingClient):
    async def record(self, kind: str, *args: Any, **more: Any) -> Any:
        before = _RECORDED_AS.set(kind)
        try:
            return await super().record(kind, *args, **more)
        finally:
            _RECORDED_AS.reset(before)


class _Port(LocalPort):
    """Notes the operations that recorded calls send, as (type, whether it is a query, number)."""

    def __init__(self, group: Group, sent: set[tuple[int, bool, int]]) -> None:
        super().__init__(group)
        self._sent = sent

    async def command(self, ref: Reference, op: int, *args: Any, **more: Any) -> Any:
        self._note(ref, False, op)
        return await super().command(ref, op, *args, **more)

    async def query(self, ref: Reference, op: int, *args: Any, **more: Any) -> Any:
        self._note(ref, True, op)
        return await super().query(ref, op, *args, **more)

    def _note(self, ref: Reference, is_query: bool, op: int) -> None:
        kind = KIND_BY_TYPE[registry.names_by_number()[ref.type]].name
        is_key_lock = kind in ("map", "sorted_map") and _RECORDED_AS.get() == "lock"
        is_attend = kind == "election" and op == ElectionOp.ATTEND  # A term's own task sends it.
        if _RECORDED_AS.get() == kind or is_key_lock or is_attend:
            self._sent.add((ref.type, is_query, op))


async def _run(workload: Workload, sent: set[tuple[int, bool, int]]) -> None:
    lines: list[str] = []
    group, recorder = Group(), Recorder(lines.append, lambda: round(trio.current_time() * 1e6))
    group.entry_level = LEVEL

    async def caller(number: int) -> None:
        client = _Client("default", _Port(group, sent), recorder, f"c{number}", [workload.name])
        runtime = _Runtime(number)
        for _ in range(CALLS):
            await workload.call(client, runtime)
            group.settle()
            await runtime.sleep_ms(runtime.random.randint(1, 20))

    with trio.fail_after(3600):
        async with trio.open_nursery() as nursery:
            for number in range(CALLERS):
                nursery.start_soon(caller, number)
        group.advance(10_000)  # Ends the delays and time limits of tasks.
        last = _Client("default", _Port(group, sent), recorder, "last", [workload.name])
        await workload.finish(last, _Runtime(CALLERS))
    worst = check(parse(lines)).worst()
    assert worst is None, f"{worst.title}: {worst.reason}"


def _unjudged(name: str, sent: set[tuple[int, bool, int]]) -> set[str]:
    type_ = registry.load_handle_class(name).TYPE
    return {
        operation.name
        for is_query, operations in ((False, OPERATIONS[type_].commands), (True, OPERATIONS[type_].queries))
        for op, operation in operations.items()
        if (type_, is_query, op) not in sent
    }


def test_each_operation_has_a_workload_and_a_model() -> None:
    sent: set[tuple[int, bool, int]] = set()
    for workload in WORKLOADS.values():
        if workload.IS_RECORDED:
            scheduling.seed(0)  # Which operations are sent must not depend on the seed of the test run.
            trio.run(_run, workload(), sent, clock=trio.testing.MockClock(autojump_threshold=0))
    found = {f"{one.name} {op}" for one in registry.TYPES for op in _unjudged(one.name, sent)}
    known = set(EXEMPT)
    assert found == known, (
        f"call in bench/verify/workloads and judge in bench/verify/checker/models: {sorted(found - known)};"
        f" remove from EXEMPT: {sorted(known - found)}"
    )
