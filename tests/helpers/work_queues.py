"""Work queues in a group of this process: one that is spoken to in bytes, and two clients of one."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.work_queue.handle import WorkQueue
from quorate.primitives.types.work_queue.machine import INFO, STATS, Op, QueryOp, WorkQueueMachine
from quorate.primitives.types.work_queue.machine_tasks import TASK
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import Answer
from tests.helpers.local_group import Group, OnePrimitive, Session
from tests.helpers.local_port import LocalPort


class OneWorkQueue(OnePrimitive):
    """A work queue in a group, spoken to in bytes."""

    def __init__(self, attempts: int | None = None, level: int = LEVEL) -> None:
        config = None if attempts is None else attempts.to_bytes(8, "big")
        super().__init__("w", WorkQueueMachine.TYPE, kept=(Op.TAKE, Op.TAKE_MANY), config=config)
        self.group.entry_level = level

    def submit(self, *values: bytes, priority: int = 0, delay_ms: int = 0) -> int:
        args = [priority, delay_ms, *map(len, values)]
        answer = self.do(self.creator, Op.SUBMIT, *args, body=b"".join(values))
        assert answer.code == Code.OK
        return int.from_bytes(answer.result, "big")

    def take(self, session: Session, limit_ms: int = 0) -> tuple[int, int, int, bytes]:
        """The id, the token, the attempt and the value of a task that is there."""
        return opened(self.do(session, Op.TAKE, limit_ms))

    def given(self, session: Session, at: int) -> bytes | None:
        """The value that the command of that number was given so far."""
        answer = session.answers.get((self.slot, at))
        return None if answer is None or answer.code != Code.OK else opened(answer)[3]

    def counts(self) -> tuple[int, ...]:
        """Ready, delayed, assigned and dead tasks; checked against the listings."""
        found = STATS.unpack(self.ask(QueryOp.STATS).result)
        page, more = decode_page(self.ask(QueryOp.PAGE, b"", 1000, True).result)
        states = [INFO.unpack_from(row)[3] for _, row in page]
        assert more or tuple(states.count(state) for state in range(4)) == found[:4]
        dead, more = decode_page(self.ask(QueryOp.DEAD_PAGE, b"", 1000, False).result)
        assert more or len(dead) == found[3]
        return tuple(found[:4])

    def pass_time(self, ms: int) -> None:
        self.group.now_ms += ms
        self.group.settle()


def opened(answer: Answer) -> tuple[int, int, int, bytes]:
    assert answer.code == Code.OK
    id, token, attempt, _ = TASK.unpack_from(answer.result)
    return id, token, attempt, answer.result[TASK.size :]


class Pair:
    """Two clients of one work queue."""

    def __init__(self, level: int = LEVEL) -> None:
        self.group = Group()
        self.group.entry_level = level
        self.near = LocalPort(self.group)
        self.far = LocalPort(self.group)
        self.queue = WorkQueue(self.near, "", "w")
        self.other = WorkQueue(self.far, "", "w")

    def pass_time(self, seconds: float) -> None:
        self.group.now_ms += round(seconds * 1000) + 1
        self.group.settle()

    def new_worker(self) -> tuple[LocalPort, WorkQueue]:
        """Another client of the queue."""
        port = LocalPort(self.group)
        return port, WorkQueue(port, "", "w")

    def list_tables(self) -> set[int]:
        """The numbers of the queue's tables that have rows, besides that of its state."""
        primitive = (self.queue._ref.last or self.other._ref.last).primitive
        view = self.group.applier.inspection.open_view((primitive.slot, primitive, 0))
        return {table for table in range(1, 32) if next(view.view(table).scan(), None)}


async def drain(queue: WorkQueue) -> list:
    """Completes tasks one by one while there are any, and returns their values."""
    values = []
    while task := await queue.try_take():
        values.append(task.value)
        assert await task.complete()
    return values
