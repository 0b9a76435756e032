"""Backups that the cluster saves by itself: ``backup = "DIR every 24h keep 7"`` in the nodes' settings.

The node that leads group 0 saves each backup in a child process. It records the backup's start and outcome in
the cluster's state. From that record, a new leader can tell whether the next backup is due, and whether the
node that is saving a backup is still up. If the leader lacks the setting and so starts no backup, another
node records a failure.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Protocol

import trio

from quorate.ops.backups.plan import Plan
from quorate.primitives.errors import Code
from quorate.router.tls.certificates import Tls
from quorate.router.wire.status import Backup
from quorate.shards.logs import log
from quorate.shards.replica.system.records import setting_record
from quorate.shards.replica.system.state import Setting
from quorate.shards.storage.store.atomic_files import sync_directory

POLL_S: Final = 5.0
"""How often a node checks whether a backup is due."""
RETRY_S: Final = 600.0
"""The delay before a failed backup is retried. If the backup interval is shorter, the interval is used
instead."""
ERROR_CHARS_MAX: Final = 500
_PAUSE_S: Final = 1.0
_CHILD_SCRIPT: Final = "from quorate.ops.backups.child import run; run()"


def is_due(plan: Plan, last: Backup | None, now_s: float, node: str, running: set[str]) -> bool:
    """Whether ``node`` should save a backup now. ``last`` is the cluster's record of the most recent backup.
    ``running`` has the names of the nodes that are up."""
    if last is None:
        return True
    if last["ended"] is None:
        return last["node"] == node or last["node"] not in running  # The process that saved it is gone.
    # Use abs(): a wrong clock may have recorded a time far in the future, which must not suspend the backups.
    if last["error"] is not None:
        return abs(now_s - last["ended"]) >= min(RETRY_S, plan.every_s)
    return abs(now_s - last["began"]) >= plan.every_s


def _is_missed(plan: Plan, last: Backup | None, now_s: float) -> bool:
    """Whether a whole interval has passed with neither a new backup nor an error. A backup that is merely
    slow would have recorded an error by then."""
    return last is None or (last["error"] is None and abs(now_s - last["began"]) >= plan.every_s)


def _can_write(directory: Path) -> bool:
    """Whether this process may save backups in ``directory``. If the directory does not exist, whether this
    process may create it."""
    if os.path.exists(directory / "lock") and not os.access(directory / "lock", os.W_OK):
        return False  # Another user owns the backups, perhaps because another host uses different user ids.
    while not os.path.exists(directory):
        directory = directory.parent
    return os.access(directory, os.W_OK | os.X_OK)


def _create_directory(directory: Path) -> None:
    """Creates ``directory`` and syncs it, unless it exists. Raises ``OSError``."""
    if directory.is_dir():
        return
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    for parent in directory.parents:
        with suppress(PermissionError):  # We cannot have created anything in a directory that we cannot read.
            sync_directory(parent)


class ClusterNode(Protocol):
    """The part of a node that a schedule uses."""

    @property
    def settings(self) -> Mapping[str, Any]:
        """The cluster's settings, as far as this node knows them."""

    @property
    def leads_cluster(self) -> bool:
        """Whether the node leads group 0, and may log records there."""

    @property
    def follows_cluster(self) -> bool:
        """Whether another node leads group 0 and this node is connected to it. If so, this node can log
        records in group 0."""

    @property
    def connected_names(self) -> set[str]:
        """The names of the nodes that this one is connected to."""

    async def log(self, record: bytes) -> int:
        """Asks group 0 to log a record. Returns the code of the answer."""


