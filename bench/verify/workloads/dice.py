"""A workload for a nondeterministic user-defined state machine.

Each execution of one of its methods gets a unique number. Each call that changes the state appends a record,
called a *line*, to a table. The line holds the unique number and the data that the call read. So the lines
show which executions took effect, and :class:`Replay` can check that each execution saw exactly the earlier
lines.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count, islice
from typing import Any, Final, NamedTuple

from quorate.bench.verify.workloads.histories import (
    History,
    HistoryViolation,
    attempt,
    check_real_time,
    complete,
)
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import CommandRefused, WatchOverflow
from quorate.primitives.types.machine.base import StateMachine, command, query
from quorate.primitives.types.machine.handle import Machine
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.state import StateTable
from quorate.router.client.openers import Openers

FACES: Final = 11
DELAYS_MS: Final = (1, 3, 10, 50, 300, 1500)
"""The delays of timers. The short ones are often cancelled just as they become due."""
LARGE_ROW_COUNT: Final = 3
LARGE_ROW_BYTES: Final = 360_000
"""The size of one large row. Together the rows exceed 1 MiB, so the log stores their effects in several
parts."""
LOAD_TURNS: Final = 800
"""A workload call writes the large rows with a probability of 1 divided by this number."""
PAGE: Final = 500
WAIT_MS: Final = 200
COMMANDS: Final = (*["roll"] * 4, *["count_alive"] * 3, "arm", "arm", "disarm", "take", "take", "give")
READERS: Final = ("look", "refuse")
"""The commands that do not append a ``Line`` record."""


class Runs:
    """Counts the method executions that have drawn a unique number, across all nodes of a simulation."""

    total = 0


def draw() -> int:
    """Returns a new unique number. The numbers are scrambled, so that they look random modulo a small
    value."""
    Runs.total += 1
    return Runs.total * 2_654_435_761 % (1 << 32)


def make_large_row(number: int) -> bytes:
    """Returns the content of a large row."""
    return number.to_bytes(4, "big") * (LARGE_ROW_BYTES // 4)


class Line(NamedTuple):
    """The record of one method execution that changed the state machine."""

    position: int
    number: int
    """The unique number that this execution drew."""
    before: int
    """The ``number`` field of the previous line."""
    method: str
    subject: int
    """The id of the call. For a timer, the id of the call that set the timer. For ``session_ended``, the id
    of the session."""
    seen: Any
    """The data that the method read or chose."""


class Dice(StateMachine, version=1):
    """A nondeterministic state machine. Each call that changes its state appends a :class:`Line` record."""

    head = StateTable()
    lines = StateTable()
    faces = StateTable()
    timers = StateTable()
    holders = StateTable()
    crates = StateTable()

    def _append(self, number: int, method: str, subject: int, seen: Any = None) -> list[Any]:
        position, before = self.last()
        line = [position + 1, number, before, method, subject, seen]
        self.head["last"] = [position + 1, number]
        self.lines[position + 1] = line
        self.emit(position + 1, number)
        return line

    @command
    def roll(self, call: int) -> list[Any]:
        """Scans the ``faces`` table, and then adds or removes one of its rows."""
        number, seen = draw(), list(self.faces.values())
        if self.faces.pop(number % FACES) is None:
            self.faces[number % FACES] = number
        newest = [line[1] for _, line in islice(self.lines.items(reverse=True), 2)]
        return self._append(number, "roll", call, [seen, newest])

    @command
    def arm(self, call: int) -> list[Any]:
        """Sets a timer."""
        number = draw()
        delay_ms = DELAYS_MS[number % len(DELAYS_MS)]
        self.timers[call] = self.after(delay_ms / 1000, self.ring, call, number)
        return self._append(number, "arm", call, self.now_ms + delay_ms)

    @command
    def disarm(self, call: int) -> list[Any]:
        """Cancels the newest timer."""
        armed = None
        if self.timers:
            armed, timer = self.timers.popitem()
            self.cancel(timer)
        return self._append(draw(), "disarm", call, armed)

    def ring(self, call: int, number: int) -> None:
        """Runs when a timer fires. Appends a ``Line`` record even if the timer should not have fired, so that
        the final check detects the error."""
        self.timers.pop(call)
        self._append(draw(), "ring", call, [number, self.now_ms])

    @command
    def take(self, call: int) -> list[Any]:
        """Takes a hold for the caller's session, and counts the hold in ``holders``."""
        self.hold()
        self.holders[self.session] = self.holders.get(self.session, 0) + 1
        return self._append(draw(), "take", call, self.session)

    @command
    def give(self, call: int) -> list[Any]:
        """Releases one hold of a randomly chosen session. That session may already have ended."""
        number, sessions, session = draw(), list(self.holders), None
        if sessions:
            session = sessions[number % len(sessions)]
            self.unhold(session)
            if remaining_holds := self.holders.pop(session) - 1:
                self.holders[session] = remaining_holds
        return self._append(number, "give", call, session)

    @command
    def count_alive(self, call: int) -> list[Any]:
        """Records which sessions in ``holders`` are alive. If one of these sessions ends before this call is
        applied, the results of the calls after this one become stale."""
        return self._append(draw(), "count_alive", call, self._alive())

    def _alive(self) -> list[int]:
        return [session for session in self.holders if self.is_alive(session)]

    def session_ended(self, session: int) -> None:
        self.holders.pop(session)
        self._append(draw(), "session_ended", session, self.is_alive(session))

    @command
    def load(self, call: int) -> list[Any]:
        """Writes large rows."""
        number = draw()
        self.crates.update(dict.fromkeys(range(LARGE_ROW_COUNT), make_large_row(number)))
        return self._append(number, "load", call)

    @command
    def unload(self, call: int) -> list[Any]:
        """Removes the large rows. Records the number stored in each row whose content is intact."""
        rows = [self.crates.pop(key) for key in list(self.crates)]
        seen = [number for row in rows if row == make_large_row(number := int.from_bytes(row[:4], "big"))]
        return self._append(draw(), "unload", call, seen)

    @command
    def look(self, call: int) -> list[int]:
        """Returns the position and number of the last ``Line`` record. This command changes nothing, but its
        answer can still be stale."""
        return self.last()

    @command
    def refuse(self, call: int) -> None:
        """Sets a timer, takes a hold and appends a ``Line`` record. Then refuses the command, so none of
        these changes may take effect."""
        position, number = self.last()
        self.after(0.001, self.ring, call, 0)
        self.hold()
        self._append(0, "refuse", call)
        raise CommandRefused(f"after {position} {number}")

    @query
    def last(self) -> list[int]:
        """Returns the position and the number of the last line."""
        return list(self.head.get("last", (0, 0)))

    @query
    def page(self, start: int) -> list[Any]:
        """Returns up to ``PAGE`` records from ``lines``, starting at position ``start``."""
        return [line for _, line in islice(self.lines.items(start), PAGE)]


