"""Judges whether a PostgreSQL database is fit for a cluster. ``database_trial.py`` measures it."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.ops.nodes.fitness import Finding, judged, percentiles

ROUND_TRIP_WEAK_MS: Final = 5.0
"""A longer round trip to the database is rated weak. The zones of one region are less than 2 ms apart."""
COMMIT_WEAK_MS: Final = 20.0
"""A slower commit is rated weak. The limit allows for one disk sync on the primary, and then one on a
replica."""
COMMIT_UNFIT: Final = 0.1
"""A 99th-percentile commit time above this fraction of the takeover time is rated unfit. A database that is
often this slow will use up the whole takeover time under load."""
LONGEST_WEAK: Final = 0.25
LONGEST_UNFIT: Final = 0.5
"""The database is rated unfit if its longest commit exceeds this fraction of the takeover time."""
RATE_WEAK: Final = 10.0
"""A write rate below this many MiB per second is rated weak. Each byte of a value reaches the database up to
five times."""
RATE_UNFIT: Final = 1.0
SETTINGS: Final = (
    "server_version",
    "fsync",
    "full_page_writes",
    "synchronous_commit",
    "synchronous_standby_names",
    "autovacuum",
    "track_counts",
)
_ARCHIVERS: Final = ("pg_basebackup", "pg_receivewal", "barman_receive_wal", "barman_streaming_backup")
"""Programs that receive the log like replicas, but cannot be promoted."""
_COUNTED: Final = re.compile(r"\s*(?:first|any)?\s*(\d+)\s*\((.*)\)\s*", re.DOTALL)
_NAME: Final = re.compile(r'"((?:[^"]|"")*)"|([^\s,]+)')
_LOSSLESS: Final = "lossless failover"
_CHECKED: Final = "keep the default, --database-failover checked"


class Receiver(NamedTuple):
    """A row of ``pg_stat_replication``, with the fields that an unprivileged role can see."""

    name: str
    is_logical: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Commits:
    """The measured latencies of appends to a journal."""

    small_ms: Sequence[float] = ()
    large_ms: Sequence[float] = ()
    """The latencies of appending records of 1 MiB, in ms."""
    failure: str = ""
    """The error that ended the measurement; empty if there was none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Database:
    """The measurements and settings of a database."""

    settings: Mapping[str, str]
    """The server's value of each name in :data:`SETTINGS`."""
    receivers: Sequence[Receiver] | None
    """The connected replication clients; None if the role may not see them."""
    round_trips_ms: Sequence[float]
    commits: Commits | None
    """The measured commit latencies. None if the role may not create a schema, or the database publishes all
    tables."""
    has_schema: bool
    """Whether the role may create tables in an existing schema, or write to a journal."""
    publishes: bool = False
    """Whether the database has a publication of all tables."""


def judge(database: Database, takeover_s: float) -> list[Finding]:
    """Returns findings on whether the database is fit for processes with this ``--takeover`` time."""
    return list(_findings(database, 1000 * takeover_s))


def _findings(database: Database, takeover_ms: float) -> Iterator[Finding]:
    yield Finding("version", f"PostgreSQL {database.settings['server_version'].split()[0]}", "fit", "")
    usual, slow = percentiles(database.round_trips_ms)
    yield judged(
        "round trip",
        f"{usual:.2f} ms, 99th percentile {slow:.2f} ms",
        usual,
        weak=ROUND_TRIP_WEAK_MS,
        unfit=math.inf,
        reason="every write and linearizable read waits for one: run the processes near the database",
    )
    if database.commits is None:
        yield _not_measured(database)
    elif database.commits.failure:
        yield Finding("commit", "failed", "unfit", database.commits.failure)
    else:
        yield from _commits(database.commits, takeover_ms)
    yield from _durability(database.settings)
    yield _vacuum(database.settings)
    yield from _replication(database)


def _not_measured(database: Database) -> Finding:
    if database.publishes:
        reason = (
            "the database publishes all tables, so a scratch table would stop its subscribers: check another "
            "database of the same server"
        )
        return Finding("commit", "not measured", "weak", reason)
    if database.has_schema:
        reason = (
            "the role may not create a scratch schema, and the check touches no existing one: run it as a "
            "role that has CREATE on the database"
        )
        return Finding("commit", "not measured", "weak", reason)
    reason = "the role may neither create a schema nor use one: grant it CREATE on the database, or a schema"
    return Finding("commit", "not measured", "unfit", reason)


def _commits(commits: Commits, takeover_ms: float) -> Iterator[Finding]:
    usual, slow = percentiles(commits.small_ms)
    yield judged(
        "commit",
        f"{usual:.2f} ms, 99th percentile {slow:.2f} ms",
        slow,
        weak=COMMIT_WEAK_MS,
        unfit=COMMIT_UNFIT * takeover_ms,
        reason="every write and linearizable read waits for one: give the database and its synchronous "
        "replicas faster disks, or less other work",
    )
    longest = max(*commits.small_ms, *commits.large_ms)
    yield judged(
        "longest commit",
        f"{longest:.0f} ms",
        longest,
        weak=LONGEST_WEAK * takeover_ms,
        unfit=LONGEST_UNFIT * takeover_ms,
        reason=f"a standby takes over when a commit takes {takeover_ms:.0f} ms: find what stalls the "
        "database, or raise --takeover",
    )
    rate = 1000 * len(commits.large_ms) / sum(commits.large_ms)
    yield judged(
        "large records",
        f"{rate:.1f} MiB a second",
        -rate,
        weak=-RATE_WEAK,
        unfit=-RATE_UNFIT,
        reason="this limits large values and copies of the store: use a faster network, or faster disks",
    )


