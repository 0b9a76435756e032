"""Trials with large data. Their requests and answers are just beyond the internal limits of etcd or
Quorate."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.bench.verify.etcd_api.scene import STEPS_MAX, Observations, Scene, digest, step
from quorate.bench.verify.etcd_api.streams import Watches
from quorate.shards.frontends.etcd.wire.messages import Fields

REQUEST_BYTES_MAX: Final = 3 << 19
_FRAME_BYTES: Final = 1 << 14
_DESCEND: Final = 2
_BY_VALUE: Final = 4
_CREATE: Final = 1
_GREATER: Final = 1


def large_values(scene: Scene) -> Observations:
    """Puts and gets large values. Their sizes are close to the frame, window and page sizes, and go up to and
    beyond the request size limit."""
    edge = scene.pick("edge", 1 << 16, _FRAME_BYTES, 1 << 18, 1 << 20)
    sizes = edge - scene.random.randrange(64), edge + 1, REQUEST_BYTES_MAX - 200
    watches = Watches(scene)
    watches.add({**scene.all, "prev_kv": True})
    for number, size in enumerate(sizes):
        scene.do("Put", key=scene.key(number), value=scene.value(size))
        yield (
            f"put {number}",
            scene.observe("Put", key=scene.key(number), value=scene.value(size), prev_kv=True),
        )
        yield f"get {number}", scene.observe("Range", key=scene.key(number))
    yield "keep the value", scene.observe("Put", key=scene.key(2), ignore_value=True, prev_kv=True)
    yield "past the limit", scene.observe("Put", key=scene.key(3), value=bytes(REQUEST_BYTES_MAX + 1))
    yield "past the limit of gRPC", scene.observe("Put", key=scene.key(3), value=bytes((2 << 20) + 1))
    halves = [step("put", key=scene.key(number), value=bytes(REQUEST_BYTES_MAX // 2)) for number in (3, 4)]
    yield "past the limit together", scene.observe("Txn", success=halves)
    yield "get all", scene.observe("Range", **scene.all)
    yield "get all three times", scene.observe("Txn", success=[step("range", **scene.all)] * 3)
    removed = scene.do("DeleteRange", **scene.all, prev_kv=True)
    yield "remove all", scene.summary(removed)
    watches.wait_for_revision(removed.header.revision)
    yield "events", watches.summarize()


def long_keys(scene: Scene) -> Observations:
    """Keys far longer than usual."""
    for size in (scene.pick("bytes", 257, 4097, 32_769), 60_000, 60_001):
        key, name = scene.key(0).ljust(size, b"k"), size if size >= 60_000 else "some"
        yield f"put {name} bytes", scene.verdict("Put", key=key)
        if size <= 60_000:
            yield f"get {name} bytes", [len(entry.key) for entry in scene.do("Range", key=key).kvs]


def large_ranges(scene: Scene) -> Observations:
    """Reads ranges that span several pages, with each range option, at the current revision and at a past
    revision."""
    count, size = scene.pick("keys and bytes", (301, 1000), (1001, 300), (3001, 8), (5001, 8), (5300, 100))
    filled = scene.fill(count, size)
    changed = scene.random.sample(range(count), 100)
    scene.do("Txn", success=[step("put", key=scene.key(number), value=scene.value(9)) for number in changed])
    first = scene.random.randrange(count - 20)
    scene.do("DeleteRange", **scene.keys(first, first + 10))
    options: dict[str, Fields] = {
        "all": {},
        "the past": {"revision": filled},
        "count": {"count_only": True},
        "keys": {"keys_only": True, "serializable": True},
        "first": {"limit": 1},
        "all but one": {"limit": count - 11},
        "exactly all": {"limit": count - 10},
        "backwards": {"sort_order": _DESCEND, "limit": count - 20},
        "by value": {"sort_order": _DESCEND, "sort_target": _BY_VALUE, "limit": 7},
        "changed": {"min_mod_revision": filled + 1, "limit": 99},
        "unchanged": {"max_mod_revision": filled, "keys_only": True},
    }
    for name, more in options.items():
        yield name, scene.observe("Range", **scene.all, **more)
    yield "pages", _list_in_pages(scene, scene.pick("page", 100, 500, 1000))
    scene.do("DeleteRange", **scene.keys(0, count - 2))
    yield "first behind removed keys", scene.observe("Range", **scene.all, limit=1)
    yield "removed keys in the past", scene.observe("Range", **scene.all, revision=filled, limit=count - 1)


def _list_in_pages(scene: Scene, limit: int) -> Any:
    """Lists keys as Kubernetes does: reads all pages at the revision of the first page, while keys change."""
    request, pages = {**scene.all, "limit": limit}, []
    while True:
        page = scene.do("Range", **request)
        pages.append(scene.summary(page))
        if not page.more:
            return digest(pages)
        request["key"] = page.kvs[-1].key + b"\0"
        request.setdefault("revision", page.header.revision)
        scene.do("Put", key=request["key"])


def _fill_for_transaction(scene: Scene) -> int:
    count, size = scene.pick("keys and bytes", (300, 2000), (40, 100_000), (1001, 8), (3001, 8), (5001, 8))
    scene.fill(count, size)
    return count


def read_then_remove(scene: Scene) -> Observations:
    """A transaction reads and removes all keys with a prefix."""
    _fill_for_transaction(scene)
    read, remove = step("range", **scene.all), step("delete_range", **scene.all)
    forms = {
        "flat": [read, remove, read],
        "previous": [step("delete_range", **scene.all, prev_kv=True), read],
        "nested": [step("txn", success=[read]), step("txn", success=[remove, read])],
    }
    steps = forms[scene.pick("form", *forms)]
    yield "transaction", scene.observe("Txn", success=steps)
    yield "afterwards", scene.observe("Range", **scene.all)


def read_change_read(scene: Scene) -> Observations:
    """Each step of a transaction sees the effects of earlier steps, even in ranges of several pages."""
    count = _fill_for_transaction(scene)
    read = step("range", **scene.all)
    exists = {**scene.all, "target": _CREATE, "result": _GREATER}
    yield "only reading", scene.observe("Txn", compare=[exists], success=[read, read])
    yield "checking all", scene.observe("Txn", compare=[exists], success=[step("put", key=scene.key(0))])
    steps = [
        read,
        step("put", key=scene.key(count - 1), value=b"new"),
        step("put", key=scene.key(count)),
        read,
        step("delete_range", **scene.keys(count // 2, count - 2)),
        read,
        step("range", **scene.all, count_only=True),
        step("range", **scene.all, sort_order=_DESCEND, limit=count // 2),
    ]
    yield "transaction", scene.observe("Txn", success=steps)
    yield "afterwards", scene.observe("Range", **scene.all)


def overlapping_steps(scene: Scene) -> Observations:
    """Several steps of a transaction affect the same keys. etcd permits this in nested transactions."""
    count = scene.pick("keys", 400, 1500, 4000)
    scene.fill(count)
    watches = Watches(scene)
    watches.add({**scene.all, "prev_kv": True}, {"key": scene.key(5)}, {"key": scene.key(count // 2)})
    puts = [step("put", key=scene.key(number), value=b"new") for number in (5, count // 2, count)]
    steps = [
        step("txn", success=puts),
        step("txn", success=[step("delete_range", key=scene.key(7))]),
        step("txn", success=[step("delete_range", **scene.keys(3, count - 9), prev_kv=True)]),
        step("range", **scene.all),
        step("txn", success=[step("delete_range", **scene.all, prev_kv=True)]),
    ]
    yield "transaction", scene.observe("Txn", success=steps)
    watches.wait_for_revision(scene.do("Txn", success=puts).header.revision)
    for number, name in enumerate(("all keys", "an early key", "a middle key"), 1):
        yield name, watches.summarize([number])


def random_transactions(scene: Scene) -> Observations:
    """Runs random transactions on large ranges, and then watches the history that they leave."""
    count, size = scene.pick("keys and bytes", (200, 2000), (1300, 300), (3500, 8), (7000, 8))
    random, revisions = scene.random, [scene.fill(count, size)]

    def some_keys(share: int) -> Fields:
        first = random.randrange(count)
        return scene.keys(first, first + random.randint(1, count // share))

    def read() -> Fields:
        options: list[Fields] = [
            {},
            {"keys_only": True},
            {"count_only": True},
            {"sort_order": _DESCEND},
            {"revision": random.choice(revisions)},
            {"min_mod_revision": random.choice(revisions)},
        ]
        return {**some_keys(1), **random.choice(options), "limit": random.choice((0, 0, 1, count // 3))}

    def branch(depth: int) -> list[Fields]:
        kinds: list[Callable[[], Fields]] = [
            lambda: step("range", **read()),
            lambda: step("put", key=scene.key(random.randrange(count)), value=b"new", prev_kv=True),
            lambda: step("delete_range", **some_keys(6), prev_kv=random.random() < 0.5),
            lambda: step("txn", **transaction(depth + 1)),
        ]
        return [make() for make in random.choices(kinds, (4, 2, 2, depth < 2), k=random.randint(1, 5))]

    def transaction(depth: int) -> Fields:
        check = {**some_keys(2), "result": random.randrange(4), "version": random.randrange(3)}
        return {"compare": [check], "success": branch(depth), "failure": branch(depth)}

    for number in range(10):
        yield f"transaction {number}", scene.observe("Txn", **transaction(0))
        revisions.append(scene.do("Put", key=scene.key(random.randrange(count))).header.revision)
        yield f"read {number}", scene.observe("Range", **read())
    watches = Watches(scene)
    watches.add({**scene.all, "start_revision": revisions[0] + 1, "prev_kv": True})
    watches.wait_for_revision(revisions[-1])
    yield "history", watches.summarize()


def many_steps(scene: Scene) -> Observations:
    """Transactions with as many steps as etcd permits, and with one more."""
    size = scene.pick("bytes", 8, 3000, 11_000)

    def steps(kind: str, count: int, first: int = 0, **more: Any) -> list[Fields]:
        return [step(kind, key=scene.key(first + number), **more) for number in range(count)]

    for count in (STEPS_MAX, STEPS_MAX + 1):
        puts = steps("put", count, value=scene.value(size), prev_kv=True)
        checks = [{"key": scene.key(number), "result": _GREATER} for number in range(count)]
        yield f"{count} puts", scene.observe("Txn", success=puts)
        yield f"{count} checks", scene.observe("Txn", compare=checks)
        yield (
            f"{count} of each",
            scene.observe("Txn", compare=checks, success=puts, failure=steps("put", count)),
        )
        yield f"{count} steps not taken", scene.observe("Txn", failure=steps("range", count))
        yield f"{count} reads", scene.observe("Txn", success=steps("range", count))
        yield f"{count} ranges", scene.observe("Txn", success=steps("range", count, range_end=scene.key(3)))
        yield f"{count} removals", scene.observe("Txn", success=steps("delete_range", count, prev_kv=True))
        yield f"{count} with nesting", scene.observe("Txn", success=[step("txn", success=puts[1:])])
    pairs = [step("delete_range", **scene.keys(first, first + 2)) for first in range(0, STEPS_MAX, 2)]
    yield "64 removals of ranges", scene.observe("Txn", success=pairs)
    nested = [step("txn", success=steps("put", 100, first)) for first in (0, 100)]
    yield "200 nested puts", scene.observe("Txn", success=nested)
    yield "1,100 nested reads", scene.verdict("Txn", success=[step("txn", success=steps("range", 100))] * 11)


def large_lease(scene: Scene) -> Observations:
    """A lease with many keys is revoked."""
    count, lease = scene.pick("keys", 246, 245, 491, 1001, 3001), scene.grant(600)
    filled = scene.fill(count, lease=lease)
    watches = Watches(scene)
    watches.add(scene.all)
    yield "its keys", digest(sorted(scene.do("LeaseTimeToLive", ID=lease, keys=True).keys))
    revoked = scene.do("LeaseRevoke", ID=lease).header.revision
    yield "keys left", scene.do("Range", **scene.all, count_only=True).count
    yield "revisions of the removal", revoked - filled
    yield "time to live", scene.do("LeaseTimeToLive", ID=lease).TTL
    yield "granted again", scene.verdict("LeaseGrant", ID=lease, TTL=600)
    watches.wait_for_revision(scene.do("Put", key=scene.key(count)).header.revision)
    yield "events", digest([(kind, entry[0]) for kind, entry, _ in watches.events(1)])


def removals_in_a_row(scene: Scene) -> Observations:
    """Reads and writes a key prefix right after large parts of it were removed."""
    count, parts = scene.pick("keys", 600, 3001, 5001, 10_000), scene.pick("parts", 2, 9, 17, 40)
    filled = scene.fill(count)
    ends = [count * part // parts for part in range(1, parts + 1)]
    yield "removals", digest([scene.observe("DeleteRange", **scene.keys(0, end)) for end in ends])
    is_empty, put = {**scene.all, "target": _CREATE}, step("put", key=scene.key(count - 1))
    yield "put if empty", scene.observe("Txn", compare=[is_empty], success=[put])
    yield "remove again", scene.observe("DeleteRange", **scene.all, prev_kv=True)
    last = scene.fill(130)
    yield "the present", scene.observe("Range", **scene.all)
    yield "the past", scene.observe("Range", **scene.all, revision=filled + 1, limit=300)
    watches = Watches(scene)
    watches.add({**scene.all, "start_revision": filled + 1, "prev_kv": True})
    watches.wait_for_revision(last)
    yield "history", watches.summarize()


def fragments(scene: Scene) -> Observations:
    """Watches receive a revision whose events do not fit into one message. One watch receives it live, and
    another from the history."""
    count, size = scene.pick("keys and bytes", (25, 100_000), (700, 5000), (9, 1_000_000), (70, 1_000_000))
    filled = scene.fill(count, size)
    request = {**scene.all, "prev_kv": True, "fragment": True}
    live, late = Watches(scene), Watches(scene)
    live.add(request)
    removed = scene.do("DeleteRange", **scene.all).header.revision
    live.wait_for_revision(removed)
    yield "live", live.summarize()
    late.add({**request, "start_revision": filled, "fragment": count * size > 4 << 20})
    late.wait_for_revision(removed)
    yield "from the history", late.summarize()


def watch_from_compaction(scene: Scene) -> Observations:
    """A watch starts at the compaction revision. Many keys were removed in that revision."""
    scene.fill(scene.pick("keys", 300, 200, 1001))
    removed = scene.do("DeleteRange", **scene.all).header.revision
    last = scene.do("Put", key=scene.key(0)).header.revision
    scene.do("Compact", revision=removed, physical=True)
    watches = Watches(scene)
    watches.add(*({**scene.all, "start_revision": removed + offset} for offset in (-1, 0, 1)))
    watches.wait_for_revision(last)
    for number, name in enumerate(("before it", "at it", "after it"), 1):
        yield name, watches.summarize([number])
    watches.add({**scene.all, "start_revision": -1})
    watches.wait_for_revision(last, [4])
    yield "at a negative revision", watches.summarize([4])


TRIALS: Final = (
    large_values,
    long_keys,
    large_ranges,
    read_then_remove,
    read_change_read,
    overlapping_steps,
    random_transactions,
    many_steps,
    large_lease,
    removals_in_a_row,
    fragments,
    watch_from_compaction,
)
