"""``snapshot restore`` and ``recover`` need a temporary store, whose disk may be too small."""

import pytest

from tests.helpers.devprocess import quorate as command
from tests.helpers.small_disks import NEEDS_ROOT, a_disk, large_backup

pytestmark = [pytest.mark.cluster, NEEDS_ROOT, pytest.mark.long("faults")]


def test_commands_name_a_temporary_disk_that_is_too_small_and_can_be_repeated(cluster, tmp_path, monkeypatch):
    backup = large_backup(tmp_path / "backup")
    with a_disk(tmp_path / "disk", 12) as disk:
        for arguments in (("snapshot", "restore", str(backup)), ("recover", "--yes")):
            with monkeypatch.context() as patch:
                patch.setenv("TMPDIR", str(disk))
                result = command(*arguments, "--lock-wait=0", *cluster.place)
            assert (result.returncode, "set TMPDIR" in result.stderr) == (1, True), result.stderr
            assert not list(disk.iterdir())
            assert command(*arguments, "--lock-wait=0", *cluster.place).returncode == 0
