"""The counters and timings of a node.

The counts are plain integers. The metrics are computed from them on request. The clock is read once
for all calls that are answered together.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.binary import u32_at
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import (
    ANSWER_HEADER,
    Command,
    CommandBatch,
    EndSession,
    Query,
    Register,
    TakeOver,
    Type,
)
from quorate.router.wire.status import CallTotals
from quorate.shards.replica.interfaces.effects import TracedCall
from quorate.shards.replica.interfaces.requests import Origin, ProposedEntry
from quorate.shards.replica.interfaces.surroundings import Clock
from quorate.shards.replica.telemetry.busiest import ROUNDS_PER_SAMPLE, CallSampler
from quorate.shards.replica.telemetry.slow_calls import NEVER_US, SlowCalls, command_name, query_name
from quorate.shards.replica.telemetry.traces import Traces, trace_id

CODE_COUNT: Final = 256
# Typed as Sequence, because compiled code would rebuild a plain tuple on each use.
BOUNDS_US: Final[Sequence[int]] = (
    250,
    500,
    1000,
    2500,
    5000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
)
"""Upper bounds of the buckets for durations."""
FIRST_REFUSAL_CODE: Final = Code.SESSION_LOST
"""The lowest answer code that counts as a refusal. All higher codes also count as refusals."""


class DurationHistogram:
    """A histogram of durations."""

    __slots__ = ("buckets", "sum_us")

    def __init__(self) -> None:
        self.buckets: Final = [0] * (len(BOUNDS_US) + 1)
        self.sum_us = 0


class CallCounts:
    """The outcomes and durations of either the commands or the queries of one type of primitive."""

    __slots__ = ("durations", "ok", "other_outcomes")

    def __init__(self) -> None:
        self.ok = 0
        """The number of single calls that were answered with OK."""
        self.other_outcomes: Final = [0] * CODE_COUNT
        """The number of calls per answer code, except the calls that are counted in ``ok``. Successful
        commands within batches are counted here, not in ``ok``."""
        self.durations: Final = DurationHistogram()

    @property
    def outcomes(self) -> list[int]:
        """A list whose item at index ``code`` is the number of calls that were answered with that result
        code."""
        by_code = list(self.other_outcomes)
        by_code[Code.OK] += self.ok
        return by_code


class _QueryRun:
    """A series of queries that arrived at the same time and were answered together. All of them go to one
    group and one type of primitive. Their latency is recorded once for the whole series."""

    __slots__ = ("arrived_us", "calls", "counts", "group", "origin", "query", "type")

    def __init__(
        self, group: GroupId, origin: Origin, query: Query, counts: CallCounts, arrived_us: int
    ) -> None:
        self.group: Final = group
        self.type: Final = query.type
        self.counts: Final = counts
        self.arrived_us: Final = arrived_us
        self.origin: Final = origin
        """The origin of the first of these queries."""
        self.query: Final = query
        self.calls = 1


class Counts:
    """The counters from which a node's metrics are computed. They count calls by primitive type and outcome,
    call latencies, applied entries and elections since the node started."""

    __slots__ = (
        "_above_us",
        "_applied_entries",
        "_bucket",
        "_clock",
        "_current_run",
        "_query_runs",
        "_rounds_recorded",
        "_up_to_us",
        "busiest",
        "commands",
        "elections_won",
        "entries",
        "leaderships_lost",
        "newly_led_groups",
        "queries",
        "refused",
        "round_us",
        "slow",
        "traces",
    )

    def __init__(self, clock: Clock | None = None, slow_ms: int = 0) -> None:
        """``clock`` times the calls, and may be None if no timing is needed. Calls that take ``slow_ms`` or
        longer are logged; see :class:`SlowCalls`."""
        self._clock: Final = clock
        self._applied_entries: list[tuple[GroupId, ProposedEntry, CallCounts, int]] = []
        """The entries that were applied since the last :meth:`record_latencies`, as (group, entry, counters
        of a primitive type, number of the entry's commands of that type). An entry with several types is
        listed several times."""
        self._query_runs: list[_QueryRun] = []
        """The queries that were answered since the last :meth:`record_latencies`."""
        self._current_run: _QueryRun | None = None
        """The latest run of answered queries. The next query is added to it if it has the same group, type
        and arrival time."""
        self._bucket, self._above_us, self._up_to_us = 0, -1, BOUNDS_US[0]
        """The bucket of the last duration, and that bucket's bounds. They are cached because the next
        duration usually falls into the same bucket."""
        self._rounds_recorded = 0
        self.busiest: Final = CallSampler()
        self.traces: Final = Traces()
        self.slow: Final = SlowCalls(slow_ms)
        self.round_us = 0
        """The time at which the engine's current round began. The engine sets it."""
        self.commands: Final[dict[int, CallCounts]] = {}
        """Counts of the commands that this node proposed as a leader and then applied, by primitive type."""
        self.queries: Final[dict[int, CallCounts]] = {}
        """Counts of the queries that this node answered, by primitive type."""
        self.refused: Final = [0] * CODE_COUNT
        """The number of refusals that this node's own clients got, indexed by result code."""
        self.entries = 0
        """The number of log entries that this node has applied."""
        self.elections_won = 0
        """The number of elections that this node's replicas have won."""
        self.leaderships_lost = 0
        self.newly_led_groups: Final[set[GroupId]] = set()
        """The groups in which this node has recently won an election. The set is cleared when the elections
        are added to the dashboards' event history."""

    def summary(self) -> CallTotals:
        """Returns the totals of calls, slow calls, refusals and won elections, for the node's status."""
        calls = [*self.commands.values(), *self.queries.values()]
        return {
            "calls": sum(sum(counts.outcomes) for counts in calls),
            "slow": self.slow.count,
            "refused": sum(self.refused),
            "elections_won": self.elections_won,
        }

    def count_applied_entry(
        self, group: GroupId, entry: ProposedEntry, answers: Sequence[bytes | None]
    ) -> None:
        """Counts the commands of an entry in the metrics, by primitive type and result code. This node
        proposed the entry and has just applied it. ``answers`` has the encoded answer to each record, or None
        if the record's reply is deferred."""
        last_type, total, counts = -1, 0, None
        for position, record in enumerate(entry.records):
            if isinstance(record, (Command, CommandBatch)):
                type_: int = record.type
            elif isinstance(record, (Register, TakeOver, EndSession)):
                type_ = Type.SESSION
            else:
                continue  # Skip the node's internal records: they are not client calls.
            if type_ != last_type or counts is None:  # An entry usually has commands of one type.
                if counts is not None:
                    self._applied_entries.append((group, entry, counts, total))
                last_type, total = type_, 0
                counts = self.commands.get(type_)
                if counts is None:
                    counts = self.commands[type_] = CallCounts()
            answer = answers[position]
            if answer is not None and answer[0] == Code.OK:
                counts.ok += 1
                total += 1
            else:
                total += count_outcomes(counts.other_outcomes, answer)
        if counts is not None:
            self._applied_entries.append((group, entry, counts, total))

    def count_answered_query(
        self, group: GroupId, origin: Origin, query: Query, answer: bytes, arrived_us: int
    ) -> None:
        """Adds a query that was just answered to the metrics, by primitive type and result code. Its latency
        since ``arrived_us`` is recorded when the answers are sent."""
        run = self._current_run
        if run is not None and run.arrived_us == arrived_us and run.group == group and run.type == query.type:
            run.calls += 1
            counts = run.counts
        else:
            type_: int = query.type
            type_counts = self.queries.get(type_)
            if type_counts is None:
                type_counts = self.queries[type_] = CallCounts()
            counts = type_counts
            run = _QueryRun(group, origin, query, counts, arrived_us)
            self._query_runs.append(run)
            # While calls are sampled or traced, each query is kept separately.
            is_sampled = (self._rounds_recorded + 1) % ROUNDS_PER_SAMPLE == 0
            self._current_run = None if is_sampled or self.traces.has_pending else run
        if answer[0] == Code.OK:
            counts.ok += 1
        else:
            counts.other_outcomes[answer[0]] += 1

    def record_latencies(self) -> None:
        """Records the latency of every command that was applied, and every query that was answered, since
        this method was last called. Also reports slow calls and traced calls. Call it when the answers are
        sent."""
        applied_entries, query_runs = self._applied_entries, self._query_runs
        if applied_entries:
            self._applied_entries = []
        if query_runs:
            self._query_runs, self._current_run = [], None
        elif not applied_entries:
            return
        now_us = self.round_us if self._clock is None else self._clock.monotonic_us()
        self._rounds_recorded += 1
        if self._rounds_recorded % ROUNDS_PER_SAMPLE == 0:
            self._sample_one_call(now_us, applied_entries, query_runs)
        limit_us = self.slow.limit_us
        are_traced, trace = self.traces.has_pending, ""
        last_entry: ProposedEntry | None = None
        for group, entry, counts, total in applied_entries:
            duration_us = now_us - entry.arrived_us
            if not self._above_us < duration_us <= self._up_to_us:
                self._select_bucket(duration_us)
            durations = counts.durations
            durations.buckets[self._bucket] += total
            durations.sum_us += duration_us * total
            if entry is last_entry:
                continue
            last_entry = entry
            if are_traced:
                trace = self._trace_entry(group, entry, now_us)
            if duration_us >= limit_us:
                self.slow.add_entry(group, entry, now_us, trace)
        trace = ""
        for run in query_runs:
            arrived_us = run.arrived_us
            duration_us = now_us - arrived_us
            if not self._above_us < duration_us <= self._up_to_us:
                self._select_bucket(duration_us)
            durations = run.counts.durations
            durations.buckets[self._bucket] += run.calls
            durations.sum_us += duration_us * run.calls
            if are_traced:
                trace = self._trace_query(run, now_us)
            if duration_us >= limit_us:
                self.slow.add_query(run.group, run.query, run.calls, arrived_us, self.round_us, now_us, trace)

    def _sample_one_call(
        self,
        now_us: int,
        applied_entries: Sequence[tuple[GroupId, ProposedEntry, CallCounts, int]],
        query_runs: Sequence[_QueryRun],
    ) -> None:
        """Picks one call at random from the log entries in ``applied_entries`` and the queries in
        ``query_runs``, and counts it for the statistics of the busiest primitives, keys and clients."""
        candidate_count = len(applied_entries) + len(query_runs)
        position = self.busiest.random_below(candidate_count)
        if position < len(applied_entries):
            group, entry, _, _ = applied_entries[position]
            self.busiest.add_entry(now_us, group, entry, candidate_count)
        else:
            run = query_runs[position - len(applied_entries)]
            self.busiest.add_query(now_us, run.group, run.origin, run.query, candidate_count)

    def _select_bucket(self, duration_us: int) -> None:
        bucket = self._bucket = bisect_left(BOUNDS_US, duration_us)
        self._above_us = BOUNDS_US[bucket - 1] if bucket else -1
        self._up_to_us = BOUNDS_US[bucket] if bucket < len(BOUNDS_US) else NEVER_US

    def _trace_entry(self, group: GroupId, entry: ProposedEntry, now_us: int) -> str:
        """Records the timings of an entry's traced calls. Returns the trace id of the first traced call, or
        an empty string."""
        first_trace, committed_us = "", entry.committed_us or now_us
        steps = (
            ("propose", entry.proposed_us),
            ("sync", min(entry.synced_us or committed_us, committed_us)),
            ("commit", committed_us),
            ("apply", now_us),
        )
        for position, origin in enumerate(entry.origins):
            contexts = self.traces.pop(origin.connection, origin.request)
            if contexts:
                first_trace = first_trace or trace_id(contexts[0])
                self.traces.add_finished(
                    TracedCall(
                        contexts,
                        command_name(entry.records[position]),
                        group,
                        len(entry.records),
                        entry.arrived_us,
                        steps,
                    )
                )
        return first_trace

    def _trace_query(self, run: _QueryRun, now_us: int) -> str:
        contexts = self.traces.pop(run.origin.connection, run.origin.request)
        if not contexts:
            return ""
        steps = (("wait", max(self.round_us, run.arrived_us)), ("read", now_us))
        name = query_name(run.query)
        self.traces.add_finished(TracedCall(contexts, name, run.group, 1, run.arrived_us, steps))
        return trace_id(contexts[0])


def count_outcomes(outcomes: list[int], answer: bytes | None) -> int:
    """Increments ``outcomes[code]`` for the result code of an encoded answer. For the answer to a batch, it
    does so once for each command. Returns the number of commands counted. An ``answer`` of None means that
    the reply is deferred, and counts under ``Code.PENDING``."""
    code = Code.PENDING if answer is None else answer[0]
    if answer is None or (code != Code.BATCH and code != Code.BATCH_OK):
        outcomes[code] += 1
        return 1
    count = int(ANSWER_HEADER.unpack_from(answer)[1])
    if code == Code.BATCH_OK:
        outcomes[Code.OK] += count
        return count
    offset = ANSWER_HEADER.size
    for _ in range(count):
        outcomes[answer[offset + 4]] += 1
        offset += 4 + u32_at(answer, offset)
    return count
