"""``quorate check perf``: checks a database, or else leaves the computer to ``check_machine.py``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from quorate.ops.cli.arguments import Positive, Seconds
from quorate.ops.cli.exits import DONE, Failure, UsageError
from quorate.ops.cli.output import Format, write_answer, write_rows
from quorate.ops.cli.program import Parameter
from quorate.ops.commands.tools import check_machine
from quorate.ops.commands.tools.check_machine import Written
from quorate.ops.nodes.config import GROUPS_DEFAULT, TAKEOVER_MIN_S, TAKEOVER_S
from quorate.ops.nodes.database import DatabaseUrl, check_url
from quorate.ops.nodes.database_fitness import judge
from quorate.ops.nodes.fitness import Finding


def perf(
    directory: Annotated[Path | None, Parameter(metavar="DIR")] = None, /, *, groups: Positive | None = None,
    database: DatabaseUrl | None = None, takeover: Seconds | None = None, write: Written = "table",
) -> int:
    """Check whether this computer is fit for a node, or a database for a cluster.

    Without --database: disk, processors, Python, clock, limits, memory. With --database: round trips,
    commits, durability and replication. The commits go to a scratch schema, which the command drops.

    It takes about four seconds. Run it while the computer or the database does its usual work. Exit code 0:
    fit, perhaps with weak points. 1: not fit.

    Parameters
    ----------
    directory
        Directory for the node's data, or one on the same disk. Default: the current directory.
    groups
        Number of groups that the node will have. Default: 16.
    database
        Check this PostgreSQL database instead of the computer.
    takeover
        The --takeover that the processes on the database will have. Default: 2s.
    write
        Output format.
    """
    if database is None:
        if takeover is not None:
            raise UsageError("--takeover needs --database")
        if directory is not None and ":/" in str(directory) and not directory.exists():
            # A path has lost the second slash, by which messages recognize a URL and hide its password.
            raise UsageError("DIR looks like a URL: name a database with --database URL")
        return check_machine.perf(directory or Path(), groups=groups or GROUPS_DEFAULT, write=write)
    if directory is not None or groups is not None:
        raise UsageError("DIR and --groups are for a check of this computer: leave them out with --database")
    if takeover is not None and takeover < TAKEOVER_MIN_S:
        raise UsageError(f"--takeover {takeover:g}s: expected at least {TAKEOVER_MIN_S:g}s")
    return _check_database(database, takeover or TAKEOVER_S, write)


def _check_database(url: str, takeover_s: float, write: Format) -> int:
    try:
        check_url(url)
    except Failure as error:
        raise UsageError(str(error)) from None
    from quorate.ops.nodes.database_trial import measure  # loads the driver

    findings = judge(measure(url, takeover_s), takeover_s)
    bad = [one.check for one in findings if one.verdict == "unfit"]
    rows = [one._asdict() for one in findings]
    if write in ("json", "jsonl"):
        write_answer(write, {"fit": not bad, "findings": rows})
    else:
        write_rows(write, Finding._fields, rows)
    if bad:
        raise Failure(f"this database is not fit for a cluster: {', '.join(bad)}")
    return DONE
