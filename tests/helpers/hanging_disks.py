"""Disks whose syncs hang on demand, for real processes."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

_SOURCE = """
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int held_back(long call, int descriptor) {
    while (access(getenv("HANG_WHILE"), F_OK) == 0) usleep(10000);
    return syscall(call, descriptor);
}
int fsync(int descriptor) { return held_back(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { return held_back(SYS_fdatasync, descriptor); }
"""


def hanging_while(switch: Path) -> dict[str, str]:
    """Environment variables with which a process's syncs hang while the file ``switch`` exists."""
    if sys.platform != "linux" or not shutil.which("cc"):
        pytest.skip("a hanging disk needs Linux and a C compiler")
    library = switch.with_suffix(".so")
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=_SOURCE, text=True, check=True
    )
    return {"LD_PRELOAD": str(library), "HANG_WHILE": str(switch)}
