"""Logs that reach the old rules which random entries reach seldom or never.

Each is named after the switch of ``OldRules`` that it needs, and is recorded at the last level with that rule
and at the next one.

``test_replay.py`` expects a replay to fail without any one switch, so a new switch needs a log here. Then
record the logs again with ``python -m tests.compat.record_logs``.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import product

from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.types.etcd.wire import EtcdPut, EtcdTransaction, encode_transaction
from quorate.primitives.types.map.machine import Flag
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.limits import HISTORY_AGE_MS
from quorate.primitives.wire.records import FOLLOWS_MOVES, Close, Open
from quorate.primitives.wire.transaction_records import Part
from tests.compat.apply_entries import SLOTS
from tests.compat.log_writer import TYPES, Session, Writer, call, step

K, ONE = encode_key("k"), encode_value(1)
SCENARIOS: dict[str, tuple[int, Callable[[Writer, Session], None]]] = {}
"""By name: the level at which the rule ended, and the function that writes the log."""


def ends_at(level: int) -> Callable[[Callable[[Writer, Session], None]], None]:
    return lambda write: SCENARIOS.update({write.__name__: (level, write)})


def take_task(log: Writer, worker: Session, queue: Part) -> tuple[int, int]:
    """Returns the id and the token."""
    result = log.send(worker, step(queue, "TAKE", 0)).result
    return int.from_bytes(result[:8]), int.from_bytes(result[8:16])


def wait_for_lock(log: Writer, holder: Session) -> None:
    """Lets a session wait for a lock of ``holder``. Its token will show when the cleanup reached the lock."""
    lock = log.create(holder, "lock", TYPES["lock"])
    for session in (holder, log.register()):
        log.send(session, step(lock, "ACQUIRE"))


@ends_at(5)
def forgets_deleted(log: Writer, me: Session) -> None:
    for _ in range(2):
        log.send(me, step(log.create(me, "ids", TYPES["id_generator"]), "TAKE", 7))
        log.catalog(me, CatalogOp.DELETE, ["", "ids", TYPES["id_generator"]])


@ends_at(5)
def fails_lost_attempts(log: Writer, me: Session) -> None:
    queue = log.create(me, "tasks", TYPES["work_queue"], config=(1).to_bytes(8))
    log.send(me, step(queue, "SUBMIT", 0, 0, 1, 1, body=ONE * 2))
    for _ in range(2):
        take_task(log, worker := log.register(), queue)
        log.expire(worker)
        log.advance()


@ends_at(6)
def opens_without_raise(log: Writer, _: Session) -> None:
    log.propose(Open(SLOTS[1], PrimitiveId(99, 1000), 0, TYPES["map"], 0, b""))
    log.register()


@ends_at(8)
def ignores_holders(log: Writer, me: Session) -> None:
    wait_for_lock(log, me)
    log.catalog(log.register(), CatalogOp.DELETE, ["", "lock", TYPES["lock"]])
    log.advance()
    lock = log.create(me, "other", TYPES["lock"])
    log.send(me, step(lock, "ACQUIRE"))
    log.propose(Close(me.id, me.number))
    me = log.register(me.id, 2 | FOLLOWS_MOVES)
    log.advance()
    log.send(me, step(lock, "TRY_ACQUIRE"))
    log.create(me, "idle", TYPES["lock"])
    for _ in range(3):
        log.advance(30_000)


@ends_at(9)
def fires_more_rows(log: Writer, me: Session) -> None:
    maps = [log.create(me, f"{number}", TYPES["map"]) for number in range(12)]
    for one, first in product(maps, range(0, 250, 50)):
        args = [item for key in range(first, first + 50) for item in (encode_key(key), 1)]
        log.send(me, step(one, "PUT_MANY", 0, *args, body=ONE * 50))
    for one in maps:
        log.send(me, step(one, "CLEAR"))
    log.advance(2 * HISTORY_AGE_MS)


@ends_at(9)
def pages_before_writes(log: Writer, me: Session) -> None:
    large, keys = log.create(me, "large", TYPES["map"]), [encode_key(key) for key in range(3)]
    for key in keys:
        log.send(me, step(large, "PUT", key, body=encode_value(bytes(150_000))))
    log.transact(me, step(large, "GET_MANY", *keys), step(large, "CLEAR"))


@ends_at(9)
def compacts_at_once(log: Writer, me: Session) -> None:
    space = log.create(me, "space", TYPES["etcd"])
    for _ in range(3):
        log.send(
            me, step(space, "TRANSACT", body=encode_transaction(EtcdTransaction((), (EtcdPut(K, ONE),), ())))
        )
    log.send(me, step(space, "COMPACT", 3))
    log.advance()
    log.advance(10_000)


@ends_at(9)
def omits_all_removed(log: Writer, me: Session) -> None:
    space = log.create(me, "space", TYPES["kv"])
    log.send(me, step(space, "REVOKE", log.send(me, step(space, "GRANT", 5000)).revision))


@ends_at(12)
def stores_few_answers(log: Writer, me: Session) -> None:
    add = step(log.create(me, "counter", TYPES["counter"]), "ADD", 1)
    for _ in range(18):
        log.send(me, add._replace(args=[add.args] * 60, body=[b""] * 60), kept=10_000)


@ends_at(13)
def shares_fire_count(log: Writer, me: Session) -> None:
    seats = log.create(me, "seats", TYPES["machine"])
    log.send(me, call(seats, "book", "a"))
    log.send(me, call(seats, "free_later", "a"))
    log.advance(6000)
    log.send(me, call(seats, "book", "a"))


@ends_at(13)
def numbers_machine_timers(log: Writer, me: Session) -> None:
    wait_for_lock(log, holder := log.register())
    log.send(me, call(log.create(me, "seats", TYPES["machine"]), "book", "a"))
    log.advance(6000)
    log.now_ms += 2 * HISTORY_AGE_MS  # The timer that trims the history is due before the session's cleanup.
    log.expire(holder)
    log.advance()
    lock = log.create(me, "other", TYPES["lock"])
    for session in (holder := log.register(), me):
        log.send(session, step(lock, "ACQUIRE"))
    log.catalog(holder, CatalogOp.DELETE, ["", "seats", TYPES["machine"]])
    log.expire(holder)
    log.advance()


@ends_at(13)
def charges_deleted_holds(log: Writer, me: Session) -> None:
    holder = log.register()
    for number in range(110):
        entries = log.create(me, f"{number}", TYPES["map"])
        assert log.send(holder, step(entries, "PUT", K, 0, Flag.SESSION, 0, body=ONE)).code == 0
        log.catalog(me, CatalogOp.DELETE, ["", f"{number}", TYPES["map"]])
    wait_for_lock(log, holder)
    log.expire(holder)
    log.advance()


@ends_at(14)
def requeues_in_place(log: Writer, me: Session) -> None:
    queue = log.create(me, "tasks", TYPES["work_queue"])
    log.send(me, step(queue, "SUBMIT", 0, 0, 1, 1, body=ONE * 2))
    for _ in range(5):
        log.send(me, step(queue, "FAIL", *take_task(log, me, queue), 10))
        log.advance(20)


@ends_at(14)
def keeps_cleared_members(log: Writer, me: Session) -> None:
    counts, owner = log.create(me, "counts", TYPES["map"]), log.register()
    for first in range(0, 1000, 50):
        args = [[encode_key(key), K, 0, Flag.SESSION] for key in range(first, first + 50)]
        log.send(owner, step(counts, "ADD_ONCE_FOR")._replace(args=args, body=[b""] * 50))
    log.send(me, step(counts, "CLEAR"))
    log.expire(owner)
    log.advance()


@ends_at(15)
def fires_without_budget(log: Writer, me: Session) -> None:
    for _ in range(150):
        log.send(session := log.register(), step(log.create(me, "counter", TYPES["counter"]), "ADD", 1))
        log.expire(session)
    log.fire(1000)
    log.advance()


@ends_at(15)
def counts_from_prepare(log: Writer, me: Session) -> None:
    entries = log.create(me, "entries", TYPES["map"])
    prepared = log.prepare(me, step(entries, "PUT", K, 1000, 0, 0, body=ONE))
    log.advance(900)
    log.finish(prepared)
    log.advance(200)
    log.send(me, step(entries, "INCREMENT", K, 1))


@ends_at(16)
def reserves_reads(log: Writer, me: Session) -> None:
    entries, counter = (log.create(me, name, TYPES[name]) for name in ("map", "counter"))
    prepared, other = log.prepare(me, step(entries, "GET", K)), log.register()
    log.transact(other, step(entries, "GET", K), step(counter, "ADD", 1))
    log.send(me, step(counter, "ADD", 1))
    log.finish(prepared)


@ends_at(16)
def counts_each_loss(log: Writer, me: Session) -> None:
    queue = log.create(me, "tasks", TYPES["work_queue"])
    log.send(me, step(queue, "SUBMIT", 0, 0, 1, 1, body=ONE * 2))
    for _ in range(11):
        take_task(log, worker := log.register(), queue)
        log.expire(worker)
        log.advance()


@ends_at(16)
def charges_hooks(log: Writer, me: Session) -> None:
    for number in range(12):
        log.send(me, call(log.create(me, f"{number}", TYPES["machine"]), "book", "a"))
    wait_for_lock(log, me)
    log.expire(me)
    log.advance()


@ends_at(16)
def leaves_no_stamp(log: Writer, me: Session) -> None:
    seats = log.create(me, "seats", TYPES["machine"])
    log.send(me, call(seats, "book", "a"))
    log.level = 16
    log.register()
    log.send(me, call(seats, "book", "b"))
