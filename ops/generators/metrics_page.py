"""Writes ``docs/reference/metrics.generated.md`` from the declarations of the metrics."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from prometheus_client.parser import text_string_to_metric_families

from quorate.ops.generators.model import REFERENCE
from quorate.ops.generators.page_text import bullets, flags_as_code, page, split_into_sections
from quorate.shards.frontends.etcd.services.probes import Probes
from quorate.shards.frontends.monitoring.metrics import DATABASE_FAMILIES, FAMILIES, PREFIX, Family

HEAD: Final = """\
# Metrics

This page lists every metric that a node serves at `/metrics` on its admin endpoint, in the Prometheus
format. The [monitoring guide](docs/run/monitor.md) shows how to collect them, and the
[runbook](docs/runbook.md) has an entry for each alert.

Names, types and labels are stable: later releases only add to them. No label contains a key, a value or a
session, and only those of queues contain names. Counters start at 0 when the node starts, unless their entry
says otherwise."""
SECTIONS: Final = {
    "node_info": "Health",
    "calls_total": "Calls",
    "work_queue_tasks": "Queues",
    "groups": "Groups and replication",
    "store_bytes": "Disk and memory",
    "sessions": "Sessions, watches and connections",
    "etcd_connections": "etcd API",
    "grpc_connections": "gRPC API",
    "audit_lines_total": "Audit log and certificates",
    "slots": "Slots",
    "stopped_machines": "State machines and replica comparisons",
    "namespaces_over_quota": "Quotas and backups",
}
"""Maps the first metric of each section to the section's title."""
SECTION_INTROS: Final = {
    "Queues": "The node that leads a queue's group reports it, so add up with `max without (instance)`. "
    "Celery's work queue `celery/queue/NAME` has the `queue` NAME, and the rest of its name in `prefix`. "
    "`together` is the key of a co-located primitive. Other queues lack these two labels.",
    "etcd API": "Only a node with `--etcd` has these metrics, once for each of its addresses.",
    "gRPC API": "Only a node with `--grpc` has these metrics.",
}
PROCESS: Final = """\
## The process

On Linux, the Prometheus client library adds its usual metrics: `process_resident_memory_bytes`,
`process_virtual_memory_bytes`, `process_cpu_seconds_total`, `process_start_time_seconds`,
`process_open_fds` and `process_max_fds`."""
ETCD: Final = """\
## Probes of the etcd API

Each address of the [etcd API](docs/use/etcd.md) also answers etcd's own probes. They need no login and no
other node.

- `/livez` succeeds whenever the node answers.
- `/health` fails with status 503 while the key space has no leader, or an alarm is raised. With
  `?serializable=true` it needs no leader, and `?exclude=NOSPACE` ignores that alarm.
- `/readyz` fails with status 503 while the node does not have the key space yet (the check
  `serializable_read`), the key space has no leader (`linearizable_read`), or the alarm CORRUPT is raised
  (`data_corruption`). `?exclude=NAME` skips a check, `/readyz/NAME` runs it alone, and `?verbose` lists
  all checks.
- The gRPC service `grpc.health.v1.Health` answers SERVING for the empty name once the node has the key
  space, even without a leader.

`/metrics` at that address has only these metrics, under etcd's names:"""
DATABASE: Final = """\
## On PostgreSQL

Scrape all processes of a [cluster on PostgreSQL](docs/run/postgres.md), since any of them may become the
active one. Give each such cluster its own job or `namespace` label: the alert `QuorateNoActiveProcess`
groups processes by them.

The active process has all metrics above, with its own name in `quorate_node_info`. Its disk and its store
are those of its cache, and a sync is a commit to the database.

A standby has only `quorate_node_info`, the metrics of [the process](#the-process) and those below. It has
no `quorate_ready`. Its `/readyz` succeeds while it could take over: the check `database` fails while it
cannot use the database, and `cache` while it loads its cache. Its `/` says in plain text why it waits, and
which process is active. An active process that has stopped serving during an outage of the database
answers like a standby.

Only processes with `--database` have these metrics:"""


def files() -> dict[Path, str]:
    parts = [HEAD]
    for title, families in split_into_sections(
        {family.name: family for family in FAMILIES}, SECTIONS
    ).items():
        parts += [f"## {title}", SECTION_INTROS.get(title, ""), bullets(map(format_family, families))]
    parts += [
        PROCESS,
        ETCD,
        bullets(etcd_metric_items()),
        DATABASE,
        bullets(map(format_family, DATABASE_FAMILIES)),
    ]
    return {REFERENCE / "metrics.generated.md": page("shards/frontends/monitoring/metrics.py", *parts)}


def format_metric(name: str, kind: str, labels: Sequence[str], text: str) -> str:
    by_labels = f" by {', '.join(f'`{label}`' for label in labels)}" if labels else ""
    return f"**`{name}`** ({kind}{by_labels}): {flags_as_code(text)}"


def format_family(family: Family[Any]) -> str:
    return format_metric(PREFIX + family.name, family.kind, family.labels, f"{family.help} {family.notes}")


def etcd_metric_items() -> Iterator[str]:
    """Yields a list item for each metric that is served under etcd's names. No table declares these metrics.
    So this function builds the probe handler from stubs, and parses its ``/metrics`` page."""
    stub: Any = SimpleNamespace(headers=SimpleNamespace(member=0), leader=int, stored_bytes=int, changes=0)
    answer = Probes(stub, stub, stub, stub, stub, watches=int).page("/metrics")
    assert answer is not None
    for family in text_string_to_metric_families(answer[1].decode()):
        [sample] = family.samples
        yield format_metric(sample.name, family.type, [*sample.labels], family.documentation)