register(Dice)


class Replay:
    """Replays the :class:`Line` records in order, and checks each of them. For each command ``x`` of
    :class:`Dice`, the method ``_x`` checks the records that the command appended."""

    def __init__(self) -> None:
        self.lines: Final[list[Line]] = []
        self.calls: Final[dict[int, Line]] = {}
        """The line of each command that took effect, by call id."""
        self.timers: Final[dict[int, Line]] = {}
        """For each pending timer, the line that set it, keyed by call id."""
        self.holders: Counter[int] = Counter()
        self.dead: Final[set[int]] = set()
        """The sessions that some line has observed as ended."""
        self._faces: Final[dict[int, int]] = {}
        self._crates: list[int] = []

    def number_at(self, position: int) -> int | None:
        """Returns the ``number`` field of the line at ``position``. Returns 0 for position 0, and None for a
        position after the last line."""
        if position > len(self.lines):
            return None
        return self.lines[position - 1].number if position else 0

    def follow(self, line: Line) -> None:
        """Checks the next line and applies it to the replayed state. Raises HistoryViolation if the check
        fails."""
        is_next = (line.position - 1, line.before) == (len(self.lines), self.number_at(len(self.lines)))
        _require(is_next, "ran on a state that never counted", line)
        _require(line.method != "refuse", "counts, but was refused", line)
        if line.method not in ("ring", "session_ended"):
            _require(self.calls.setdefault(line.subject, line) is line, "counts twice", line)
        check: Callable[[Line], None] = getattr(self, f"_{line.method}")
        check(line)
        self.lines.append(line)

    def _roll(self, line: Line) -> None:
        faces = [number for _, number in sorted(self._faces.items())]
        newest = [one.number for one in self.lines[:-3:-1]]
        _require(line.seen == [faces, newest], f"did not scan {[faces, newest]}", line)
        if self._faces.pop(line.number % FACES, None) is None:
            self._faces[line.number % FACES] = line.number

    def _arm(self, line: Line) -> None:
        self.timers[line.subject] = line

    def _disarm(self, line: Line) -> None:
        _require(line.seen == max(self.timers, default=None), "did not find the newest timer", line)
        self.timers.pop(line.seen, None)

    def _ring(self, line: Line) -> None:
        _require(line.subject in self.timers, "is a timer that was cancelled, has run or was never set", line)
        armed, (number, now_ms) = self.timers.pop(line.subject), line.seen
        _require(number == armed.number, f"is the timer of another run than {armed}", line)
        _require(now_ms >= armed.seen, f"ran before the deadline of {armed}", line)

    def _take(self, line: Line) -> None:
        _require(line.seen not in self.dead, "is a call of an ended session", line)
        self.holders[line.seen] += 1

    def _give(self, line: Line) -> None:
        _require(line.seen in (self.holders or (None,)), "did not find a holder", line)
        self.holders -= Counter([line.seen])

    def _count_alive(self, line: Line) -> None:
        _require(self.holders.keys() - self.dead >= set(line.seen), "saw an ended session alive", line)
        self.dead.update(self.holders.keys() - set(line.seen))

    def _session_ended(self, line: Line) -> None:
        _require(self.holders.pop(line.subject, 0) > 0, "releases a session that holds nothing", line)
        _require(not line.seen, "releases a session that is alive", line)
        self.dead.add(line.subject)

    def _load(self, line: Line) -> None:
        self._crates = [line.number] * LARGE_ROW_COUNT

    def _unload(self, line: Line) -> None:
        _require(line.seen == self._crates, f"did not find the large rows {self._crates}", line)
        self._crates = []


