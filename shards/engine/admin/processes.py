"""Requests that mean something else, or nothing, for a cluster whose data is in a database."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

_WHY: Final = "this cluster keeps its data in a database"
_START: Final = "start another process with `quorate serve --database URL --listen HOST:PORT`"
REFUSALS: Final[Mapping[str, str]] = {
    "member-add": f"{_WHY}, so it admits no nodes; to add a standby, {_START}",
    "member-remove": f"{_WHY}, so a process has no replicas to move; to remove one, stop it with TERM",
    "member-replace": f"{_WHY}, so a process has no replicas to replace; {_START}",
    "spare-after": f"{_WHY}, so it has no spares; `quorate serve --takeover` sets when a standby takes over",
    "group-transfer": f"{_WHY}, so the active process leads all groups; stop it with TERM, and a standby "
                      "takes over",
}
"""By operation: why it does not apply, and what to do instead. ``member add`` sends no request of its own."""


def process_without_level(database: Mapping[str, Any], level: int) -> str:
    """Names a running process that could not take over at ``level``, in one line; empty if there is none.
    ``database``: that of a status."""
    for one in database["processes"]:
        if one["state"] != "silent" and one["level"] < level:
            return f"{one['name']} runs a release that does not know level {level}: upgrade or stop it first"
    return ""
