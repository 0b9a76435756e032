"""Workloads for key spaces. They cover transactions, reads of earlier revisions, and leases."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.bench.verify.checker.calls import Call, from_plain, to_plain
from quorate.bench.verify.checker.models.kv import Entries, Entry, KvModel, encode_transaction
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

RANGE_SIZE: Final = 12
"""The number of entries in a bulk write. It is large enough that the entries are removed as a range, not one
by one."""
KEPT_REVISIONS: Final = 300
"""Roughly how many revisions a compaction keeps."""


def _to_model_entry(key: str, entry: KvEntry) -> Entry:
    encoded_key, value = encode_key(key), freeze(entry.value)
    return Entry(
        encoded_key, freeze(key), value, revision=entry.revision, created=entry.created, changes=entry.changes
    )


class KvWorkload(Workload):
    """Runs transactions, records the revision at which each took effect, and reads earlier revisions.

    At the end, a watch replays the whole history to reconstruct the entries at each revision. Every result
    must agree with the reconstructed entries. This covers the outcomes of conditions, the values that steps
    read, and the listings of earlier revisions.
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
            await self._update_two_entries(entries, runtime)
        elif dice < 13:
            self._value += 1
            puts = [Put(f"many/{number:02}", self._value) for number in range(RANGE_SIZE)]
            await self._transact(entries, runtime, [Check("many/00", exists=False)], puts)
        elif dice < 15:
            await self._transact(entries, runtime, [], [Remove(prefix="many/"), Get(prefix="many/")])
        elif dice < 19 or len(self._answered) < KEPT_REVISIONS:
            await attempt(runtime, None, lambda: self._list_random_revision(entries, runtime))
        else:
            revision = self._answered[-KEPT_REVISIONS][1].revision
            self._compacted = max(self._compacted, revision)
            await attempt(runtime, None, lambda: entries.compact(revision))

    async def _update_two_entries(self, entries: Kv, runtime: Runtime) -> None:
        """Reads two entries, and then changes both unless another caller has changed either in between."""
        first_key, second_key = runtime.random.sample(self._keys, 2)
        read_result = await self._transact(entries, runtime, [], [Get(first_key), Get(second_key)])
        if read_result is None:
            return
        self._value += 1
        checks = [
            Check(key, revision=0 if entry is None else entry.revision)
            for key, entry in zip((first_key, second_key), read_result.results, strict=True)
        ]
        changes = [
            Put(first_key, self._value),
            runtime.random.choice((Put(second_key, self._value), Remove(second_key))),
        ]
        await self._transact(entries, runtime, checks, changes, [Get(second_key), Get(start="k", end="l")])

    async def _transact(
        self,
        entries: Kv,
        runtime: Runtime,
        checks: Sequence[Check],
        then: Sequence[AnyStep],
        otherwise: Sequence[AnyStep] = (),
    ) -> TransactionResult | None:
        args = encode_transaction(checks, then, otherwise)
        operation = self.history.begin(runtime, f"transact {args}", writes=True)
        result = await complete(
            operation,
            runtime,
            lambda: entries.transact(checks, then, otherwise),
            lambda result: result.revision,
            runtime.random.choice(LIMITS_MS),
        )
        if result is not None:
            self._answered.append((args, result))
        return result

    async def _list_random_revision(self, entries: Kv, runtime: Runtime) -> None:
        """Lists the entries, now or at an earlier revision."""
        revision = None
        if self._answered and runtime.random.random() < 0.7:
            revision = runtime.random.choice(self._answered[-2 * KEPT_REVISIONS :])[1].revision
        try:
            await self._list(entries, revision)
        except Compacted as error:
            if revision is None or revision >= self._compacted:
                raise HistoryViolation(f"{self.name}: revision {revision} is gone: {error}") from error

    async def _list(self, entries: Kv, revision: int | None) -> Entries:
        listed_entries: list[Entry] = []
        async for page in entries.pages(revision=revision):
            listed_entries += [_to_model_entry(str(key), entry) for key, entry in page.items]
            page_revision = page.position.revision(0)
            if revision is not None and page_revision != revision:
                raise HistoryViolation(
                    f"{self.name}: a page shows revision {page_revision} instead of {revision}"
                )
            revision = page_revision
        if revision is not None and self._seen.setdefault(revision, tuple(listed_entries)) != tuple(
            listed_entries
        ):
            raise HistoryViolation(
                f"{self.name}: revision {revision} has {listed_entries} after {self._seen[revision]}"
            )
        return tuple(listed_entries)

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
            if oldest <= revision <= last and states.entries_at(revision) != seen:
                raise HistoryViolation(
                    f"{self.name}: revision {revision} was shown as {seen}, "
                    f"but is {states.entries_at(revision)}"
                )
        for args, result in self._answered:
            if result.revision > oldest:
                self._check_transaction(args, result, states)
        final_entries = await self._list(entries, None)
        if final_entries != states.entries_at(last) or len(final_entries) != await entries.size():
            raise HistoryViolation(
                f"{self.name}: has {final_entries} at the end instead of {states.entries_at(last)}"
            )
        check_real_time(self.history.operations)

    def _check_transaction(self, args: list[Any], result: TransactionResult, states: _States) -> None:
        call = Call("a caller", 0, "kv", name=self.name, op="transact", args=args)
        call.outcome, call.result, call.position = "ok", from_plain(to_plain(result)), result.revision
        before, after = states.entries_at(result.revision - 1), states.entries_at(result.revision)
        if KvModel().effect(call).step((before, result.revision - 1)) != ((after, result.revision),):
            raise HistoryViolation(f"{self.name}: {call} at {before} led to {after}")


