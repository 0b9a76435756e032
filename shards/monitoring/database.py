"""What a process with ``--database`` tells operators, as the active one and as a standby."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.shards.database.journal import Look, Report
from quorate.shards.database.roles import Roles
from quorate.shards.telemetry.counts import Durations


class DatabaseProcess:
    """See :class:`quorate.shards.monitoring.measured.OnDatabase`. It reads what another thread changes."""

    def __init__(self, roles: Roles, place: Callable[[], str], schema: str) -> None:
        """``place`` names the server and the database, without a password."""
        self._roles: Final = roles
        self._place: Final = place
        self._schema: Final = schema

    @property
    def role(self) -> str:
        return self._roles.role

    @property
    def problem(self) -> str:
        return self._roles.problem

    @property
    def commits(self) -> Durations:
        return self._roles.commits

    def client_is_ahead(self, text: str) -> None:
        self._roles.doubt = text

    def describe(self) -> dict[str, Any]:
        roles, look, cache = self._roles, self._roles.look, self._roles.follower.cache
        recent_us = sorted(roles.recent_commits_us.copy())
        return {
            "server": self._place(), "schema": self._schema, "name": roles.settings.name, "role": roles.role,
            "problem": roles.problem or None, "lost_writes": roles.lost_writes or None,
            "takeover_s": roles.settings.takeover_ms / 1000, "lossless": roles.settings.is_lossless,
            "takeovers": roles.takeovers, "errors": roles.errors,
            "record": None if look is None else look.head.seq,
            "journal_bytes": None if look is None else look.size,
            "copy_bytes": None if cache is None else cache.copy_bytes,
            "commit_ms": recent_us[len(recent_us) // 2] / 1000 if recent_us else None,
            "commit_p99_ms": recent_us[len(recent_us) * 99 // 100] / 1000 if recent_us else None,
            "processes": [] if look is None else _processes(look),
        }


def _processes(look: Look) -> list[dict[str, Any]]:
    """The latest report of each process. One that was started again hides its former start."""
    latest: dict[tuple[str, str], Report] = {}
    for report in sorted(look.reports, key=lambda report: report.silent_ms):
        latest.setdefault((report.name, report.address), report)
    return [
        {
            "name": one.name, "address": one.address, "role": one.role, "release": one.release,
            "level": one.level, "lag_s": one.lag_ms / 1000, "silent_s": one.silent_ms / 1000,
        } for _, one in sorted(latest.items())
    ]
