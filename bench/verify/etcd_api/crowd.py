"""Trials of high concurrency: many watches, calls and lease renewals on one connection."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.scene import PATIENCE_S, Observations, Scene, digest, step
from quorate.bench.verify.etcd_api.size import REQUEST_BYTES_MAX
from quorate.bench.verify.etcd_api.streams import Renewals, Watches
from quorate.shards.frontends.etcd.wire.messages import Fields

_SILENCE_S: Final = 15.0


def _tally(outcomes: Iterable[Any]) -> list[tuple[str, int]]:
    """Counts how often each outcome occurs, regardless of order."""
    return sorted(Counter(map(repr, outcomes)).items())


def watches_of_one_stream(scene: Scene) -> Observations:
    """Checks that every watch on a stream keeps working after large events, and after other watches are
    cancelled."""
    count = scene.pick("watches", 10, 20, 50)
    puts, size = scene.pick("puts and bytes", (1, 1_200_000), (4, 1_200_000), (30, 200_000), (200, 20_000))
    watches = Watches(scene)
    watches.add(*({"key": scene.key(number)} for number in range(count)), scene.all, scene.all)
    for _ in range(puts):
        last = scene.do("Put", key=scene.key(scene.random.randrange(count)), value=scene.value(size))
    watches.wait_for_revision(last.header.revision, [count + 2], _SILENCE_S)
    watches.cancel(count + 2)
    watches.wait_for_revision(last.header.revision + 1, [count + 2], _SILENCE_S)
    yield "all get the last change", watches.wait_for_revision(scene.fill(count), seconds=_SILENCE_S)
    yield "events", watches.summarize()


def watches_that_catch_up(scene: Scene) -> Observations:
    """Many watches start at past revisions, on several streams, while the keys keep changing."""
    count, size = scene.pick("changes and bytes", (30, 2000), (60, 30_000), (1100, 8))
    puts = [scene.begin("Put", key=scene.key(0), value=bytes(size)) for _ in range(count)]
    revisions = sorted(put.answer().header.revision for put in puts)
    streams = [Watches(scene) for _ in range(3)]
    for watches in streams:
        for previous in (False, True, False, True):
            watches.add({**scene.all, "start_revision": scene.random.choice(revisions), "prev_kv": previous})
        last = scene.fill(3)
    for number, watches in enumerate(streams):
        watches.wait_for_revision(last, seconds=_SILENCE_S)
        yield f"stream {number}", watches.summarize()


def watcher_that_pauses(scene: Scene) -> Observations:
    """A client stops reading during many changes. Other clients are served meanwhile, and the paused client
    misses no event."""
    count, size = scene.pick("keys and bytes", (12, 100_000), (3000, 1000), (120, 100_000))
    with EtcdConnection(scene.address, PATIENCE_S) as client:
        paused, reading = Watches(scene.with_connection(client)), Watches(scene)
        paused.add(scene.all, {"key": scene.key(count - 1)})
        reading.add({"key": scene.key(count - 1)})
        last = scene.fill(count, size)
        reading.wait_for_revision(last, seconds=_SILENCE_S)
        yield "another client", reading.summarize()
        paused.wait_for_revision(last, seconds=_SILENCE_S)
        yield "after the pause", paused.summarize()


def watches_of_other_keys(scene: Scene) -> Observations:
    """With many watches on keys and overlapping ranges, a change reaches only the watches that cover its
    key."""
    count, random = scene.pick("watches", 100, 1000, 2500), scene.random
    watches = Watches(scene)
    firsts = [random.randrange(count) for _ in range(50)]
    ranges = [scene.keys(first, first + random.randint(1, 60)) for first in firsts]
    yield "created", watches.add(*({"key": scene.key(number)} for number in range(count)), *ranges)
    scene.fill(count)
    watches.wait_for_revision(scene.do("DeleteRange", **scene.all).header.revision, seconds=_SILENCE_S)
    yield "events", watches.summarize()


def calls_at_once(scene: Scene) -> Observations:
    """Many small calls run concurrently on one connection."""
    count = scene.pick("calls", 50, 130, 300, 1030)
    puts = [scene.begin("Put", key=scene.key(number), value=b"%d" % number) for number in range(count)]
    yield "revisions", digest(sorted(scene.relative(put.answer().header.revision) for put in puts))
    gets = [scene.begin("Range", key=scene.key(number)) for number in range(count)]
    yield "values", digest([[entry.value for entry in get.answer().kvs] for get in gets])
    key = scene.key(count)
    claims = [scene.begin("Txn", compare=[{"key": key}], success=[step("put", key=key)]) for _ in range(20)]
    yield "one claim wins", _tally(claim.answer().succeeded for claim in claims)
    removals = [scene.begin("DeleteRange", **scene.all) for _ in range(10)]
    yield "one removal gets all", _tally(scene.outcome(removal) for removal in removals)


def large_calls_at_once(scene: Scene) -> Observations:
    """Many large calls run concurrently on one connection. An error in one call does not fail the others."""
    count, size = scene.pick("calls and bytes", (18, 70_000), (20, 1_000_000), (80, 1_000_000))
    value, calls = scene.value(size), []
    for number in range(min(count, 20)):
        calls.append(scene.begin("Put", key=scene.key(number), value=value))
        if number == 5:
            calls.append(scene.begin("Put", key=scene.key(number), value=bytes(REQUEST_BYTES_MAX + 1)))
            calls.append(scene.begin("Put", key=scene.key(number), lease=404))
    yield "puts", _tally(scene.outcome(call, is_racing=True) for call in calls)
    scene.do("Put", key=scene.key(99), value=value)
    gets = [scene.begin("Range", key=scene.key(99)) for _ in range(count)]
    gets.append(scene.begin("Range", key=scene.key(100)))
    yield "gets", _tally(scene.outcome(get) for get in gets)


def renewals_at_once(scene: Scene) -> Observations:
    """Checks that thousands of lease renewals on one stream are answered in order, and that they create few
    Raft log entries."""
    count, renewals = scene.pick("leases and renewals", (30, 300), (257, 2000), (600, 4000))
    ttls = {scene.random.getrandbits(62) + 1: 600 + number for number in range(count)}
    grants = [scene.begin("LeaseGrant", ID=lease, TTL=ttl) for lease, ttl in ttls.items()]
    yield "granted", digest([scene.outcome(grant) for grant in grants])
    yield "listed", len(ttls.keys() & {lease.ID for lease in scene.do("LeaseLeases").leases})
    before, stream = scene.do("Status").raftIndex, Renewals(scene)
    yield "renewed", digest(stream.renew(scene.random.choices([*ttls, 404], k=renewals)))
    yield "few entries of the log", scene.do("Status").raftIndex - before < renewals / 2
    revoked = list(ttls)[:10]
    for lease in revoked:
        scene.do("LeaseRevoke", ID=lease)
    yield "some are revoked", digest(stream.renew(list(ttls)[:30], is_end=True))
    yield "end of the stream", stream.wait_for_end()


def waiters_of_one_lock(scene: Scene) -> Observations:
    """Many calls wait for a lock on one connection, and get it one after the other."""
    leases = [scene.grant(600) for _ in range(scene.pick("waiters", 5, 20, 40))]
    waiting = [scene.begin("Lock", name=scene.key(0), lease=lease) for lease in leases]
    holders: list[int] = []
    while waiting and scene.until(lambda: any(call.stream.has_ended for call in waiting)):
        # If the lock was wrongly granted twice, this round trip gives the second answer time to arrive.
        scene.do("Range", **scene.all)
        served = [call for call in waiting if call.stream.has_ended]
        holders.append(len(served))
        for call in served:
            waiting.remove(call)
            scene.do("Unlock", key=call.answer().key)
    yield "holders at a time", _tally(holders)
    yield "afterwards", scene.observe("Range", **scene.all)


def compactions_beside_reads(scene: Scene) -> Observations:
    """A read at the current revision succeeds, regardless of concurrent compactions."""
    count, size = scene.pick("keys and bytes", (600, 1000), (3001, 500), (6000, 100))
    scene.fill(count, size)
    outcomes = []
    for _ in range(scene.pick("rounds", 1, 3)):
        options: list[Fields] = [{}, {"limit": 10}, {"count_only": True}]
        reads = [scene.begin("Range", **scene.keys(0, count), **more) for more in options]
        reads.append(scene.begin("Txn", success=[step("range", **scene.keys(0, count))]))
        for _ in range(4):
            scene.do("Compact", revision=scene.do("Put", key=scene.key(count)).header.revision)
        outcomes += [_without_headers(scene.outcome(read, is_racing=True)) for read in reads]
    yield "reads", _tally(outcomes)


def _without_headers(outcome: Any) -> Any:
    if isinstance(outcome, dict) and "responses" in outcome:
        del outcome["responses"][0]["response_range"]["header"]
    return outcome


def compactions_beside_watches(scene: Scene) -> Observations:
    """A compaction does not cancel a watch that is up to date."""
    count, size = scene.pick("keys and bytes", (300, 2000), (2000, 5000), (5001, 8))
    scene.fill(count, size)
    watches = Watches(scene)
    watches.add(scene.keys(0, count), {"key": scene.key(count)}, scene.all)
    scene.do("Compact", revision=scene.do("DeleteRange", **scene.all).header.revision)
    for number in range(10):
        scene.do("Compact", revision=scene.do("Put", key=scene.key(number)).header.revision)
    last = scene.do("Txn", success=[step("put", key=scene.key(number)) for number in (0, count)])
    watches.wait_for_revision(last.header.revision, seconds=_SILENCE_S)
    for number, name in enumerate(("removed keys", "another key", "both"), 1):
        yield name, watches.summarize([number])


TRIALS: Final = (
    watches_of_one_stream,
    watches_that_catch_up,
    watcher_that_pauses,
    watches_of_other_keys,
    calls_at_once,
    large_calls_at_once,
    renewals_at_once,
    waiters_of_one_lock,
    compactions_beside_reads,
    compactions_beside_watches,
)
