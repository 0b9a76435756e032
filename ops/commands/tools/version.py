"""``quorate version``: prints the version details that a bug report needs.

The output also has the versions of Python, the system and the main libraries, and the installation's
directory. `python_build` is `unknown` if Python does not report how it was built. See
[how to get an optimized Python](docs/start/install.md#install-for-production). `quorate --version` prints
only the version number.
"""

from __future__ import annotations

import platform
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Final

from quorate.ops.cli.arguments import GlobalFormat
from quorate.ops.cli.output import write_record
from quorate.primitives.version import VERSION
from quorate.primitives.wire import codec
from quorate.shards.runtime.process.interpreter import detect_optimization

_PACKAGES: Final = ("trio", "anyio", "rocksdict", "cbor2", "msgspec")
"""Dependencies whose versions can affect Quorate's behaviour."""


def show_version(*, write: GlobalFormat = "table") -> None:
    """Print the installed version, whether its core is compiled, and what it runs on.

    `python_build` is `not optimized` for a Python that was built without `--enable-optimizations`. Nodes and
    clients need 10 to 20 % more CPU time on it.

    Parameters
    ----------
    write
        Output format.
    """
    write_record(write, versions())


def versions() -> dict[str, str | None]:
    """Returns the versions of Quorate, Python, the system and the main libraries, and the installation's
    directory."""
    file = Path(codec.__file__)
    return {
        "quorate": VERSION,
        "core": "interpreted" if file.suffix == ".py" else "compiled",
        "python": f"{platform.python_implementation()} {platform.python_version()}",
        "python_build": detect_optimization(),
        "system": platform.platform(),
        **{name: _package_version(name) for name in _PACKAGES},
        "directory": str(file.parents[2]),
    }


def _package_version(package: str) -> str | None:
    try:
        return version(package)
    except PackageNotFoundError:
        return None
