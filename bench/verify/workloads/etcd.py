"""A workload for the key space that etcd clients use. It covers transactions with etcd revisions, and entries
that expire with their leases."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any, Final

from quorate.bench.verify.checker.models.etcd import Space
from quorate.bench.verify.workloads.histories import (
    History,
    HistoryViolation,
    attempt,
    check_real_time,
    complete,
)
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import CommandRefused, Compacted
from quorate.primitives.types.etcd.handle import (
    Etcd,
    EtcdCheck,
    EtcdDelete,
    EtcdEntry,
    EtcdFlag,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdResult,
    EtcdTarget,
    EtcdTransaction,
)
from quorate.primitives.types.etcd.wire import Refusal
from quorate.router.client.openers import Openers

KEYS: Final = (b"a", b"b", b"c", b"d")
BULK_ENTRIES: Final = 12
"""The number of entries that one transaction sets or removes together."""
KEPT_REVISIONS: Final = 300
"""The approximate number of revisions that a compaction keeps."""


class EtcdWorkload(Workload):
    """Transactions, reads of earlier revisions and compactions.

    At the end, a watch of the whole history reconstructs the entries at each revision. Every result must
    agree with the reconstructed entries, and the revisions must have no gaps."""

    NAME = "etcd"

    def __init__(self, name: str = "etcd") -> None:
        super().__init__(name)
        self.history = History()
        self._value = 0
        """The last value written. It only increases, so no two transactions write the same value."""
        self._answered: list[tuple[EtcdTransaction, EtcdResult]] = []
        """The transactions that were answered, with their results."""
        self._listings: dict[int, tuple[EtcdEntry, ...]] = {}
        """The entries that a listing returned, by revision."""
        self._compacted_revision = 0
        """The latest revision that a caller asked to compact."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, roll = client.etcd(self.name), runtime.random.randrange(20)
        if roll < 11:
            await self._update_two_entries(entries, runtime)
        elif roll < 13:
            value = self._next_value()
            puts = [EtcdPut(b"many/%02d" % number, value) for number in range(BULK_ENTRIES)]
            await self._transact(entries, runtime, EtcdTransaction((), tuple(puts)))
        elif roll < 15:
            steps = (EtcdDelete(b"many/", b"many0", EtcdFlag.PREVIOUS), EtcdRange(b"\0", b"\0"))
            await self._transact(entries, runtime, EtcdTransaction((), steps))
        elif roll < 19 or len(self._answered) < KEPT_REVISIONS:
            await attempt(runtime, None, lambda: self._list_past_revision(entries, runtime))
        else:
            revision = self._answered[-KEPT_REVISIONS][1].revision
            await attempt(runtime, None, lambda: self._compact(entries, revision))

    def _next_value(self) -> bytes:
        self._value += 1
        return b"%d" % self._value

    async def _update_two_entries(self, entries: Etcd, runtime: Runtime) -> None:
        """Reads two entries, and then changes both unless another caller has changed either in between."""
        first_key, second_key = runtime.random.sample(KEYS, 2)
        read_result = await self._transact(
            entries, runtime, EtcdTransaction((), (EtcdRange(first_key), EtcdRange(second_key)))
        )
        if read_result is None:
            return
        revisions = [page.entries[0].mod_revision if page.entries else 0 for page in read_result.results]
        checks = tuple(
            [
                EtcdCheck(key, EtcdTarget.MOD, EtcdRelation.EQUAL, revision)
                for key, revision in zip((first_key, second_key), revisions, strict=True)
            ]
        )
        put = EtcdPut(first_key, self._next_value(), flags=EtcdFlag.PREVIOUS)
        second_write = runtime.random.choice(
            (EtcdPut(second_key, self._next_value()), EtcdDelete(second_key))
        )
        transaction = EtcdTransaction(checks, (put, second_write), (EtcdRange(b"a", b"e"),))
        await self._transact(entries, runtime, transaction)

    async def _transact(
        self, entries: Etcd, runtime: Runtime, transaction: EtcdTransaction
    ) -> EtcdResult | None:
        operation = self.history.begin(runtime, f"transact {transaction}", writes=False)
        result = await complete(
            operation,
            runtime,
            lambda: entries.transact(*transaction),
            lambda result: result.revision,
            runtime.random.choice(LIMITS_MS),
        )
        if result is not None:
            self._answered.append((transaction, result))
        return result

    async def _list_past_revision(self, entries: Etcd, runtime: Runtime) -> None:
        """Lists the entries at an earlier revision."""
        if not self._answered:
            return
        revision = runtime.random.choice(self._answered[-2 * KEPT_REVISIONS :])[1].revision
        try:
            listing = tuple([entry async for entry in entries.range(revision=revision)])
        except Compacted as error:
            if revision >= self._compacted_revision:
                raise HistoryViolation(f"{self.name}: revision {revision} is gone: {error}") from error
            return
        if self._listings.setdefault(revision, listing) != listing:
            raise HistoryViolation(
                f"{self.name}: revision {revision} has {listing} after {self._listings[revision]}"
            )

    async def _compact(self, entries: Etcd, revision: int) -> None:
        self._compacted_revision = max(self._compacted_revision, revision)
        with suppress(Compacted):  # Another caller compacted first, or this request is a retry.
            await entries.compact(revision)

    # --- The judgement --------------------------------------------------------------------------------

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.etcd(self.name)
        last = await entries.put("end", "")
        oldest = (await entries.history()).oldest
        if oldest > self._compacted_revision:
            raise HistoryViolation(f"{self.name}: is compacted to {oldest}, not {self._compacted_revision}")
        first = oldest or 1
        states = {first: {entry.key: entry async for entry in entries.range(revision=first)}}
        async with entries.watch(revision=first) as events:
            async for event in events:
                self._apply_event(states, event)
                if event.revision == last:
                    break
        for revision, seen in self._listings.items():
            if revision >= first and _sort_entries(states[revision]) != seen:
                expected = _sort_entries(states[revision])
                raise HistoryViolation(f"{self.name}: revision {revision} is {expected}, but showed {seen}")
        for transaction, result in self._answered:
            if result.revision > first and not _is_result_possible(transaction, result, states):
                raise HistoryViolation(f"{self.name}: {transaction} cannot have led to {result}")
        if len(states[last]) != await entries.size():
            raise HistoryViolation(f"{self.name}: has another size than its {len(states[last])} entries")
        check_real_time(self.history.operations)

    def _apply_event(self, states: dict[int, dict[bytes, EtcdEntry]], event: Any) -> None:
        """Applies the next event of the watch."""
        latest = max(states)
        if event.revision not in (latest, latest + 1) or latest == min(states) == event.revision:
            raise HistoryViolation(f"{self.name}: {event} follows revision {latest}")
        if event.revision > latest:
            states[event.revision] = dict(states[latest])
        if event.kind == "put":
            states[event.revision][event.key] = event.value
        else:
            del states[event.revision][event.key]