def _durability(settings: Mapping[str, str]) -> Iterator[Finding]:
    if settings["fsync"] == "on":
        yield Finding("fsync", "on", "fit", "")
    else:
        reason = "a power failure loses acknowledged writes, and fencing tokens repeat: set fsync = on"
        yield Finding("fsync", "off", "unfit", reason)
    if settings["full_page_writes"] == "on":
        yield Finding("full_page_writes", "on", "fit", "")
    else:
        reason = "a power failure can corrupt the journal: turn it on, unless the storage never tears a page"
        yield Finding("full_page_writes", "off", "weak", reason)
    level = settings["synchronous_commit"]
    if level in ("off", "local"):
        yield Finding("synchronous_commit", f"{level}, but on for Quorate's commits", "fit", "")
    elif level == "remote_write" and settings["synchronous_standby_names"].strip():
        reason = "replicas confirm a commit before they sync it: set it to on for this role"
        yield Finding("synchronous_commit", level, "weak", reason)
    else:
        yield Finding("synchronous_commit", level, "fit", "")


def _vacuum(settings: Mapping[str, str]) -> Finding:
    if settings["autovacuum"] == settings["track_counts"] == "on":
        return Finding("autovacuum", "on", "fit", "")
    reason = "the journal grows until a vacuum frees its deleted records: turn on autovacuum and track_counts"
    return Finding("autovacuum", "off", "weak", reason)


def _replication(database: Database) -> Iterator[Finding]:
    """Yields findings on replication and lossless failover. An unprivileged role cannot see ``sync_state``,
    so this matches replica names against ``synchronous_standby_names``, as the server does."""
    setting = database.settings["synchronous_standby_names"].strip()
    needed, names = _standby_names(setting)
    if database.receivers is None:
        yield Finding(
            "replication",
            f"cannot be seen; synchronous_standby_names is {setting or 'empty'}",
            "weak",
            "the role may not read pg_stat_replication and pg_replication_slots: run the check as one that "
            "may" + ("" if needed else "; any replica is asynchronous"),
        )
        yield Finding(_LOSSLESS, "unknown" if needed else "not justified", "weak", _CHECKED)
        return
    replicas = [one for one in database.receivers if not one.is_logical and one.name not in _ARCHIVERS]
    listed = [one for one in database.receivers if "*" in names or one.name.lower() in names]
    found = _replicated(setting, needed, listed, replicas)
    yield found
    if found.verdict == "fit" and database.settings["synchronous_commit"] != "remote_write":
        yield Finding(_LOSSLESS, f"justified if failovers promote only {_named(replicas, ' or ')}", "fit", "")
    else:
        yield Finding(_LOSSLESS, "not justified", "weak", _CHECKED)


def _replicated(
    setting: str, needed: int, listed: Sequence[Receiver], replicas: Sequence[Receiver]
) -> Finding:
    """Rates how synchronous the replication is, given that ``needed`` of the receivers in ``listed`` must
    confirm each commit."""
    if len(listed) < needed:
        return Finding(
            "replication",
            f"{len(listed)} of {needed} synchronous replicas connected",
            "unfit",
            f"commits wait for synchronous_standby_names = {setting}: start the replicas, or correct it",
        )
    if not replicas:
        return Finding(
            "replication",
            "no replica",
            "weak",
            "while this server is down, all calls wait and leases end: add a synchronous replica, unless the "
            "provider replicates the storage, which this check cannot see",
        )
    if not any(one in listed for one in replicas):
        return Finding(
            "replication",
            f"asynchronous to {_named(replicas)}",
            "weak",
            "a failover can lose acknowledged writes: name the replicas in synchronous_standby_names",
        )
    if len(listed) > needed or not all(one in listed for one in replicas):
        return Finding(
            "replication",
            f"partly asynchronous to {_named(replicas)}",
            "weak",
            f"a commit waits only for {setting}: a failover can lose acknowledged writes, unless it promotes "
            "a replica that has confirmed them all",
        )
    return Finding("replication", f"synchronous to {_named(replicas)}", "fit", "")


def _standby_names(setting: str) -> tuple[int, set[str]]:
    """Parses ``synchronous_standby_names``. Returns how many replicas must confirm a commit, and the
    candidates' names in lower case."""
    counted = _COUNTED.fullmatch(setting.lower())
    found = _NAME.findall(counted[2] if counted else setting.lower())
    names = {plain or quoted.replace('""', '"') for quoted, plain in found}
    return int(counted[1]) if counted else min(len(names), 1), names


def _named(replicas: Sequence[Receiver], between: str = ", ") -> str:
    return between.join(sorted(one.name or "a replica without a name" for one in replicas))
