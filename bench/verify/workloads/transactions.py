"""A workload that runs transactions over primitives of several types, mixed with single calls and watches."""

from __future__ import annotations

from collections import Counter
from itertools import groupby, pairwise
from random import Random
from typing import Any, Final

from quorate.bench.verify.checker.models.together import Outcome, is_query, revision_results
from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.handles.steps import NotApplied, step
from quorate.primitives.wire.transaction_records import CALLS_MAX
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together

RecordedStep = list[Any]
"""A transaction step as a history stores it: kind, name, operation and arguments."""

STOCK: Final = ("counter", "stock")
STATE: Final = ("register", "state")
ORDERS: Final = ("map", "orders")
TAGS: Final = ("set", "tags")
JOBS: Final = ("queue", "jobs")
MAIL: Final = ("queue", "mail")
"""The queue on which callers block. A blocked caller gets an offered element before the transaction's next
step runs, so transactions only offer to this queue, and never read it."""
AUDIT: Final = ("log", "audit")
KEYS: Final = ("a", "b", "c")
LIMITS_MS: Final = (None, None, None, None, None, 5, 20, 200, 2000)
"""Timeouts of transactions. The short ones cancel some transactions in flight."""
WAIT_MS: Final = 1000
"""How long a caller blocks on the ``MAIL`` queue, or watches the map."""
WAITING_MAX: Final = 2
_PUTS: Final = ("put", "put_if_absent", "compare_and_set")


