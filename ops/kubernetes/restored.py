"""Records which backup was restored onto a volume. With that record, a pod can tell a new restore request
from an old request that is still in the Helm values."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.ops.backups.restoring import find_newest
from quorate.ops.backups.retention import backups_in
from quorate.ops.cli.exits import Failure
from quorate.shards.logs import log
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file

_FILE: Final = ".restored"


def choose_backup(data: Path, backup: Path) -> Path:
    """Chooses the backup file to restore, and records the file's name in the data directory ``data``. Returns
    the file's path. Raises Failure."""
    try:
        if not backup.exists():
            names = ", ".join(path.name for path in backups_in(backup.parent)) or "none"
            raise Failure(f"there is no backup {backup}: set restore.file to one of these: {names}")
        chosen = find_newest(backup)
        data.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_small_file(data / _FILE, {"file": chosen.name})
    except OSError as error:
        raise Failure(f"cannot restore {backup} into {data}: {error}") from None
    return chosen


def forget_backup(data: Path) -> None:
    """Records that the node runs without a restore request, so that a request in a later installation counts
    as new."""
    if _restored_file(data) != "":
        try:
            write_small_file(data / _FILE, {"file": ""})
        except OSError as error:
            log.warning("cannot record that no restore is requested", reason=str(error))


def is_restored(data: Path, backup: Path, *, is_running: bool) -> bool:
    """Whether ``backup`` has already been restored into the node's data directory. ``is_running`` is true if
    the cluster has served clients since it was installed. Backup files may then have been added or removed
    since the restore."""
    if (data / "founding").exists():
        return False
    name = _restored_file(data)
    if is_running:
        # A Helm rollback brings an old request back.
        return not name or name == backup.name or backup.is_dir()
    try:
        chosen = find_newest(backup)
        if name is None:  # A restore without a record took the newest backup.
            return backup.is_dir() and chosen.stat().st_mtime <= (data / "admission").stat().st_mtime
    except Failure, OSError:
        return False
    return name == chosen.name


def _restored_file(data: Path) -> str | None:
    try:
        fields = read_small_file(data / _FILE)
    except (SmallFileDamaged, ValueError, OSError) as error:
        log.warning("cannot tell which backup was restored", reason=str(error))
        return None
    return None if fields is None else str(fields["file"])
