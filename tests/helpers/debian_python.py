"""Installs a Python that can run a node into a Debian root file system, since Debian 12 has none."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

from tests.helpers.devprocess import ROOT

VERSION: Final = (ROOT / ".python-version").read_text().strip()


def install_python(root: Path, prefix: str) -> None:
    """Installs conda-forge's build with micromamba. It runs at ``prefix`` inside ``root``."""
    place = (f"--prefix={root}{prefix}", f"--relocate-prefix={prefix}", "--always-copy")
    source = ("--override-channels", "--channel=conda-forge", f"python={VERSION}")
    subprocess.run(["micromamba", "create", "--quiet", "--yes", *place, *source], check=True)
