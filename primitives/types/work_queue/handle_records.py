"""What the reads of a work queue return, and how they decode it."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final, Generic

from quorate.primitives.handles.handle import ClientPort, ReadLevel
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import Codec, V
from quorate.primitives.public import publish
from quorate.primitives.types.work_queue.handle_failures import fetch_errors
from quorate.primitives.types.work_queue.handle_levels import call_by_level
from quorate.primitives.types.work_queue.machine_operations import INFO, QueryOp
from quorate.primitives.types.work_queue.machine_tasks import DETAILS, TaskState, rank

_STATES: Final = ("ready", "delayed", "assigned", "dead", "blocked")
"""The names of the task states, indexed by their number in ``machine_tasks.TaskState``."""


@dataclass(frozen=True, slots=True)
class TaskInfo(Generic[V]):
    """A task in a work queue, as listings show it."""

    id: int
    value: V
    """The task's value, or a ``quorate.Unreadable`` if the stored bytes cannot be decoded."""
    priority: int
    attempts: int
    """How many times a worker has taken the task."""
    state: str
    """``ready``, ``delayed``, ``blocked`` by a task of its sequence or key, ``assigned`` to a worker, or
    ``dead``."""
    session: int
    """The number of the worker's session in the queue's group; 0 if no worker has the task."""
    reason: str = ""
    """Why the task is dead; empty if it is not."""
    error: str = ""
    """The error with which a dead letter's last attempt failed, up to 500 bytes, or ``"timed out"``. It is
    empty if that attempt ended without an error. It is also empty in a transaction's result."""
    lane: str = ""
    sequence: str = ""
    """The task's sequence. Like ``lane``, it is empty if the task has none."""


@dataclass(frozen=True, slots=True)
class WorkStats:
    """The numbers of tasks in a work queue by state, and of workers."""

    ready: int = 0
    delayed: int = 0
    assigned: int = 0
    dead: int = 0
    waiting: int = 0
    """The number of workers that are waiting for a task."""
    submitted: int = 0
    """The number of tasks submitted since the queue was created."""
    completed: int = 0
    """The number of tasks completed since the queue was created."""
    blocked: int = 0
    """The number of tasks that wait for an earlier task of their sequence or key."""
    paused: bool = False
    """Whether :meth:`WorkQueue.pause` has paused the queue."""


@dataclass(frozen=True, slots=True)
class LaneStats:
    """The numbers of tasks in one lane of a work queue, by state."""

    name: str
    ready: int = 0
    delayed: int = 0
    blocked: int = 0
    assigned: int = 0


def describe_death(lost_workers: int) -> str:
    """Returns why a task is a dead letter. ``lost_workers`` is 0 unless it died of them."""
    return f"{lost_workers} workers were lost while they had it" if lost_workers else "its attempts failed"


def decode_details(data: bytes, start: int) -> tuple[int, bool, str, str, int]:
    """Decodes a task's details: its failures, whether it keeps its result, its lane and its sequence. Also
    returns where its value begins."""
    failures, keeps_result, lane_size, sequence_size = DETAILS.unpack_from(data, start)
    start += DETAILS.size
    if not lane_size and not sequence_size:
        return failures, keeps_result, "", "", start
    middle, end = start + lane_size, start + lane_size + sequence_size
    lane, sequence = data[start:middle].decode(errors="replace"), data[middle:end].decode(errors="replace")
    return failures, keeps_result, lane, sequence, end


def decode_task_info(
    codec: Codec, errors: dict[int, str], id: int, row: bytes, *, is_detailed: bool
) -> TaskInfo:
    """Decodes a task in the answer to a query."""
    _, order, attempts, state, due, session = INFO.unpack_from(row)
    lane, sequence, start = decode_details(row, INFO.size)[2:] if is_detailed else ("", "", INFO.size)
    return TaskInfo(
        id,
        codec.read(row[start:]),
        rank(order),
        attempts,
        _STATES[state],
        session=session,
        reason=describe_death(due) if state == TaskState.DEAD else "",
        error=errors.get(id, ""),
        lane=lane,
        sequence=sequence,
    )


class TaskScan(PartitionScan[TaskInfo[V]]):
    """Iterates over tasks. For each page, it also fetches the error texts of the dead letters on that
    page."""

    __slots__ = ("_by_level", "_codec", "_errors", "_fetch_errors", "_is_detailed", "_ops", "_page")

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        codec: Codec,
        read: ReadLevel,
        *,
        dead: bool,
        after: bytes = b"",
        most: int | None = None,
    ) -> None:
        self._ops: Final = (
            (QueryOp.DEAD_PAGE, QueryOp.DETAILED_DEAD_PAGE) if dead else (QueryOp.PAGE, QueryOp.DETAILED_PAGE)
        )
        self._codec: Final = codec
        self._is_detailed = False
        self._errors: Final[dict[int, str]] = {}
        self._fetch_errors: Final = partial(fetch_errors, port, ref, read)
        self._by_level: Final = partial(call_by_level, port, ref)
        self._page: list[tuple[bytes, bytes]] = []
        """The rows of a page whose errors are not fetched yet. They are kept here so that a cancelled fetch
        does not lose them."""
        super().__init__(
            port, ref, self._ops[0], self._decode, values=True, read=read, after=after, most=most
        )

    def _decode(self, id: bytes, row: bytes) -> TaskInfo[V]:
        return decode_task_info(
            self._codec, self._errors, int.from_bytes(id), row, is_detailed=self._is_detailed
        )

    async def _fetch_rows(self, is_detailed: bool) -> None:
        self._is_detailed, self._op = is_detailed, self._ops[is_detailed]
        await super()._fetch_page()

    async def _fetch_page(self) -> None:
        if not self._page:
            await self._by_level(self._fetch_rows)
            self._page = list(self._rows)
            self._rows.clear()
        self._errors.clear()
        self._errors.update(await self._fetch_errors(self._page))
        self._rows.extend(self._page)
        self._page = []


publish(LaneStats, TaskInfo, WorkStats)
