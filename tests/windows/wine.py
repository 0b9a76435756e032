"""Installs Windows' CPython and ``quorate-client`` under Wine."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.packaging.outside import CLIENT, build_wheel

VERSION = "3.14"
_MISSING = [name for name in ("wine", "wineserver", "micromamba", "ld") if not shutil.which(name)]
needs_wine = pytest.mark.skipif(bool(_MISSING), reason=f"needs Wine, micromamba and ld; lacks {_MISSING}")


def _run(*command, **variables):
    subprocess.run(list(map(str, command)), env=os.environ | variables, stdin=subprocess.DEVNULL, check=True)


def _make_up_for_wine(home: Path) -> None:
    """Wine 8 lacks two things that Windows has. Neither is Quorate's."""
    # Extensions in Rust need this function. An older one does the same.
    exports = home / "prng.def"
    exports.write_text("LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
    _run("ld", "-m", "i386pep", "--shared", "-e", "0", "-o", home / "bcryptprimitives.dll", exports)
    # By this ioctl, trio looks for layered socket providers.
    io = home / "Lib/site-packages/trio/_core/_io_windows.py"
    io.write_text(io.read_text().replace("WSAIoctls.SIO_BSP_HANDLE_SELECT", "WSAIoctls.SIO_BASE_HANDLE"))


@contextmanager
def windows_python(folder: Path) -> Iterator[tuple[list[str], dict[str, str]]]:
    """Yields the command and the environment that run it. Downloads packages."""
    home = folder / "python"
    conda = ("--override-channels", "--channel", "conda-forge", "--platform", "win-64", f"python={VERSION}")
    _run("micromamba", "create", "--quiet", "--yes", "--prefix", home, *conda, CONDA_OVERRIDE_WIN="10")
    target = ("--target", home / "Lib/site-packages", "--platform", "win_amd64", "--python-version", VERSION)
    # pip evaluates markers for this host, so it would leave out the cffi that trio needs on Windows.
    packages = (build_wheel(folder / "source", CLIENT), "cffi")
    _run(
        sys.executable,
        "-m",
        "pip",
        "install",
        "--quiet",
        "--upgrade",
        "--only-binary=:all:",
        *target,
        *packages,
    )
    _make_up_for_wine(home)
    variables = {
        "WINEPREFIX": str(folder / "prefix"),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree,mshtml=",
        "WINEPATH": f"Z:{home}/Library/bin",
    }
    own = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "QUORATE"))}
    try:
        _run("wine", "winecfg", "-v", "win10", **variables)
        yield ["wine", str(home / "python.exe")], own | variables
    finally:
        # Only the server of this prefix. It may have ended by itself.
        subprocess.run(["wineserver", "-k"], env=own | variables, check=False)
