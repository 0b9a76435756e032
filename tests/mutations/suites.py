"""The suites that may notice a planted bug: files of tests, and seeds of the simulators.

A suite of seeds runs until its time is over. Suites of files leave out tests that plant bugs themselves.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from quorate.bench.verify.world.clock import Seed
from quorate.bench.verify.world.outcomes import judge
from quorate.bench.verify.world.run import Setting, World, run_seed
from quorate.bench.verify.world.target import Fault
from tests.simulation.bare_replicas import run_bare
from tests.simulation.new_type import run_with_new_type

ROOT: Final = Path(__file__).parents[2]


@dataclass(frozen=True, slots=True)
class Files:
    """Test files for pytest."""

    paths: tuple[str, ...]
    words: str = "not planted"
    """An expression for the names of tests, as for ``-k``."""


@dataclass(frozen=True, slots=True)
class Seeds:
    """Seeds of a simulator, from ``first`` on."""

    run: Callable[[int], object]
    """Runs a seed. Raises an error if something does not hold."""
    first: int = 0


def _world(setting: Setting, first: int = 0) -> Seeds:
    return Seeds(partial(_run, setting), first)


def _run(setting: Setting, number: int) -> object:
    return run_seed(number, setting)


def _judged(setting: Setting, first: int = 0) -> Seeds:
    """Runs a seed and judges its history, too."""
    return Seeds(partial(_judge, setting), first)


def _judge(setting: Setting, number: int) -> object:
    return judge(number, setting)


def _units(*names: str) -> Files:
    paths = {path.stem: str(path.relative_to(ROOT)) for path in (ROOT / "tests" / "unit").rglob("test_*.py")}
    return Files(tuple(paths[f"test_{name}"] for name in names))


_ALONE: Final = Setting(groups=1, fault_ms=4000)
_LOCK: Final = Setting(workloads=("lock",), groups=1, fault_ms=6000)
_BANK: Final = Setting(workloads=("bank",), nodes=2, replicas=1, heal_ms=20_000)
_AWAY: Final = Setting(workloads=("counter", "register"), groups=1, faults=("crash", "isolate", "split"))


def _of(name: str) -> Setting:
    return replace(_ALONE, workloads=(name,))


def run_paused_bank(session_ms: int, number: int) -> World:
    """Pauses all clients again and again, for longer than a reservation lasts. Drawn faults seldom hit the
    few milliseconds between a transaction's rounds."""
    setting = replace(_BANK, fault_ms=30_000, sessions_ms=(session_ms,))
    plan = tuple(
        Fault(at_ms, "client", 0, {"pick": pick, "how": "pause", "length_ms": 4000})
        for at_ms in range(1600, setting.fault_ms, 4150)
        for pick in range(setting.clients)
    )
    return run_seed(number, setting, plan=plan)


_DICE: Final = Setting(
    workloads=("dice",),
    clients=4,
    groups=1,
    fault_ms=4000,
    sessions_ms=(500, 1000),
    faults=("crash", "depose", "failpoint", "isolate", "transfer_storm", "weather"),
)
DICE: Final = {
    "raft": _DICE,
    "nopaxos": replace(_DICE, backend="nopaxos"),
    "postgres": replace(
        _DICE,
        backend="postgres",
        nodes=2,
        replicas=1,
        fault_ms=6000,
        faults=("crash", "depose", "failpoint", "lost_statements", "stop", "sync_failover"),
    ),
}
"""By back end."""


def run_dice(backend: str, number: int) -> World:
    """Adds to the drawn faults: slots move, and clients lose their sessions again and again. Commits are
    slow, so the leader often runs calls while a session's end is on its way. Their effects become stale."""
    setting, random = DICE[backend], Seed(number).stream("dice")
    plan = list(World(number, setting).nemesis.plan)
    for at_ms in range(1200, setting.fault_ms - 400, 300):
        how, length_ms = random.choice((("die", 50), ("die", 50), ("pause", 1100), ("isolate", 1100)))
        plan.append(
            Fault(at_ms, "client", 0, {"pick": random.randrange(6), "how": how, "length_ms": length_ms})
        )
    if backend == "postgres":
        plan.append(Fault(0, "slow_database", setting.fault_ms, {"delay_ms": 25}))
    else:
        for node in range(1, setting.nodes + 1):
            plan.append(Fault(800, "slow_sync", setting.fault_ms, {"node": node, "slow_ms": 25}))
        for kind in ("new_group", random.choice(("move", "merge"))):
            plan.append(Fault(1200, kind, 0, {"pick": random.randrange(6)}))
    return run_seed(number, setting, plan=tuple(sorted(plan, key=lambda fault: fault.at_ms)))


def _on_database(*faults: str, **others: Any) -> Seeds:
    setting = Setting(backend="postgres", nodes=2, replicas=1, groups=1, heal_ms=20_000, faults=faults)
    return _judged(replace(setting, **others))


