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

static void hang(void) { while (access(getenv("HANG_WHILE"), F_OK) == 0) usleep(10000); }

int fsync(int descriptor) { hang(); return syscall(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { hang(); return syscall(SYS_fdatasync, descriptor); }
ssize_t pwrite64(int descriptor, const void *data, size_t size, long offset) {
    if (*getenv("HANG_WRITES")) hang();
    return syscall(SYS_pwrite64, descriptor, data, size, offset);
}
"""


def hanging_while(switch: Path, *, writes: bool = False) -> dict[str, str]:
    """Environment variables with which a process's syncs hang while the file ``switch`` exists. With
    ``writes``, its writes in place hang too."""
    if sys.platform != "linux" or not shutil.which("cc"):
        pytest.skip("a hanging disk needs Linux and a C compiler")
    library = switch.with_suffix(".so")
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=_SOURCE, text=True, check=True
    )
    return {"LD_PRELOAD": str(library), "HANG_WHILE": str(switch), "HANG_WRITES": "yes" * writes}
