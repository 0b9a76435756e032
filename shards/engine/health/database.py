"""Findings about a cluster on PostgreSQL: its journal and its standbys."""

from __future__ import annotations

from quorate.router.wire.status import Database
from quorate.shards.engine.health.facts import find_older_nodes, process_levels
from quorate.shards.engine.health.wording import Reason, format_sentence, join_names


def find_database_problems(database: Database) -> list[Reason]:
    findings = []
    if database["lost_writes"]:
        findings.append(
            Reason("bad", "The database has lost writes.", format_sentence(database["lost_writes"]))
        )
    if database["problem"]:
        findings.append(
            Reason(
                "bad",
                f"{database['name']} cannot use the database, so calls wait.",
                format_sentence(database["problem"]),
                delays=True,
            )
        )
    size, bound = database["journal_bytes"], database["journal_bound_bytes"]
    # Warn only while the journal grows. Space that it once needed during a long dump stays in the files, and
    # is reused.
    if size is not None and bound is not None and size > 2 * bound and database["journal_grows"]:
        findings.append(
            Reason(
                "warning",
                f"The journal takes {size >> 20:,} MiB, over twice its bound of {bound >> 20:,} MiB.",
                "A dump or a transaction may hold up vacuum. See docs/runbook.md#quoratejournaltoolarge.",
                "nodes",
            )
        )
    return findings


def find_standby_problems(database: Database) -> list[Reason]:
    findings, processes = [], database["processes"]
    if not database["standbys"]:
        is_standby_starting = any(process["state"] in ("loading", "lagging") for process in processes)
        until = (
            "one has caught up"
            if is_standby_starting
            else "a process starts. Start another on this database and schema"
        )
        findings.append(
            Reason(
                "warning",
                "No standby could take over at once.",
                f"If {database['name']} stops, all calls wait until {until}.",
                "nodes",
            )
        )
    for process in processes:
        if process["state"] not in ("active", "silent"):
            # The active process's warnings are already reported as those of a node.
            advice = "It needs valid certificates to serve clients after a takeover."
            findings += [
                Reason("warning", f"{process['name']}: {text}.", advice, "nodes")
                for text in process.get("warnings", [])
            ]
        if process["state"] == "silent":
            findings.append(
                Reason(
                    "warning",
                    f"{process['name']} has not reported for {process['silent_s']:.0f} s.",
                    "It has stopped, or cannot reach the database: see its log. It stays listed for "
                    "a minute.",
                    "nodes",
                )
            )
        elif process["state"] == "lagging":
            findings.append(
                Reason(
                    "warning",
                    f"{process['name']} is {process['lag_s']:.0f} s behind the journal.",
                    "It must catch up before it can take over. Check its CPU, its disk and its network.",
                    "nodes",
                )
            )
        elif process["state"] == "unfit":
            findings.append(
                Reason(
                    "warning",
                    f"{process['name']} lacks the machine {join_names(process['lacked_machines'])}.",
                    "It takes over only if no other standby does. It then cannot run that machine, and exits "
                    "if that was called in the last seconds. Start it with --machine.",
                    "nodes",
                )
            )
        elif process["state"] == "loading":
            findings.append(Reason("info", f"{process['name']} is still loading its cache.", "", "nodes"))
    older_names = [processes[index]["name"] for index in sorted(find_older_nodes(process_levels(database)))]
    if older_names:
        findings.append(
            Reason(
                "info",
                f"{join_names(older_names)} {'runs' if len(older_names) == 1 else 'run'} an older release.",
                "Upgrade the standbys first, then the active process. Then run `quorate cluster upgrade`.",
                "nodes",
            )
        )
    return findings