class Schedule:
    """Saves the scheduled backups while this node leads group 0."""

    def __init__(
        self, plan: Plan, name: str, address: str, node: ClusterNode, tls: Tls | None = None
    ) -> None:
        """``address`` is the client address of the node ``name``. ``tls`` holds the node's certificates."""
        self._plan: Final = plan
        self._name: Final = name
        self._url: Final = f"quorate://{address}"
        self._node: Final = node
        self._tls: Final = tls or Tls()

    async def run(self) -> None:
        """Saves backups when they are due, until cancelled. Warns at startup if this node cannot write to the
        directory. Otherwise the problem would show only when the node becomes the leader."""
        # All access to the directory runs in a thread, because a file server may hang.
        if not await trio.to_thread.run_sync(_can_write, self._plan.directory, abandon_on_cancel=True):
            log.warning("this node cannot write backups", directory=str(self._plan.directory))
        # Give the leader this long to start a due backup, because its clock may be a little behind.
        grace_s = min(RETRY_S, self._plan.every_s / 2)
        missed_s = 0.0
        while True:
            last = self._node.settings.get(Setting.BACKUP)
            if self._node.leads_cluster and is_due(
                self._plan, last, time.time(), self._name, self._node.connected_names
            ):
                await self._save()
            is_missed = self._node.follows_cluster and _is_missed(self._plan, last, time.time())
            missed_s = missed_s + POLL_S if is_missed else 0.0
            if missed_s > grace_s:
                missed_s = 0.0
                await self._record_missed_backup()
            await trio.sleep(POLL_S)

    async def _record_missed_backup(self) -> None:
        """Records that the leader did not start a due backup. Does not retry, because a new leader may have
        started a backup in the meantime."""
        error = "the node that leads group 0 has not begun it; give every node the same `backup` setting"
        log.error(f"the scheduled backup failed: {error}")
        outcome = self._new_backup_record()
        outcome.update({"error": error, "ended": outcome["began"]})
        await self._node.log(setting_record(Setting.BACKUP, outcome))

    def _new_backup_record(self) -> Backup:
        last: Backup | None = self._node.settings.get(Setting.BACKUP)
        return {
            "node": self._name,
            "began": time.time(),
            "ended": None,
            "path": None,
            "bytes": None,
            "written": None,
            "error": None,
            "saved": last.get("saved") if last else None,
        }

    async def _save(self) -> None:
        outcome = self._new_backup_record()
        if await self._node.log(setting_record(Setting.BACKUP, outcome)) != Code.OK:
            return  # Another node may be the leader by now.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_if_replaced, nursery.cancel_scope)
            async with trio.open_nursery() as backup_nursery:
                backup_nursery.start_soon(self._record_if_overdue, outcome.copy())
                saved, error = await self._run_command()
                backup_nursery.cancel_scope.cancel()
            if saved:
                outcome.update({"path": saved["path"], "bytes": saved["bytes"], "written": saved["written"]})
            ended_s = time.time()
            outcome.update({"error": error, "ended": ended_s})
            took_s = round(ended_s - outcome["began"], 1)
            if error is None:
                outcome["saved"] = outcome["began"]
                log.info("saved a backup", path=outcome["path"], bytes=outcome["bytes"], seconds=took_s)
            else:
                log.error(f"the scheduled backup failed after {took_s} s: {error}")
            await self._log_outcome(outcome)
            nursery.cancel_scope.cancel()

    async def _log_outcome(self, outcome: Backup) -> None:
        while await self._node.log(setting_record(Setting.BACKUP, outcome)) != Code.OK:  # noqa: ASYNC110
            await trio.sleep(_PAUSE_S)  # Wait for group 0 to elect a leader.

    async def _record_if_overdue(self, record: Backup) -> None:
        """Records an error if the backup is still running after a whole interval, and so delays the next
        backup. The backup is not cancelled, because it may only be slow."""
        await trio.sleep(self._plan.every_s)
        error = (
            f"it has not ended within its interval of {self._plan.every_s:.0f} s; check that "
            f"{self._plan.directory} answers, and restart {self._name} or choose a longer interval"
        )
        log.error(f"the scheduled backup is overdue: {error}")
        await self._log_outcome({**record, "error": error})

    async def _cancel_if_replaced(self, scope: trio.CancelScope) -> None:
        """Cancels this node's backup if another node starts a backup. Another node does that when it
        considers this node down."""
        while True:
            await trio.sleep(_PAUSE_S)
            if self._node.settings[Setting.BACKUP]["node"] != self._name:
                log.warning("another node saves the backup")
                scope.cancel()

    async def _run_command(self) -> tuple[dict[str, Any], str | None]:
        """Saves a backup in a child process, so that this process keeps serving. Returns the fields that the
        child printed, and its error message or None."""
        try:
            await trio.to_thread.run_sync(_create_directory, self._plan.directory, abandon_on_cancel=True)
        except OSError as error:
            return {}, f"cannot create {self._plan.directory}: {(error.strerror or str(error)).lower()}"
        nice_path = shutil.which("nice")
        command = [
            *([] if nice_path is None else [nice_path, "-n", "10"]),
            sys.executable,
            "-P",
            "-c",
            _CHILD_SCRIPT,
            "snapshot",
            "save",
            str(self._plan.directory),
            "--keep",
            str(self._plan.keep),
            "--url",
            self._url,
            "-w",
            "json",
        ]
        for flag, file in (("ca", self._tls.ca), ("cert", self._tls.cert), ("key", self._tls.key)):
            if file is not None:
                command += [f"--tls-{flag}", str(file)]
        try:
            # The system closes the pipe when this process ends, also by SIGKILL.
            read_end, write_end = os.pipe()
            with open(read_end, "rb") as stdin, open(write_end, "wb"):  # noqa: ASYNC230 - they are open already
                process = await trio.run_process(
                    command, capture_stdout=True, capture_stderr=True, check=False, stdin=stdin
                )
        except OSError as error:
            return {}, f"cannot start another process: {(error.strerror or str(error)).lower()}"
        if process.returncode:
            stderr_text = " ".join(process.stderr.decode(errors="replace").split())
            return {}, (stderr_text or f"exit code {process.returncode}")[-ERROR_CHARS_MAX:]
        return json.loads(process.stdout), None
