"""Key spaces: transactions, earlier revisions, and leases."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.bench.verify.checker.calls import Call, from_plain, to_plain
from quorate.bench.verify.checker.models.kv import Entries, Entry, KvModel, spelled
from quorate.bench.verify.checker.moves import freeze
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
from quorate.primitives.types.kv.handle import (
    AnyStep,
    Check,
    Get,
    Kv,
    KvEntry,
    Put,
    Remove,
    TransactionResult,
)
from quorate.primitives.wire.codec import encode_key
from quorate.router.client.openers import Openers

MANY: Final = 12
"""A number of entries large enough that they are removed as a range, not one by one."""
KEPT: Final = 300
"""Roughly how many revisions a compaction keeps."""


def _entry(key: str, entry: KvEntry) -> Entry:
    place, value = encode_key(key), freeze(entry.value)
    return Entry(
        place, freeze(key), value, revision=entry.revision, created=entry.created, changes=entry.changes
    )


class KvWorkload(Workload):
    """Transactions, each with the revision at which it took effect, and reads of earlier revisions.

    At the end, a watch replays the whole history to reconstruct the entries at each revision. Every result
    must agree with that: whether checks held, what steps read, and listings of earlier revisions.
    """

    NAME = "kv"
    IS_RECORDED = True

    def __init__(self, name: str = "settings", *, keys: int = 4) -> None:
        super().__init__(name)
        self.history = History()
        self._keys: Final = [f"k{number}" for number in range(keys)]
        self._value = 0
        """The last value written. It only grows, so no two transactions write the same value."""
        self._answered: list[tuple[list[Any], TransactionResult]] = []
        """The arguments and result of each transaction that was answered."""
        self._seen: dict[int, Entries] = {}
        """The entries that a listing showed, by revision."""
        self._compacted = 0
        """The latest revision that a caller asked to compact."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, dice = client.kv(self.name), runtime.random.randrange(20)
        if dice < 11:
            await self._exchange(entries, runtime)
        elif dice < 13:
            self._value += 1
            filled = [Put(f"many/{number:02}", self._value) for number in range(MANY)]
            await self._transact(entries, runtime, [Check("many/00", exists=False)], filled)
        elif dice < 15:
            await self._transact(entries, runtime, [], [Remove(prefix="many/"), Get(prefix="many/")])
        elif dice < 19 or len(self._answered) < KEPT:
            await attempt(runtime, None, lambda: self._look(entries, runtime))
        else:
            revision = self._answered[-KEPT][1].revision
            self._compacted = max(self._compacted, revision)
            await attempt(runtime, None, lambda: entries.compact(revision))

    async def _exchange(self, entries: Kv, runtime: Runtime) -> None:
        """Reads two entries, and changes both if no other caller has done so."""
        one, two = runtime.random.sample(self._keys, 2)
        seen = await self._transact(entries, runtime, [], [Get(one), Get(two)])
        if seen is None:
            return
        self._value += 1
        checks = [
            Check(key, revision=0 if entry is None else entry.revision)
            for key, entry in zip((one, two), seen.results, strict=True)
        ]
        changes = [Put(one, self._value), runtime.random.choice((Put(two, self._value), Remove(two)))]
        await self._transact(entries, runtime, checks, changes, [Get(two), Get(start="k", end="l")])

    async def _transact(
        self,
        entries: Kv,
        runtime: Runtime,
        checks: Sequence[Check],
        then: Sequence[AnyStep],
        otherwise: Sequence[AnyStep] = (),
    ) -> TransactionResult | None:
        words = spelled(checks, then, otherwise)
        operation = self.history.begin(runtime, f"transact {words}", writes=True)
        result = await complete(
            operation,
            runtime,
            lambda: entries.transact(checks, then, otherwise),
            lambda result: result.revision,
            runtime.random.choice(LIMITS_MS),
        )
        if result is not None:
            self._answered.append((words, result))
        return result

    async def _look(self, entries: Kv, runtime: Runtime) -> None:
        """Lists the entries, now or at an earlier revision."""
        revision = None
        if self._answered and runtime.random.random() < 0.7:
            revision = runtime.random.choice(self._answered[-2 * KEPT :])[1].revision
        try:
            await self._list(entries, revision)
        except Compacted as error:
            if revision is None or revision >= self._compacted:
                raise HistoryViolation(f"{self.name}: revision {revision} is gone: {error}") from error

    async def _list(self, entries: Kv, revision: int | None) -> Entries:
        found: list[Entry] = []
        async for page in entries.pages(revision=revision):
            found += [_entry(str(key), entry) for key, entry in page.items]
            shown = page.position.revision(0)
            if revision is not None and shown != revision:
                raise HistoryViolation(f"{self.name}: a page shows revision {shown} instead of {revision}")
            revision = shown
        if revision is not None and self._seen.setdefault(revision, tuple(found)) != tuple(found):
            raise HistoryViolation(
                f"{self.name}: revision {revision} has {found} after {self._seen[revision]}"
            )
        return tuple(found)

    # --- The judgement --------------------------------------------------------------------------------

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.kv(self.name)
        last = (await entries.transact([], [Put("end", 0)])).revision
        oldest = (await entries.history()).oldest
        if oldest > self._compacted:
            raise HistoryViolation(f"{self.name}: is compacted to {oldest}, not {self._compacted}")
        states = _States(self.name, oldest, await self._list(entries, oldest) if oldest else ())
        async with entries.watch(revision=oldest) as events:
            async for event in events:
                states.take(event)
                if event.revision == last:
                    break
        for revision, seen in self._seen.items():
            if oldest <= revision <= last and states.at(revision) != seen:
                raise HistoryViolation(
                    f"{self.name}: revision {revision} was shown as {seen}, but is {states.at(revision)}"
                )
        for words, result in self._answered:
            if result.revision > oldest:
                self._judge(words, result, states)
        there = await self._list(entries, None)
        if there != states.at(last) or len(there) != await entries.size():
            raise HistoryViolation(f"{self.name}: has {there} at the end instead of {states.at(last)}")
        check_real_time(self.history.operations)

    def _judge(self, words: list[Any], result: TransactionResult, states: _States) -> None:
        call = Call("a caller", 0, "kv", name=self.name, op="transact", args=words)
        call.outcome, call.result, call.position = "ok", from_plain(to_plain(result)), result.revision
        before, after = states.at(result.revision - 1), states.at(result.revision)
        if KvModel().effect(call).step((before, result.revision - 1)) != ((after, result.revision),):
            raise HistoryViolation(f"{self.name}: {call} at {before} led to {after}")


