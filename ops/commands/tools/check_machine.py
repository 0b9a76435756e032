"""``quorate check perf`` checks a host or a database, and ``check data`` checks the data of a stopped node.

## check perf

The limits for a host:

| Check | Weak | Unfit | Reason |
|---|---|---|---|
| disk sync, 99th percentile | > 10 ms | > 100 ms | every write waits for it |
| file system | network | tmpfs, overlay | data must survive a restart |
| free space | < 256 MiB per group | < 1 GiB | log for lagging followers |
| process pauses | > 50 ms | > 250 ms | elections start after 500 ms |
| CPUs | < 2 | < 0.5 | one serves, one syncs and compacts |
| Python speed | < 10 million steps/s | < 1 million steps/s | it limits throughput |
| Python build | not optimized | never | it needs more CPU time |
| available memory | < 512 MiB | < 128 MiB | a node needs 80 to 300 MB |
| clock rate | never | off by > 1 % | leases tolerate 2 % between hosts |
| time to read the clock | > 1 µs | never | a node reads it constantly |
| open files | < 11,024 | never | 10,000 clients, and 1,024 reserved |

To check a [PostgreSQL](docs/run/postgres.md) database, run the command where the processes will run, with
their role and their `--takeover`. It does not read `QUORATE_DATABASE`. It also exits with code 1 if the
database is read-only or unreachable, or refuses the role.

| Check | Weak | Unfit | Reason |
|---|---|---|---|
| round trip, median | > 5 ms | never | writes and linearizable reads wait for it |
| commit, 99th percentile | > 20 ms | > 10 % of `--takeover` | the same |
| longest commit | > 25 % of `--takeover` | > 50 % of `--takeover` | a standby would take over |
| large records | < 10 MiB/s | < 1 MiB/s | they carry large values and store copies |
| `fsync` | never | off | a power failure loses writes |
| `full_page_writes` | off | never | a power failure can corrupt the journal |
| `autovacuum` | off | never | the journal grows without it |
| `synchronous_commit` | `remote_write` | never | replicas confirm before they sync |
| replication | not fully synchronous | too few synchronous replicas | a failover can lose writes |
| lossless failover | not justified, or unknown | never | a promoted replica may lack commits |

- The check commits up to 45 MiB to a schema named `quorate_check_` plus a random suffix. It drops the schema,
  even after Ctrl-C, or else prints the SQL statement that drops it.
- If the role may not create a schema, the check skips the commits and rates them weak. It does the same if
  the database publishes all tables, because a scratch table would stop the subscribers. A failed commit is
  unfit. A role without any usable schema is also unfit.
- Quorate raises a `synchronous_commit` of `off` or `local` to `on` for its own commits. `remote_write`
  matters only with synchronous replicas.
- `--database-failover lossless` is justified if every replica that can be promoted confirms every commit.
- The check sees only replicas that are connected to the primary, not a provider's storage replication.
  Replication is also weak if the role may not see it.

## check data

If the data is damaged, [replace the node](docs/run/change.md#replace-a-node).
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

from quorate.ops.cli.arguments import GlobalFormat, Positive, Seconds
from quorate.ops.cli.directory_owner import become_owner
from quorate.ops.cli.exits import DONE, FAILED, USAGE, Failure, UsageError, one_line, reported_as
from quorate.ops.cli.output import Column, Format, write_answer, write_line, write_rows
from quorate.ops.cli.program import Parameter
from quorate.ops.cli.values import show_bytes
from quorate.ops.commands.tools.check import make_progress_printer
from quorate.ops.nodes import database_fitness
from quorate.ops.nodes.database import DatabaseUrl, check_url
from quorate.ops.nodes.fitness import Finding, measure, rate_host
from quorate.ops.nodes.options import GROUPS_DEFAULT, TAKEOVER_MIN_S, TAKEOVER_S
from quorate.shards.requirements import require_linux

DataDirectory = Annotated[Path, Parameter(metavar="DIR")]
_FINDING_COLUMNS: Final = ("check", "found", "verdict", "reason")
_PART_COLUMNS: Final = ("part", Column("rows"), Column("bytes", show_bytes), "fault")


def perf(
    directory: Annotated[Path | None, Parameter(metavar="DIR")] = None,
    /,
    *,
    groups: Positive | None = None,
    database: DatabaseUrl | None = None,
    takeover: Seconds | None = None,
    write: GlobalFormat = "table",
) -> int:
    """Check whether this host is suitable for a node, or a database for a cluster.

    Without --database it checks the disk, CPUs, Python, clock, limits and memory. With --database it checks
    round trips, commits, durability and replication, in a scratch schema that it drops afterwards.

    It takes about four seconds. Run it as the node's user, while the host or the database is under its usual
    load. Each check is fit, weak or unfit. Exit code 1: a check is unfit.

    Parameters
    ----------
    directory
        Directory for the node's data, or one on the same disk. Default: the current directory.
    groups
        Number of groups that the node will have. Default: 16.
    database
        Check this PostgreSQL database instead of the host.
    takeover
        The --takeover that the processes on the database will have. Default: 2s.
    write
        Output format.
    """
    if database is None:
        if takeover is not None:
            raise UsageError("--takeover needs --database")
        if directory is not None and ":/" in str(directory) and not directory.exists():
            raise UsageError("DIR looks like a URL: name a database with --database URL")
        findings = _check_host(directory or Path(), groups or GROUPS_DEFAULT)
        return _report_findings(findings, "this host is not fit for a node", write)
    if directory is not None or groups is not None:
        raise UsageError("DIR and --groups are for a check of this host: leave them out with --database")
    if takeover is not None and takeover < TAKEOVER_MIN_S:
        raise UsageError(f"--takeover {takeover:g}s: expected at least {TAKEOVER_MIN_S:g}s")
    findings = _check_database(database, takeover or TAKEOVER_S)
    return _report_findings(findings, "this database is not fit for a cluster", write)


def _check_host(directory: Path, groups: int) -> Sequence[Finding]:
    require_linux("checking a host")
    if not directory.is_dir():
        raise Failure(f"{directory} is not a directory; name one on the disk for the data", USAGE)
    if not os.access(directory, os.W_OK):
        raise Failure(f"{directory} cannot be written: run the check as the node's user", USAGE)
    return rate_host(measure(directory), groups)


def _check_database(url: str, takeover_s: float) -> Sequence[Finding]:
    with reported_as(UsageError, Failure):
        check_url(url)
    from quorate.ops.nodes import database_trial  # Imported late: it loads the PostgreSQL driver.

    return database_fitness.rate_database(database_trial.measure(url, takeover_s), takeover_s)


def _report_findings(findings: Sequence[Finding], unfit_message: str, write: Format) -> int:
    unfit_checks = [one.check for one in findings if one.verdict == "unfit"]
    if write in ("json", "jsonl"):
        write_answer(write, {"fit": not unfit_checks, "findings": [one._asdict() for one in findings]})
    else:
        write_rows(write, _FINDING_COLUMNS, [one._asdict() for one in findings])
    if unfit_checks:
        raise Failure(f"{unfit_message}: {', '.join(unfit_checks)}", FAILED)
    return DONE


def data(directory: DataDirectory, /, *, write: GlobalFormat = "table") -> int:
    """Read all data of a stopped node, and verify its checksums. This changes nothing.

    Exit code 1: the data is damaged or unreadable, the node is running, or DIR is not a data directory.

    Parameters
    ----------
    directory
        The node's data directory.
    write
        Output format.
    """
    # Imported late: it loads the store.
    from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
    from quorate.shards.storage.store.directory import DirectoryRefused
    from quorate.shards.storage.store.verifying import verify

    become_owner([directory])
    try:
        parts = [one._asdict() for one in verify(directory, make_progress_printer("{} rows verified"))]
    except (DirectoryRefused, StoreDamaged, StoreFailed) as error:
        raise Failure(str(error)) from None
    except OSError as error:
        raise Failure(one_line(error)) from None
    faults = [one["fault"] for one in parts if one["fault"]]
    if write in ("json", "jsonl"):
        write_answer(write, {"sound": not faults, "parts": parts})
    else:
        write_rows(write, _PART_COLUMNS, parts)
    if faults:
        raise Failure(f"{directory} is damaged: {faults[0]}; see docs/run/change.md#replace-a-node")
    if write == "table":
        write_line(f"sound: {sum(one['rows'] or 0 for one in parts)} rows")
    return DONE