class TransactionWorkload(Workload):
    """Runs transactions of random steps on a counter, a value, a map, a set, two queues and a log. The
    history checker judges the transactions' results. The workload itself checks the map's watch events.

    Each transaction that writes appends to the log, and the log is read at the end. So the checker knows
    which transactions of unknown outcome took effect.
    """

    NAME = "transactions"
    IS_RECORDED = True

    def __init__(self, name: str = "transactions") -> None:
        super().__init__(name)
        self.counts: Final[Counter[str]] = Counter()
        """Counts how often each situation of interest occurred. The keys describe the situations."""
        self._last_value = 0
        self._waiting = 0
        self._seen: Final[dict[tuple[str, ...], Any]] = {}
        """The last known value of each primitive or map key. Conditional steps use these as their expected
        values, so that their conditions often hold."""
        self._puts: Final[dict[int, list[str]]] = {}
        """Maps a revision to the values that its acknowledged call put into the map, in the order of the
        call's steps."""
        self._void_values: Final[set[str]] = set()
        """The values that failed transactions would have put."""
        self._watched: Final[list[list[tuple[int, str]]]] = []
        """For each watch, the revisions and values of its events."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        random = runtime.random
        draw = random.randrange(20)
        limit_ms = None
        if draw < 2 and self._waiting < WAITING_MAX:
            await self._wait(client, runtime, for_mail=draw == 0)
            return
        if draw < 12:
            op, steps, limit_ms = "transact", self._random_transaction(random), random.choice(LIMITS_MS)
        elif draw < 15:
            op, steps = "read", random.sample(_read_steps(), random.randint(2, 8))
        elif draw < 17:
            op, steps = "read", [random.choice(_read_steps())]
        else:
            op, steps = "call", [self._random_change(random)]
        await attempt(runtime, limit_ms, lambda: self._execute(client, op, steps))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        size = (await self._execute(client, "read", [[*AUDIT, "size"], *_read_steps()])).results[0]
        gets = [[*AUDIT, "get", index] for index in range(size)]
        for start in range(0, size, CALLS_MAX):
            await self._execute(client, "read", gets[start : start + CALLS_MAX])
        for queue in (JOBS, MAIL):
            while (await self._execute(client, "call", [[*queue, "poll"]])).results[0] is not None:
                pass
        # This last read shows the checker that no further transaction took effect.
        await self._execute(client, "read", [[*AUDIT, "size"]])
        for events in self._watched:
            self._check_events(events)

    # --- Steps ----------------------------------------------------------------------------------------

    def _new_value(self) -> str:
        self._last_value += 1
        return f"v{self._last_value}"

    def _random_transaction(self, random: Random) -> list[RecordedStep]:
        steps: list[RecordedStep] = []
        for _ in range(random.randint(1, 4)):
            draw, key = random.randrange(12), random.choice(KEYS)
            if draw < 2:
                steps.append(random.choice(_read_steps()))
            elif draw == 2:  # The compare-and-set succeeds only if it sees the put just before it.
                first = self._new_value()
                steps += (
                    [*ORDERS, "put", key, first],
                    [*ORDERS, "compare_and_set", key, first, self._new_value()],
                )
            elif draw == 3:  # Fails if the entry holds a string.
                steps.append([*ORDERS, "increment", key])
            elif draw == 4:
                steps.append([*MAIL, "offer", self._new_value()])
            else:
                steps.append(self._random_change(random))
        steps.insert(random.randint(0, len(steps)), [*AUDIT, "append", self._new_value()])
        return steps

    def _random_change(self, random: Random) -> RecordedStep:
        key, new, seen = random.choice(KEYS), self._new_value(), self._seen
        stock = seen.get(STOCK, 0)
        changes: list[RecordedStep] = [
            [*STOCK, "add", random.randint(1, 9)],
            [*STOCK, "compare_and_set", stock, stock - 1],
            [*STATE, "set", new],
            [*STATE, "compare_and_set", seen.get(STATE, "none"), new],
            [*ORDERS, "put", key, new],
            [*ORDERS, "put_if_absent", key, new],
            [*ORDERS, "remove", key],
            [*ORDERS, "compare_and_set", key, seen.get((*ORDERS, key), "none"), new],
            [*TAGS, "add", key],
            [*TAGS, "remove", key],
            [*JOBS, "offer", new],
            [*JOBS, "poll"],
            [*JOBS, "poll"],
        ]
        return random.choice(changes)

    # --- Calls ----------------------------------------------------------------------------------------

    async def _execute(self, client: Openers, op: str, steps: list[RecordedStep]) -> Outcome:
        """Runs the steps as one call, and records it if the client is a recording client."""

        async def send_steps() -> Outcome:
            return await _send(Together(client, self.name), steps, alone=op != "transact" and len(steps) == 1)

        outcome: Outcome = await (
            client.record("together", self.name, op, [steps], send_steps)
            if isinstance(client, RecordingClient)
            else send_steps()
        )
        self._track_outcome(op, steps, outcome)
        return outcome

    def _track_outcome(self, op: str, steps: list[RecordedStep], outcome: Outcome) -> None:
        puts = [one[-1] for one in steps if one[1] == ORDERS[1] and one[2] in _PUTS]
        if outcome.failed is not None:
            self._void_values.update(puts)
            has_changed = not all(map(is_query, steps[: outcome.failed]))
            self.counts["failed after a change" if has_changed else "failed at once"] += 1
            return
        self.counts[op if len(steps) > 1 else "single"] += 1
        for revision in revision_results(steps, outcome.results)[:1]:
            self._puts[revision] = puts
        for (kind, name, step_op, *args), result in zip(steps, outcome.results, strict=True):
            seen_key = (kind, name, args[0]) if kind == ORDERS[0] else (kind, name)
            if step_op in ("get", "add") and result is not None:
                self._seen[seen_key] = result
            elif step_op in ("set", *_PUTS) and result is not False:
                self._seen[seen_key] = args[-1]

    async def _wait(self, client: Openers, runtime: Runtime, *, for_mail: bool) -> None:
        self._waiting += 1
        try:
            if not for_mail:
                await attempt(runtime, WAIT_MS, lambda: self._watch(client, runtime.random))
            elif await attempt(runtime, WAIT_MS, lambda: self._execute(client, "call", [[*MAIL, "take"]])):
                self.counts["taken"] += 1
        finally:
            self._waiting -= 1

    async def _watch(self, client: Openers, random: Random) -> None:
        """Watches the map until cancelled. Often closes the watch and resumes it, even between two events of
        the same revision."""
        events: list[tuple[int, str]] = []
        self._watched.append(events)
        orders, position = Together(client, self.name).map(ORDERS[1]), None
        while True:
            async with orders.watch(position=position) as watch:
                async for event in watch:
                    if event.kind == "put" and isinstance(event.value, str):
                        events.append((event.revision, event.value))
                        self.counts["events"] += 1
                    if not random.randrange(5):
                        break
                position = watch.position

    def _check_events(self, events: list[tuple[int, str]]) -> None:
        """Checks the events that one watch received. Each call's puts must arrive in order and share one
        revision. No puts of failed transactions may arrive."""
        for revision, value in events:
            if value in self._void_values:
                raise HistoryViolation(f"{self.name}: a watch got {value} at {revision}, which was never put")
        if len({value for _, value in events}) < len(events) or any(a[0] > b[0] for a, b in pairwise(events)):
            raise HistoryViolation(f"{self.name}: a watch got events twice or out of order: {events}")
        values_by_revision = {
            event_revision: [value for _, value in same]
            for event_revision, same in groupby(events, lambda event: event[0])
        }
        for revision, puts in self._puts.items() if events else ():
            received = values_by_revision.get(revision, [])
            # The watch may have ended between two events of its last revision.
            expected = puts[: len(received)] if revision == events[-1][0] else puts
            if events[0][0] <= revision <= events[-1][0] and received != expected:
                raise HistoryViolation(
                    f"{self.name}: {puts} were put at {revision}, but a watch got {received}"
                )


def _read_steps() -> list[RecordedStep]:
    return [
        [*STOCK, "get"],
        [*STATE, "get"],
        [*JOBS, "peek"],
        [*JOBS, "size"],
        [*AUDIT, "size"],
        *([*ORDERS, "get", key] for key in KEYS),
        *([*TAGS, "contains", key] for key in KEYS),
    ]


async def _send(colocated: Together, steps: list[RecordedStep], *, alone: bool) -> Outcome:
    """Runs the steps as a transaction. With ``alone``, makes the only step as a plain call instead."""
    names = dict.fromkeys((kind, name) for kind, name, *_ in steps)
    handles = {name: colocated.open("value" if kind == STATE[0] else kind, name) for kind, name in names}
    calls = [step(getattr(handles[name], op), *args) for _, name, op, *args in steps]
    if alone:
        return Outcome([await calls[0].method(*calls[0].arguments)])
    try:
        results = await colocated.transact(*calls)
    except NotApplied as error:
        return Outcome([], error.index)
    for result in results:
        if isinstance(result, Exception):
            raise HistoryViolation(f"a step of {steps} took effect, and returned {result!r}")
    return Outcome(results)