def _require(condition: bool, problem: str, subject: object) -> None:
    if not condition:
        raise HistoryViolation(f"dice: {subject} {problem}")


class DiceWorkload(Workload):
    """Calls one :class:`Dice` state machine, often with several calls at once, and watches its events."""

    NAME = "dice"
    IS_DRAWN = False

    def __init__(self, name: str = "dice") -> None:
        super().__init__(name)
        Runs.total = 0  # Reset the counter, so that a seed reproduces its run.
        self.counts: Final[Counter[str]] = Counter()
        """The number of lines for each method, and some other statistics. Complete after :meth:`finish`."""
        self._history: Final = History()
        self._ids: Final = count(1)
        self._answers: Final[list[Line]] = []
        self._void_call_ids: Final[list[int]] = []
        """The calls whose errors say that they had no effect."""
        self._sightings: Final[set[tuple[int, int]]] = set()
        """The (position, number) pairs of the lines that clients have observed, in events and in the answers
        to read-only calls."""
        self._sessions: Final[dict[Openers, set[int]]] = {}
        """For each client, the sessions that took a hold."""
        self._dead_clients_sessions: Final[set[int]] = set()
        """The sessions of clients that died."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        machine, random = client.machine(self.name, kind=Dice), runtime.random
        send = partial(self._send, client, machine, runtime)
        if not random.randrange(LOAD_TURNS):
            await runtime.together([partial(send, method) for method in ("load", "roll", "unload")])
        elif not random.randrange(30):
            await attempt(runtime, WAIT_MS, partial(self._watch, machine), self.name)
        else:
            methods = random.choices((*COMMANDS, *READERS, "last"), k=random.choice((1, 1, 2, 3, 8)))
            # Calls without a pause share a batch. The delayed calls are sent while that batch is in flight.
            pauses_ms = [random.choice((0, 0, 0, 1, 2)) for _ in methods]
            await runtime.together([partial(send, *one) for one in zip(methods, pauses_ms, strict=True)])

    async def _send(
        self, client: Openers, machine: Machine, runtime: Runtime, method: str, pause_ms: int = 0
    ) -> None:
        if pause_ms:
            await runtime.sleep_ms(pause_ms)
        call, writes = next(self._ids), method not in (*READERS, "last")

        async def send() -> list[Any]:
            try:
                answer = await (machine.ask(method) if method == "last" else machine.call(method, call))
            except CommandRefused as refusal:
                if method != "refuse":
                    raise
                self.counts["refusals"] += 1
                return [int(word) for word in str(refusal).split()[-2:]]
            return answer or [0, 0]

        operation = self._history.begin(runtime, f"{method} {call}", writes=writes)
        answer = await complete(
            operation, runtime, send, lambda one: one[0], runtime.random.choice(LIMITS_MS)
        )
        if operation.is_void:
            self._void_call_ids.append(call)
        elif answer is not None and not writes:
            self._sightings.add((answer[0], answer[1]))
        elif answer is not None:
            line = Line(*answer)
            _require((line.method, line.subject) == (method, call), f"answers {operation}", line)
            self._answers.append(line)
            if method == "take":
                self._sessions.setdefault(client, set()).add(line.seen)

    async def _watch(self, machine: Machine) -> None:
        last = None
        with suppress(WatchOverflow):
            async with machine.watch() as events:
                async for event in events:
                    assert isinstance(event.key, int)
                    _require(last in (None, event.key - 1), f"follows the event of line {last}", event)
                    last = event.key
                    self._sightings.add((event.key, event.value))
                    self.counts["events"] += 1

    def on_client_died(self, client: Openers) -> None:
        self._dead_clients_sessions.update(self._sessions.pop(client, ()))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """Waits until all timers have fired and the holds of all ended sessions are released. Then checks the
        results. If a timer or a release was lost, this method hangs."""
        machine, replay = client.machine(self.name, kind=Dice), Replay()
        while True:
            answered = len(self._answers)
            await self._send(client, machine, runtime, "count_alive")
            while page := await machine.ask("page", len(replay.lines) + 1):
                for line in page:
                    replay.follow(Line(*line))
            is_settled = not replay.timers and replay.holders.keys().isdisjoint(
                replay.dead | self._dead_clients_sessions
            )
            if is_settled and len(self._answers) > answered:
                break
            await runtime.sleep_ms(WAIT_MS)
        self._judge(replay)
        self.counts.update(line.method for line in replay.lines)
        self.counts["acknowledged"] = len(self._answers)
        self.counts["cancelled timers"] = self.counts["arm"] - self.counts["ring"]
        self.counts["discarded runs"] = Runs.total - len(replay.lines)

    def _judge(self, replay: Replay) -> None:
        for line in self._answers:
            counted = replay.calls.get(line.subject)
            _require(counted == line, f"was acknowledged, but its call counts as {counted}", line)
        for call in self._void_call_ids:
            _require(call not in replay.calls, "counts, but its error denied that", replay.calls.get(call))
        for position, number in sorted(self._sightings):
            _require(replay.number_at(position) == number, "was seen, but never counted", (position, number))
        check_real_time(self._history.operations)
