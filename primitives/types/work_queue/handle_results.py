"""Waits for the outcomes of a work queue's tasks."""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code, QuorateError
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort
from quorate.primitives.handles.lasting import Patience
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import PLAIN
from quorate.primitives.handles.watch import EventShape
from quorate.primitives.handles.watching import Watch
from quorate.primitives.public import publish
from quorate.primitives.types.work_queue.handle_records import describe_death
from quorate.primitives.types.work_queue.machine_operations import QueryOp
from quorate.primitives.types.work_queue.machine_outcomes import Outcome
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.together import format_name


class TaskFailed(QuorateError):
    """The task has no result: it is a dead letter, it has expired, or it was removed. The message says which,
    and has a dead letter's last error."""


async def _fetch_outcome(port: ClientPort, ref: Reference, id: int) -> bytes | None:
    """Returns a completed task's encoded result, which may be empty, or None if the task has not ended."""
    answer = await port.query(ref, QueryOp.OUTCOME, [id], read=LINEARIZABLE)
    subject = f"task {id} of {format_name(ref.name)}"
    if answer is None or answer.code != Code.OK:
        raise KeyError(f"there is no {subject}, and no outcome of it: submit with a longer keep_result")
    kind, content = answer.result[0], answer.result[1:]
    match kind:
        case Outcome.NOT_KEPT:
            raise KeyError(f"{subject} will leave no outcome: submit with keep_result")
        case Outcome.EXPIRED:
            raise TaskFailed(f"{subject} has expired")
        case Outcome.REMOVED:
            raise TaskFailed(f"{subject} was removed")
        case Outcome.DEAD:
            reason = describe_death(U64.unpack_from(content)[0])
            error = content[U64.size :].decode(errors="replace")
            raise TaskFailed(
                f"{subject} is a dead letter: {reason}" + (f", last with {error}" if error else "")
            )
    return None if kind == Outcome.PENDING else content


async def wait_for_result(port: ClientPort, ref: Reference, id: int, shape: EventShape) -> Any:
    """Implements ``WorkQueue.result``."""
    result = await _fetch_outcome(port, ref, id)
    if result is None:
        with Patience(False):
            async with Watch[Any](port, ref, shape, key=U64.pack(id)) as events:
                while (result := await _fetch_outcome(port, ref, id)) is None:
                    await anext(events)
    return PLAIN.read(result) if result else None


publish(TaskFailed)