class _States:
    """The entries at each revision, reconstructed from the events of a watch."""

    def __init__(self, name: str, oldest: int, entries: Entries) -> None:
        self._name: Final = name
        self._revisions: Final = [oldest]
        self._states: Final = [entries]
        self._values: Final[set[tuple[str, str]]] = set()

    def entries_at(self, revision: int) -> Entries:
        """The entries at a revision."""
        return self._states[bisect_right(self._revisions, revision) - 1]

    def take(self, event: Any) -> None:
        """Applies the watch's next event, and stores the resulting entries under the event's revision."""
        current = {entry.place: entry for entry in self._states[-1]}
        if event.kind == "put":
            encoded_key, key, value = encode_key(event.key), freeze(event.key), freeze(event.value)
            old = current.get(encoded_key)
            created, changes = (event.revision, 1) if old is None else (old.created, old.changes + 1)
            current[encoded_key] = Entry(encoded_key, key, value, event.revision, created, changes=changes)
            if (key, value) in self._values:
                raise HistoryViolation(f"{self._name}: {key} got the value {value} twice")
            self._values.add((key, value))
        elif event.kind == "removed":
            del current[encode_key(event.key)]
        elif event.kind == "range_removed":
            current = {place: entry for place, entry in current.items() if entry.key[1:-1] not in event.value}
        else:
            raise HistoryViolation(f"{self._name}: unexpected {event}")
        if event.revision != self._revisions[-1]:
            self._revisions.append(event.revision)
            self._states.append(())
        self._states[-1] = tuple(sorted(current.values()))


class KvLeaseWorkload(Workload):
    """Attaches entries to leases, and checks that no entry outlives its lease. A lease ends when it is
    revoked, when its TTL expires, or when its client dies."""

    NAME = "kv-lease"
    TTL_MS: Final = 2000

    def __init__(self, name: str = "servers") -> None:
        super().__init__(name)
        self._call_count = 0
        self._must_expire: set[int] = set()
        """Leases that must have expired before the final check completes."""
        self._session_leases: dict[Openers, list[int]] = {}
        """For each client, the leases that end when the client dies."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries, dice = client.kv(self.name), runtime.random.randrange(10)
        self._call_count += 1
        prefix, count = f"{self._call_count}/", runtime.random.choice((1, 3, RANGE_SIZE))

        async def revoked_lease_case() -> None:
            lease = await entries.grant()
            if not await self._fill(entries, prefix, count, lease.number, lambda: lease.lost):
                return
            if dice == 0:
                await entries.remove_range(prefix=prefix)
            elif await entries.size(prefix=prefix) != count and not lease.lost:
                raise HistoryViolation(f"{self.name}: entries ended before the lease {lease.number}")
            if await lease.revoke() and (remaining := await entries.size(prefix=prefix)):
                raise HistoryViolation(f"{self.name}: {remaining} entries outlive the lease {lease.number}")

        async def ttl_lease_case() -> None:
            begun_ms = runtime.now_ms()
            lease = await entries.grant(self.TTL_MS / 1000)
            self._must_expire.add(lease.number)

            def may_have_ended() -> bool:
                return runtime.now_ms() - begun_ms >= self.TTL_MS // 2

            if not await self._fill(entries, prefix, count, lease.number, may_have_ended):
                return
            if dice == 6 and await lease.renew():
                begun_ms = runtime.now_ms()
            size = await entries.size(prefix=prefix)
            if size != count and runtime.now_ms() - begun_ms < self.TTL_MS // 2:
                raise HistoryViolation(f"{self.name}: entries ended before the lease {lease.number}")

        async def session_lease_case() -> None:
            lease = await entries.grant()
            self._session_leases.setdefault(client, []).append(lease.number)
            await self._fill(entries, prefix, count, lease.number, lambda: lease.lost)

        case = revoked_lease_case if dice < 5 else ttl_lease_case if dice < 8 else session_lease_case
        await attempt(runtime, runtime.random.choice(LIMITS_MS), case)

    async def _fill(
        self, entries: Kv, prefix: str, count: int, lease: int, may_have_ended: Callable[[], bool]
    ) -> bool:
        """Puts ``count`` entries that are attached to the lease, and returns True. If the cluster refuses
        them, returns False if the lease may have ended, and raises the error otherwise."""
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
            live_leases = {lease async for lease in entries.leases()}
            leases_of_entries = {value async for _, value in entries.items()}
            if not self._must_expire & live_leases and not leases_of_entries - live_leases:
                break
            await runtime.sleep_ms(500)  # Wait for TTLs and the sessions of dead clients to expire.

    def on_client_died(self, client: Openers) -> None:
        self._must_expire.update(self._session_leases.pop(client, ()))
