"""Detects that the database was rolled back. The evidence is a client that has seen later revisions than the
database has.

A database that was reset to a snapshot of its disk looks like a database that has only crashed. If no Quorate
process has survived the reset, only clients can know about the lost writes. A client that reconnects reports
the revisions that it has seen. A node starts from all writes that earlier nodes have acknowledged, so its
groups must have reached those revisions once it has caught up, and before it raises them to the clock.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.router.wire.connection import Hello
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.database_flags import RECOVER_COMMAND

_STARTING: Final = "the node is still applying what the previous active process has written"


class RollbackDetector:
    """Detects a database rollback from the revisions in each client's ``Hello``. Each run of the node has its
    own instance."""

    def __init__(self, engine: Engine, on_rollback: Callable[[str], object]) -> None:
        """``on_rollback`` is called with a message for the operator when a rollback is detected."""
        self._engine: Final = engine
        self._on_rollback: Final = on_rollback
        self._initial_revisions: dict[int, int] | None = None
        """The revision of each group at the moment when the node finished catching up. None until the node
        has caught up."""

    def refusal(self, hello: Hello) -> str:
        """Returns the reason why the node must not serve this client now. Returns ``""`` if the node may
        serve the client."""
        engine, seen = self._engine, hello.seen
        groups, shard_map = engine.groups, engine.shard_map
        if (
            self._initial_revisions is None
            and engine.ready
            and all(one.has_applied_inherited for one in groups.values())
        ):
            self._initial_revisions = {group: _unraised_revision(driver) for group, driver in groups.items()}
        if seen is None or shard_map is None or seen.cluster_id != shard_map.cluster_id:
            return ""
        # The client was connected to this run of the node, so it may rightly have seen later revisions.
        if engine.boot_id in seen.boot_ids:
            return ""
        for group, revision in seen.revisions:
            if self._initial_revisions is None:
                driver = groups.get(GroupId(group))
                if driver is not None and _unraised_revision(driver) < revision:
                    return _STARTING
            elif self._initial_revisions.get(group, revision) < revision:
                text = (
                    f"has seen revision {revision} of group {group}, "
                    f"but the database had only {self._initial_revisions[group]}: it has lost writes, "
                    f"which may include grants of locks; stop all processes, and run {RECOVER_COMMAND}"
                )
                self._on_rollback(f"the client {hello.name!r} {text}")
                return f"this client {text}"
        return ""


def _unraised_revision(driver: GroupDriver) -> int:
    return driver.applying.revision_before_raise or driver.applying.revision