class _States:
    """The entries at each revision, reconstructed from the events of a watch."""

    def __init__(self, name: str, oldest: int, entries: Entries) -> None:
        self._name: Final = name
        self._revisions: Final = [oldest]
        self._states: Final = [entries]
        self._values: Final[set[tuple[str, str]]] = set()

    def at(self, revision: int) -> Entries:
        """The entries at a revision."""
        return self._states[bisect_right(self._revisions, revision) - 1]

    def take(self, event: Any) -> None:
        """Applies the watch's next event, and stores the resulting entries under the event's revision."""
        now = {entry.place: entry for entry in self._states[-1]}
        if event.kind == "put":
            place, key, value = encode_key(event.key), freeze(event.key), freeze(event.value)
            old = now.get(place)
            created, changes = (event.revision, 1) if old is None else (old.created, old.changes + 1)
            now[place] = Entry(place, key, value, event.revision, created, changes=changes)
            if (key, value) in self._values:
                raise HistoryViolation(f"{self._name}: {key} got the value {value} twice")
            self._values.add((key, value))
        elif event.kind == "removed":
            del now[encode_key(event.key)]
        elif event.kind == "range_removed":
            now = {place: entry for place, entry in now.items() if entry.key[1:-1] not in event.value}
        else:
            raise HistoryViolation(f"{self._name}: unexpected {event}")
        if event.revision != self._revisions[-1]:
            self._revisions.append(event.revision)
            self._states.append(())
        self._states[-1] = tuple(sorted(now.values()))


class KvLeaseWorkload(Workload):
    """Entries that are attached to a lease, which ends when it is revoked, when its TTL expires, or when its
    client dies. No entry may outlive its lease."""

    NAME = "kv-lease"
    TTL_MS: Final = 2000

    def __init__(self, name: str = "servers") -> None:
        super().__init__(name)
        self._made = 0
        self._gone: set[int] = set()
        """Leases that must have expired before the final check completes."""
        self._kept: dict[Openers, list[int]] = {}
        """By client: the leases that end when that client dies."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, dice = client.kv(self.name), runtime.random.randrange(10)
        self._made += 1
        prefix, count = f"{self._made}/", runtime.random.choice((1, 3, MANY))

        async def for_a_while() -> None:
            lease = await entries.grant()
            if not await self._fill(entries, prefix, count, lease.number, lambda: lease.lost):
                return
            if dice == 0:
                await entries.remove_range(prefix=prefix)
            elif await entries.size(prefix=prefix) != count and not lease.lost:
                raise HistoryViolation(f"{self.name}: entries ended before the lease {lease.number}")
            if await lease.revoke() and (found := await entries.size(prefix=prefix)):
                raise HistoryViolation(f"{self.name}: {found} entries outlive the lease {lease.number}")

        async def for_a_time() -> None:
            begun_ms = runtime.now_ms()
            lease = await entries.grant(self.TTL_MS / 1000)
            self._gone.add(lease.number)

            def may_have_ended() -> bool:
                return runtime.now_ms() - begun_ms >= self.TTL_MS // 2

            if not await self._fill(entries, prefix, count, lease.number, may_have_ended):
                return
            if dice == 6 and await lease.renew():
                begun_ms = runtime.now_ms()
            found = await entries.size(prefix=prefix)
            if found != count and runtime.now_ms() - begun_ms < self.TTL_MS // 2:
                raise HistoryViolation(f"{self.name}: entries ended before the lease {lease.number}")

        async def with_the_client() -> None:
            lease = await entries.grant()
            self._kept.setdefault(client, []).append(lease.number)
            await self._fill(entries, prefix, count, lease.number, lambda: lease.lost)

        do = for_a_while if dice < 5 else for_a_time if dice < 8 else with_the_client
        await attempt(runtime, runtime.random.choice(LIMITS_MS), do)

    async def _fill(
        self, entries: Kv, prefix: str, count: int, lease: int, may_have_ended: Callable[[], bool]
    ) -> bool:
        """Puts entries that are attached to the lease. Returns False if the cluster refused them and the
        lease may have ended."""
        try:
            await entries.transact([], [Put(f"{prefix}{number}", lease, lease) for number in range(count)])
        except CommandRefused:
            if may_have_ended():
                return False
            raise
        return True

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        entries = client.kv(self.name)
        while True:
            there = {lease async for lease in entries.leases()}
            found = {value async for _, value in entries.items()}
            if not self._gone & there and not found - there:
                break
            await runtime.sleep_ms(500)  # Wait for TTLs and the sessions of dead clients to expire.

    def died(self, client: Openers) -> None:
        self._gone.update(self._kept.pop(client, ()))
