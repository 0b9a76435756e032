"""Judges whether a PostgreSQL database is fit for a cluster. ``database_trial.py`` measures it."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.ops.nodes.fitness import Finding, percentiles, rate_value

ROUND_TRIP_WEAK_MS: Final = 5.0
"""A round trip to the database that takes longer than this is rated weak. For comparison, the zones of one
region are less than 2 ms apart."""
COMMIT_WEAK_MS: Final = 20.0
"""A commit that takes longer than this is rated weak. The limit allows for one disk sync on the primary,
followed by one on a replica."""
COMMIT_UNFIT_FRACTION: Final = 0.1
"""The database is rated unfit if its 99th-percentile commit time exceeds this fraction of the takeover time.
Under load, such a database would stall long enough for a standby to take over."""
LONGEST_WEAK_FRACTION: Final = 0.25
LONGEST_UNFIT_FRACTION: Final = 0.5
"""The database is rated unfit if its longest commit exceeds this fraction of the takeover time."""
RATE_WEAK_MIB_S: Final = 10.0
"""A write rate below this many MiB per second is rated weak. The limit is high because Quorate may write each
byte of a value to the database up to five times."""
RATE_UNFIT_MIB_S: Final = 1.0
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
_STANDBY_COUNT_PATTERN: Final = re.compile(r"\s*(?:first|any)?\s*(\d+)\s*\((.*)\)\s*", re.DOTALL)
_STANDBY_NAME_PATTERN: Final = re.compile(r'"((?:[^"]|"")*)"|([^\s,]+)')
_LOSSLESS: Final = "lossless failover"
_KEEP_CHECKED_ADVICE: Final = "keep the default, --database-failover checked"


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


def rate_database(database: Database, takeover_s: float) -> list[Finding]:
    """Returns findings on whether the database is fit for processes with this ``--takeover`` time."""
    return list(_findings(database, 1000 * takeover_s))


def _findings(database: Database, takeover_ms: float) -> Iterator[Finding]:
    yield Finding("version", f"PostgreSQL {database.settings['server_version'].split()[0]}", "fit", "")
    median, p99 = percentiles(database.round_trips_ms)
    yield rate_value(
        "round trip",
        f"{median:.2f} ms, 99th percentile {p99:.2f} ms",
        median,
        weak=ROUND_TRIP_WEAK_MS,
        unfit=math.inf,
        reason="every write and linearizable read waits for one: run the processes near the database",
    )
    if database.commits is None:
        yield _unmeasured_finding(database)
    elif database.commits.failure:
        yield Finding("commit", "failed", "unfit", database.commits.failure)
    else:
        yield from _rate_commits(database.commits, takeover_ms)
    yield from _rate_durability(database.settings)
    yield _rate_vacuum(database.settings)
    yield from _rate_replication(database)


def _unmeasured_finding(database: Database) -> Finding:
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


def _rate_commits(commits: Commits, takeover_ms: float) -> Iterator[Finding]:
    median, p99 = percentiles(commits.small_ms)
    yield rate_value(
        "commit",
        f"{median:.2f} ms, 99th percentile {p99:.2f} ms",
        p99,
        weak=COMMIT_WEAK_MS,
        unfit=COMMIT_UNFIT_FRACTION * takeover_ms,
        reason="every write and linearizable read waits for one: give the database and its synchronous "
        "replicas faster disks, or less other work",
    )
    longest = max(*commits.small_ms, *commits.large_ms)
    yield rate_value(
        "longest commit",
        f"{longest:.0f} ms",
        longest,
        weak=LONGEST_WEAK_FRACTION * takeover_ms,
        unfit=LONGEST_UNFIT_FRACTION * takeover_ms,
        reason=f"a standby takes over when a commit takes {takeover_ms:.0f} ms: find what stalls the "
        "database, or raise --takeover",
    )
    rate = 1000 * len(commits.large_ms) / sum(commits.large_ms)
    yield rate_value(
        "large records",
        f"{rate:.1f} MiB a second",
        -rate,
        weak=-RATE_WEAK_MIB_S,
        unfit=-RATE_UNFIT_MIB_S,
        reason="this limits large values and copies of the store: use a faster network, or faster disks",
    )


def _rate_durability(settings: Mapping[str, str]) -> Iterator[Finding]:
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


def _rate_vacuum(settings: Mapping[str, str]) -> Finding:
    if settings["autovacuum"] == settings["track_counts"] == "on":
        return Finding("autovacuum", "on", "fit", "")
    reason = "the journal grows until a vacuum frees its deleted records: turn on autovacuum and track_counts"
    return Finding("autovacuum", "off", "weak", reason)


def _rate_replication(database: Database) -> Iterator[Finding]:
    """Yields findings on replication and lossless failover. An unprivileged role cannot see ``sync_state``,
    so this matches replica names against ``synchronous_standby_names``, as the server does."""
    setting = database.settings["synchronous_standby_names"].strip()
    required_count, names = _parse_standby_names(setting)
    if database.receivers is None:
        yield Finding(
            "replication",
            f"cannot be seen; synchronous_standby_names is {setting or 'empty'}",
            "weak",
            "the role may not read pg_stat_replication and pg_replication_slots: run the check as one that "
            "may" + ("" if required_count else "; any replica is asynchronous"),
        )
        yield Finding(
            _LOSSLESS, "unknown" if required_count else "not justified", "weak", _KEEP_CHECKED_ADVICE
        )
        return
    replicas = [one for one in database.receivers if not one.is_logical and one.name not in _ARCHIVERS]
    sync_candidates = [one for one in database.receivers if "*" in names or one.name.lower() in names]
    finding = _rate_sync_replicas(setting, required_count, sync_candidates, replicas)
    yield finding
    if finding.verdict == "fit" and database.settings["synchronous_commit"] != "remote_write":
        yield Finding(
            _LOSSLESS, f"justified if failovers promote only {_format_names(replicas, ' or ')}", "fit", ""
        )
    else:
        yield Finding(_LOSSLESS, "not justified", "weak", _KEEP_CHECKED_ADVICE)


def _rate_sync_replicas(
    setting: str, required_count: int, sync_candidates: Sequence[Receiver], replicas: Sequence[Receiver]
) -> Finding:
    """Rates how synchronous the replication is, given that ``required_count`` of the receivers in
    ``sync_candidates`` must confirm each commit."""
    if len(sync_candidates) < required_count:
        return Finding(
            "replication",
            f"{len(sync_candidates)} of {required_count} synchronous replicas connected",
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
    if not any(one in sync_candidates for one in replicas):
        return Finding(
            "replication",
            f"asynchronous to {_format_names(replicas)}",
            "weak",
            "a failover can lose acknowledged writes: name the replicas in synchronous_standby_names",
        )
    if len(sync_candidates) > required_count or not all(one in sync_candidates for one in replicas):
        return Finding(
            "replication",
            f"partly asynchronous to {_format_names(replicas)}",
            "weak",
            f"a commit waits only for {setting}: a failover can lose acknowledged writes, unless it promotes "
            "a replica that has confirmed them all",
        )
    return Finding("replication", f"synchronous to {_format_names(replicas)}", "fit", "")


def _parse_standby_names(setting: str) -> tuple[int, set[str]]:
    """Parses ``synchronous_standby_names``. Returns how many replicas must confirm a commit, and the
    candidates' names in lower case."""
    count_match = _STANDBY_COUNT_PATTERN.fullmatch(setting.lower())
    name_matches = _STANDBY_NAME_PATTERN.findall(count_match[2] if count_match else setting.lower())
    names = {plain or quoted.replace('""', '"') for quoted, plain in name_matches}
    return int(count_match[1]) if count_match else min(len(names), 1), names


def _format_names(replicas: Sequence[Receiver], separator: str = ", ") -> str:
    return separator.join(sorted(one.name or "a replica without a name" for one in replicas))