def _sort_entries(entries: dict[bytes, EtcdEntry]) -> tuple[EtcdEntry, ...]:
    return tuple([entries[key] for key in sorted(entries)])


def _is_result_possible(
    transaction: EtcdTransaction, result: EtcdResult, states: dict[int, dict[bytes, EtcdEntry]]
) -> bool:
    """Returns whether the transaction can have produced its result: either it created the result's revision,
    or it ran at that revision and changed nothing."""
    for before in (result.revision - 1, result.revision):
        space = Space(states[before].values(), before)
        outcome = space.transact(transaction)
        if (
            space.revision == result.revision
            and outcome == (result.held, result.results)
            and space.entries == states[result.revision]
        ):
            return True
    return False


class EtcdEntryWorkload(Workload):
    """Puts, conditionally replaces, removes and reads single keys. Checks that the returned revisions agree
    with real time."""

    NAME = "etcd-entries"
    IS_RECORDED = True

    def __init__(self, name: str = "entries") -> None:
        super().__init__(name)
        self.history = History()
        self._value = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, key = client.etcd(self.name), f"k{runtime.random.randrange(4)}"
        self._value += 1
        value, roll = json.dumps(self._value).encode(), runtime.random.randrange(10)
        limit_ms = runtime.random.choice(LIMITS_MS)
        if roll < 4:
            operation = self.history.begin(runtime, f"put {key} {self._value}", writes=True)
            await complete(
                operation, runtime, lambda: entries.put(key, value), lambda revision: revision, limit_ms
            )
        elif roll < 7:
            await attempt(runtime, limit_ms, lambda: entries.get(key))
        elif roll < 8:
            await attempt(runtime, limit_ms, lambda: entries.put_if_absent(key, value))
        elif roll < 9:
            known = [one.position for one in self.history.operations if one.position]
            revision = runtime.random.choice([0, *known[-4:]])
            await attempt(runtime, limit_ms, lambda: entries.replace(key, value, revision=revision))
        else:
            await attempt(runtime, limit_ms, lambda: entries.remove(key))

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        operation = self.history.begin(runtime, "put end", writes=True)
        await complete(
            operation, runtime, lambda: client.etcd(self.name).put("end", b""), lambda revision: revision
        )
        check_real_time(self.history.operations)


class EtcdLeaseWorkload(Workload):
    """Attaches entries to leases. An entry must disappear when its lease is revoked or expires."""

    NAME = "etcd-lease"
    TTL_S: Final = 2

    def __init__(self, name: str = "servers of etcd") -> None:
        super().__init__(name)
        self._call_count = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, roll = client.etcd(self.name), runtime.random.randrange(10)
        self._call_count += 1
        prefix, count = b"%d/" % self._call_count, runtime.random.choice((1, 3, BULK_ENTRIES))

        async def use() -> None:
            begun_ms = runtime.now_ms()
            lease = await entries.grant(self.TTL_S)
            puts = [EtcdPut(prefix + b"%d" % number, b"%d" % lease, lease) for number in range(count)]
            try:
                await entries.transact([], puts)
            except CommandRefused as refused:
                if str(refused) == Refusal.LEASE_NOT_FOUND and _may_have_ended(begun_ms):
                    return
                raise
            if roll < 3 and await entries.renew(lease):
                begun_ms = runtime.now_ms()
            entry_count = await entries.size(prefix=prefix)
            if entry_count != count and not _may_have_ended(begun_ms):
                raise HistoryViolation(f"{self.name}: entries ended before the lease {lease}")
            if (
                roll > 5
                and await entries.revoke(lease)
                and (entry_count := await entries.size(prefix=prefix))
            ):
                raise HistoryViolation(f"{self.name}: {entry_count} entries outlive the lease {lease}")

        def _may_have_ended(begun_ms: int) -> bool:
            return runtime.now_ms() - begun_ms >= 500 * self.TTL_S

        await attempt(runtime, runtime.random.choice(LIMITS_MS), use)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.etcd(self.name)
        while await entries.leases() or await entries.size():
            await runtime.sleep_ms(500)  # Wait for the remaining leases to expire.
