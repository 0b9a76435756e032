"""Answers monitoring tools the way an etcd node does: health checks over HTTP and gRPC, and metrics.

These requests need no login and no other node. They reveal nothing of the key space's contents.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Final
from urllib.parse import parse_qs

import trio

from quorate.primitives.types.etcd.machine_alarms import CORRUPT
from quorate.shards.frontends.etcd.leaders import NO_LEADER, LeaderMonitor
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.services.alarms import Alarms
from quorate.shards.frontends.etcd.services.cluster import VERSION, Cluster
from quorate.shards.frontends.etcd.wire.messages import decode_request, encode
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.methods import Exchange
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.runtime.process.usage import resident_bytes

STARTUP_WAIT_S: Final = 0.5
"""The seconds that a health check waits for a starting port to become ready."""
_SERVING: Final = 1
_NOT_SERVING: Final = 2
_SERVICE_UNKNOWN: Final = 3
_CLUSTER_VERSION: Final = "3.5"
_Query = dict[str, list[str]]


class Probes:
    """Serves the health checks and metrics of one etcd API port."""

    def __init__(
        self,
        view: LocalView,
        cluster: Cluster,
        alarms: Alarms,
        leaders: LeaderMonitor,
        ready: trio.Event,
        watches: Callable[[], int],
    ) -> None:
        """``ready`` is set when the port serves the key space. ``watches`` returns the number of open
        watches."""
        self._node: Final = view.headers.member
        self._view: Final = view
        self._cluster: Final = cluster
        self._alarms: Final = alarms
        self._leaders: Final = leaders
        self._ready: Final = ready
        self._watches: Final = watches

    # --- HTTP -----------------------------------------------------------------------------------------

    def page(self, target: str) -> tuple[int, bytes] | None:
        """Answers an HTTP request for ``target``, a path with an optional query. Returns the status and body,
        or None for an unknown path."""
        path, _, rest = target.partition("?")
        query = parse_qs(rest, keep_blank_values=True)
        if path == "/version":
            return 200, f'{{"etcdserver":"{VERSION}","etcdcluster":"{_CLUSTER_VERSION}.0"}}'.encode()
        if path == "/health":
            reason = self._unhealthy_reason(query)
            body = {"health": "false" if reason else "true", "reason": reason}
            return 503 if reason else 200, json.dumps(body, separators=(",", ":")).encode()
        if path == "/metrics":
            return 200, self._format_metrics().encode()
        kind, slash, name = path.removeprefix("/").partition("/")
        if kind not in ("livez", "readyz"):
            return None
        # Any node that answers counts as live, since restarting it would not restore a lost majority.
        checks = {"serializable_read": ""} if kind == "livez" else self._readiness_checks()
        if slash:
            return _format_checks({name: checks[name]}, query) if name in checks else None
        excluded = query.get("exclude", ())
        return _format_checks({name: one for name, one in checks.items() if name not in excluded}, query)

    def _unhealthy_reason(self, query: _Query) -> str:
        """Returns why the ``/health`` check fails, or an empty string if the node is healthy."""
        for alarm in self._alarms.list_active():
            if alarm.name not in query.get("exclude", ()):
                return f"ALARM {alarm.name}"
        if query.get("serializable", [""])[0] == "true" or (self._ready.is_set() and self._view.leader()):
            return ""
        return "RAFT NO LEADER"

    def _readiness_checks(self) -> dict[str, str]:
        """Runs the checks of ``/readyz``. Maps each check's name to the reason why it fails, or to an empty
        string if it passes."""
        is_corrupt = any(alarm.kind == CORRUPT for alarm in self._alarms.list_active())
        unready = "" if self._ready.is_set() else "the node does not have the key space yet"
        return {
            "data_corruption": "alarm activated: CORRUPT" if is_corrupt else "",
            "serializable_read": unready,
            "linearizable_read": unready if self._view.leader() else NO_LEADER,
            "non_learner": "",
        }

    def _format_metrics(self) -> str:
        leader, size = self._view.leader(), self._cluster.stored_bytes()
        size_help = "Bytes of the node's whole store."
        lines: list[str] = []
        for sample, value, text in (
            (f'etcd_cluster_version{{cluster_version="{_CLUSTER_VERSION}"}}', 1, "The version of the API."),
            ("etcd_debugging_mvcc_watcher_total", self._watches(), "Open watches at this address."),
            ("etcd_mvcc_db_total_size_in_bytes", size, size_help),
            ("etcd_mvcc_db_total_size_in_use_in_bytes", size, size_help),
            ("etcd_server_has_leader", int(leader != 0), "1 if the key space has a leader."),
            (f'etcd_server_id{{server_id="{self._node:x}"}}', 1, "The id of this node."),
            ("etcd_server_is_leader", int(leader == self._node), "1 if this node leads the key space."),
            ("etcd_server_leader_changes_seen_total", self._leaders.changes, "Leaders seen by the node."),
            (f'etcd_server_version{{server_version="{VERSION}"}}', 1, "The release whose API this is."),
            ("process_cpu_seconds_total", round(time.process_time(), 2), "CPU time of the process."),
            ("process_resident_memory_bytes", resident_bytes(), "Resident memory of the process."),
        ):
            name = sample.partition("{")[0]
            kind = "counter" if name.endswith(("seen_total", "seconds_total")) else "gauge"
            lines += (f"# HELP {name} {text}", f"# TYPE {name} {kind}", f"{sample} {value}")
        return "\n".join([*lines, ""])

    # --- grpc.health.v1 -------------------------------------------------------------------------------

    async def check(self, peer: Peer, data: bytes) -> bytes:
        """Serves the gRPC health ``Check``. Like etcd, it knows only the empty service name, and reports
        SERVING even without a leader."""
        if decode_request("HealthCheckRequest", data).service:
            raise Failure(Status.NOT_FOUND, "unknown service")
        return _encode_health(await self._serving_status())

    async def watch(self, exchange: Exchange) -> None:
        """Serves the gRPC health ``Watch``: sends the serving status, and then each change of it."""
        if decode_request("HealthCheckRequest", await exchange.receive() or b"").service:
            exchange.send(_encode_health(_SERVICE_UNKNOWN))
        else:
            if await self._serving_status() != _SERVING:
                exchange.send(_encode_health(_NOT_SERVING))
                await self._ready.wait()
            exchange.send(_encode_health(_SERVING))
        await trio.sleep_forever()

    async def _serving_status(self) -> int:
        with trio.move_on_after(STARTUP_WAIT_S):
            await self._ready.wait()
        return _SERVING if self._ready.is_set() else _NOT_SERVING


def _encode_health(state: int) -> bytes:
    return encode("HealthCheckResponse", {"status": state})


def _format_checks(checks: dict[str, str], query: _Query) -> tuple[int, bytes]:
    """Returns the HTTP status and body for ``/livez`` or ``/readyz``. ``checks`` maps each check's name to
    its failure reason, which is empty if it passed."""
    lines = "".join(
        f"[-]{name} failed: {why}\n" if why else f"[+]{name} ok\n" for name, why in checks.items()
    )
    if any(checks.values()):
        return 503, f"{lines}\n".encode()
    return 200, f"{lines if 'verbose' in query else ''}ok\n".encode()
