"""Lets root run a command on a directory of data or backups as the directory's owner.

The owner can replace any file in the directory with a link, at any moment, and RocksDB follows links. So only
the owner's own rights keep such a command from the files of other users.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from quorate.ops.cli.exits import Failure, trying_to


def become_owner(directories: Sequence[Path], *, reads: Sequence[Path] = ()) -> None:
    """If this process is root, and one of ``directories`` belongs to another user, changes to that user for
    good. ``reads`` has the other paths that the command reads. Raises Failure."""
    if os.geteuid() != 0:
        return
    existing = [path for path in (*directories, *reads) if os.path.exists(path)]
    for directory in directories:
        if directory in existing and (status := directory.stat()).st_uid != 0:
            break
    else:
        return
    import pwd  # Windows lacks it.

    try:
        entry = pwd.getpwuid(status.st_uid)
        user, group, groups = entry.pw_name, entry.pw_gid, os.getgrouplist(entry.pw_name, entry.pw_gid)
    except KeyError:  # As for the volume of a container.
        user, group, groups = str(status.st_uid), status.st_gid, []
    with trying_to(f"change to the user {user}, who owns {directory}"):
        os.setgroups(groups)
        os.setgid(group)
        os.setuid(status.st_uid)
    # The command has yet to import some modules.
    for path in (*existing, Path(__file__), Path(sys.prefix), Path(sys.base_prefix)):
        if not os.access(path, os.R_OK):
            raise Failure(
                f"this command runs as the user {user}, who owns {directory} but cannot read {path}; "
                "let that user read it and enter its parent directories"
            )
