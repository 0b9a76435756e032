"""Builds a node's diagnostic report, which operators collect for support requests. It has settings, limits,
disk space and counters.

Every field is listed explicitly, so that no key, value or secret can get into the report."""

from __future__ import annotations

import os
import platform
import resource
from typing import Any, Final

from quorate.shards.frontends.monitoring.measured import MeasuredNode
from quorate.shards.replica.telemetry.counts import CallCounts
from quorate.shards.runtime.process.config import Address, NodeConfig, format_host_port

_LIMITS: Final = {
    "open_files": resource.RLIMIT_NOFILE,
    "memory_bytes": resource.RLIMIT_AS,
    "file_bytes": resource.RLIMIT_FSIZE,
    "core_bytes": resource.RLIMIT_CORE,
}


def build_report(config: NodeConfig, node: MeasuredNode) -> dict[str, Any]:
    """The node's report, as plain values."""
    counts = node.engine.counts
    fields: dict[str, Any] = {
        "name": config.name,
        "python": platform.python_version(),
        "system": platform.platform(),
        "processors": os.cpu_count(),
        "settings": {
            "listen": _format_address(config.listen),
            "peer": _format_address(config.peer),
            "admin": _format_address(config.admin),
            "health": _format_address(config.health),
            "advertise": _format_address(config.advertise),
            "groups": config.groups or "auto",
            "replicas": config.replicas,
            "together": config.together,
            "spare": config.spare,
            "tls": config.tls is not None,
            "allows_plaintext": config.allows_plaintext,
            "accepts_tokens": config.accepts_tokens,
            "slow_ms": config.engine.slow_ms,
            "cache_bytes": {
                "state": config.engine.cache_bytes,
                "log": config.engine.log_cache_bytes,
                "store": config.store_cache_bytes,
            },
        },
        "limits": {name: list(resource.getrlimit(limit)) for name, limit in _LIMITS.items()},
        "disk": node.measure_disk(),
        "connections": node.clients.door.connections,
        "connections_refused": node.clients.door.refused.over_limit,
        "connections_failed": node.clients.door.refused.failed,
        "watches": node.engine.watches.streams,
        "watches_lost": node.engine.watches.compacted_count,
        "store_stalled": node.engine.writer.is_stalled,
        "queued_bytes": {name: queue.queued_bytes for name, queue in node.peers.statistics().items()},
        "elections_won": counts.elections_won,
        "leaderships_lost": counts.leaderships_lost,
        "entries_applied": counts.entries,
        "slow_calls": counts.slow.count,
        "refusals": {str(code): count for code, count in enumerate(counts.refused) if count},
        "commands": {str(type_): _describe_calls(calls) for type_, calls in counts.commands.items()},
        "queries": {str(type_): _describe_calls(calls) for type_, calls in counts.queries.items()},
    }
    if config.admin is not None:  # The metrics libraries are loaded only on nodes with an admin endpoint.
        from quorate.shards.frontends.monitoring.metrics import encode_metrics

        fields["metrics"] = b"".join(encode_metrics(node)).decode()
    return fields


def _format_address(address: Address | None) -> str | None:
    return None if address is None else format_host_port(address)


def _describe_calls(calls: CallCounts) -> dict[str, object]:
    return {
        "outcomes": {str(code): count for code, count in enumerate(calls.outcomes) if count},
        "durations": list(calls.durations.buckets),
        "total_ms": calls.durations.sum_us // 1000,
    }
