"""Records which request has restored a volume. With that record, a pod can tell a new request from the one
that is still in the Helm values."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.ops.backups.restoring import find_newest
from quorate.ops.backups.retention import backups_in
from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Object
from quorate.shards.logs import log
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file

_FILE: Final = ".restored"


def identify_request(stateful_set: Object) -> str:
    """Returns a text that changes when the chart is installed again, or names another claim with backups.
    Returns an empty string if ``stateful_set`` is empty, or asks for no restore."""
    for volume in stateful_set.get("spec", {}).get("template", {}).get("spec", {}).get("volumes", ()):
        if volume["name"] == "restore":
            return f"{stateful_set['metadata']['uid']}/{volume['persistentVolumeClaim']['claimName']}"
    return ""


def choose_backup(data: Path, backup: Path, request: str) -> Path:
    """Chooses the backup file to restore, and records the file's name and the request in the data directory
    ``data``. Returns the file's path. Raises Failure."""
    try:
        if not backup.exists():
            names = ", ".join(path.name for path in backups_in(backup.parent)) or "none"
            raise Failure(f"there is no backup {backup}: set restore.file to one of these: {names}")
        chosen = find_newest(backup)
        data.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_small_file(data / _FILE, {"file": chosen.name, "request": request})
    except OSError as error:
        raise Failure(f"cannot restore {backup} into {data}: {error}") from None
    return chosen


def forget_backup(data: Path) -> None:
    """Records that the request has ended, so that any later one counts as new."""
    if _read(data).get("file") != "":
        _write(data, {"file": ""})


def accept_request(data: Path, backup: Path, request: str, *, is_founded: bool) -> bool:
    """Returns whether the request for ``backup`` is the one that has restored the node's data directory.
    ``request`` is empty if it is not known. ``is_founded`` is false only if the config map says that the
    cluster has not run yet."""
    fields = _read(data)
    name = fields.get("file")
    if (data / "founding").exists() or name == "" or not (backup.is_dir() or name in (None, backup.name)):
        return False
    if "request" in fields:
        return request in ("", fields["request"])
    # Release 1.3 did not record the request, but its uninstallation deleted the config map.
    if is_founded and request:
        _write(data, {"file": name, "request": request})
    return is_founded


def _read(data: Path) -> Object:
    try:
        return read_small_file(data / _FILE) or {}
    except (SmallFileDamaged, ValueError, OSError) as error:
        log.warning("cannot tell which backup was restored", reason=str(error))
        return {}


def _write(data: Path, fields: Object) -> None:
    try:
        write_small_file(data / _FILE, fields)
    except OSError as error:
        log.warning("cannot record which restore is requested", reason=str(error))