SUITES: Final[dict[str, Files | Seeds]] = {
    # Consensus.
    "transcripts": Files(("tests/transcripts",)),
    "consensus-unit": _units("raftgroup_replica"),
    "consensus-properties": Files(
        (
            "tests/properties/test_raftgroup_log.py",
            "tests/properties/test_raftgroup_quorum.py",
            "tests/properties/test_raftgroup_cluster.py",
        )
    ),
    "bare": Seeds(partial(run_bare, count=3, fault_ms=5000)),
    "bare-5": Seeds(partial(run_bare, count=5)),
    "nopaxos-bare": Seeds(partial(run_bare, fault_ms=5000, ordering="nopaxos")),
    "nopaxos-lossy": _world(
        Setting(
            backend="nopaxos",
            workloads=("counter",),
            groups=1,
            callers=3,
            fault_ms=6000,
            faults=("weather", "crash", "transfer_storm"),
        )
    ),
    # The engine, sessions and leases.
    "engine-unit": _units(
        "group_waiters", "deferred_replies", "leaderships", "follower_reads", "node_driver"
    ),
    "sessions-unit": _units(
        "primitives_sessions",
        "primitives_applier",
        "primitives_deduplication",
        "group_waiters",
        "deferred_replies",
        "session_closing",
    ),
    "batches-unit": _units(
        "batch_records",
        "batch_apply",
        "batch_pipelines",
        "batch_sessions",
        "batch_rounds",
        "batch_disorder",
        "primitives_deduplication",
    ),
    "batches-properties": Files(("tests/properties/test_batch_properties.py",)),
    "together": _world(_of("together")),
    "leases-unit": _units("leader_leases", "router_leases", "group_waiters", "session_closing"),
    "boots-unit": _units("forwarding", "mux_connections", "mux_queue"),
    "scenes": Files(("tests/simulation/test_former_leaders.py",)),
    "dead-takers": Files(("tests/simulation/test_undelivered_elements.py",)),
    "takeovers": Files(("tests/simulation/test_takeovers_world.py",)),
    "counter": _world(Setting(workloads=("counter",), groups=1, fault_ms=6000)),
    "lock": _world(_LOCK),
    "lock-clients": _world(replace(_LOCK, faults=("client",))),
    "lock-partitions": _world(replace(_LOCK, faults=("client", "isolate", "split"))),
    "hung-disk": _world(
        replace(_ALONE, workloads=("counter",), groups=3, faults=("hung_disk",), heal_ms=10_000)
    ),
    "whole": _world(Setting()),
    "more-nodes": _world(Setting(nodes=5, groups=3, replicas=3, fault_ms=3000), 1014),
    # The store and snapshots.
    "store-unit": _units("store_rocks", "store_syncer", "store_logrecord"),
    "snapshots-unit": _units("snapshots"),
    "backups-unit": _units("backup_cuts", "pauses", "successors"),
    "tables-unit": _units("primitives_tables"),
    "history-properties": Files(("tests/properties/test_history_properties.py",)),
    "away": _world(_AWAY, 500),
    # Members and slots.
    "members-unit": _units("raftgroup_replica", "members"),
    "members": _world(Setting(workloads=("counter",), faults=("join", "leave", "lose", "crash", "isolate"))),
    "releases": Seeds(run_with_new_type),
    "moves-applied": _units("moves_applied"),
    "moves-unit": _units("moves"),
    "moving": _world(
        Setting(workloads=("counter", "lock"), faults=("move", "crash", "transfer_storm", "weather"))
    ),
    "returning": _world(
        Setting(
            clients=1,
            callers=0,
            names=1500,
            faults=("new_group", "merge"),
            fault_ms=6000,
            sessions_ms=(5000,),
        )
    ),
    # Primitives.
    "machines-unit": _units(
        "lock_machine",
        "election_machine",
        "queue_machine",
        "map_machine",
        "map_sessions",
        "set_primitive",
        "counter_primitive",
        "primitives_timers",
        "primitives_deletion",
        "primitives_catalog",
    ),
    "work_queue": _world(_of("work_queue")),
    "lanes": _judged(_of("lanes")),
    "tenants": _world(_of("tenants")),
    "keyed-unit": _units("counter_map_primitive", "multimap_primitive"),
    "retention": _world(_of("retention")),
    "machines-properties": Files(
        (
            "tests/properties/test_lock_properties.py",
            "tests/properties/test_election_properties.py",
            "tests/properties/test_queue_properties.py",
            "tests/properties/test_map_properties.py",
            "tests/properties/test_counter_properties.py",
        )
    ),
    "cancellations": _units("cancellations"),
    "parties-unit": _units("group_machine", "latch_and_barrier", "id_generator"),
    "group": _judged(_of("group")),
    "latch": _judged(_of("latch")),
    "barrier": _judged(_of("barrier")),
    "id_generator": _judged(_of("id_generator")),
    "rate-limit-unit": _units("rate_limit"),
    "rate-limit": _judged(
        Setting(workloads=("rate_limit",), fault_ms=4000, faults=("crash", "isolate", "move", "transfer"))
    ),
    "permits-unit": _units("semaphore", "read_write_lock"),
    "semaphore": _judged(_of("semaphore")),
    "read-write-lock": _judged(_of("read_write_lock")),
    "presence": _world(_of("presence")),
    "presence-clients": _world(replace(_of("presence"), faults=("client",))),
    "timers": _world(replace(_ALONE, workloads=("set", "key", "queue"), faults=("client", "crash"))),
    "election": _world(_of("election")),
    "queue": _world(_of("queue")),
    "waiting-takes": _world(replace(_of("waiting-takes"), faults=("client",))),
    "set": _world(_of("set")),
    "counter-map": _judged(_of("counter-map")),
    "multimap": _judged(_of("multimap")),
    "sorted-unit": _units("sorted_primitives"),
    "sorted-map": _judged(_of("sorted-map")),
    "sorted-set": _judged(_of("sorted-set")),
    "tree-unit": _units("tree_primitive"),
    "tree": _judged(_of("tree")),
    "kv-unit": _units("kv_handle"),
    "kv": _judged(_of("kv")),
    "kv-lease": _world(_of("kv-lease")),
    "etcd-unit": _units("etcd_machine"),
    "etcd": _world(_of("etcd")),
    "appended": _world(_of("appended")),
    "conditions": _judged(_of("conditions")),
    "bounded": _judged(_of("bounded")),
    "transactions": _judged(
        Setting(
            workloads=("transactions",),
            callers=3,
            fault_ms=3000,
            faults=("move", "crash", "transfer_storm", "weather", "client"),
        )
    ),
    "fencing": _judged(
        Setting(workloads=("fencing",), groups=1, sessions_ms=(1000,), fault_ms=5000, faults=("client",))
    ),
    "bank": _world(replace(_BANK, faults=(), fault_ms=3000)),
    "bank-moves": _world(replace(_BANK, groups=1, faults=("move", "new_group", "merge"), fault_ms=4000)),
    "bank-paused": Seeds(partial(run_paused_bank, 10_000)),
    "bank-expired": Seeds(partial(run_paused_bank, 1000)),
    "dice": Seeds(partial(run_dice, "raft")),
    "names": _world(Setting(workloads=("names",), callers=3, groups=3)),
    "tokens": _world(Setting(workloads=("tokens",), callers=3, groups=3)),
    # Reads and watches.
    "reads-unit": _units("follower_reads", "router_reads"),
    "reads": _world(Setting(workloads=("reads",), callers=3)),
    "deposed": _judged(
        replace(
            _ALONE,
            clients=5,
            callers=3,
            workloads=("register", "reads"),
            faults=("depose", "weather"),
            fault_ms=8000,
        )
    ),
    "far-reads": Files(("tests/simulation/test_stale_reads.py",)),
    "watches-unit": _units("watching", "router_watches", "watching_deletions", "client_watches"),
    "watch": _world(Setting(workloads=("watch",))),
    "watch-log": _world(Setting(workloads=("watch-log", "watch-log-pinned"))),
    "lasting-watch": _judged(
        Setting(workloads=("lasting-watch",), faults=("lasting_cut",), callers=1, fault_ms=20_000)
    ),
    # A cluster on a database.
    "database-calm": _on_database(),
    "database-cut-off": _on_database("depose", workloads=("counter", "register", "reads")),
    "database-deaths": _on_database("failpoint", nodes=3, fault_ms=12_000),
    "database-errors": _on_database("lost_statements", "stall_replica", "sync_failover"),
    "database-outages": _on_database("outage"),
    "database-losses": _on_database("async_failover"),
    "database-failovers": _on_database("async_failover", "crash_all"),
    "database-splits": _on_database("split_failover", fault_ms=12_000),
    "database-scenes": Files(("tests/simulation/test_database_scenes.py",)),
}
"""By name."""

CONSENSUS: Final = ("transcripts", "consensus-unit", "consensus-properties", "bare", "bare-5", "counter")
NOPAXOS: Final = ("nopaxos-bare", "nopaxos-lossy", "transcripts")
ENGINE: Final = ("engine-unit", "counter", "whole")
SNAPSHOTS: Final = ("snapshots-unit", "away")
MEMBERS: Final = ("members-unit", "members")
RELEASES: Final = ("releases",)
MOVES: Final = ("moves-applied", "moving", "moves-unit")
STORE: Final = ("store-unit", "counter", "away")
LEASES: Final = ("leases-unit", "lock-partitions", "lock", "whole")
SESSIONS: Final = ("sessions-unit", "engine-unit", "counter", "whole")
BATCHES: Final = ("batches-unit", "batches-properties", "together")
BOOTS: Final = ("boots-unit", "more-nodes")
MACHINES: Final = ("machines-unit", "machines-properties", "cancellations")
READS: Final = ("reads-unit", "reads")
WATCHES: Final = ("watches-unit", "watch", "watch-log")
