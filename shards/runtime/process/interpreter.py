"""Whether the Python that runs this was built with optimizations: by a profile of its own tests (PGO).

One without them, as pyenv builds by default, needs a tenth to a fifth more CPU time for the same wheel.

The Makefile runs this file with each Python that it finds, so it imports nothing of Quorate.
"""

from __future__ import annotations

import os
import platform
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from typing import Final

OPTIMIZED: Final = "optimized"
NOT_OPTIMIZED: Final = "not optimized"
UNKNOWN: Final = "unknown"
REMEDY: Final = (
    "it needs 10 to 20 % more CPU time than one built with --enable-optimizations: use the Python of "
    "your distribution or of conda-forge"
)
_PROFILE_OPTIONS: Final = ("-fprofile-use", "-fprofile-instr-use")
"""The options with which gcc and clang optimize by a profile."""


def optimization() -> str:
    """``OPTIMIZED``, ``NOT_OPTIMIZED``, or ``UNKNOWN`` if this Python does not tell how it was built."""
    return optimization_of(sysconfig.get_config_vars(), sysconfig.get_scheme_names())


def optimization_of(settings: Mapping[str, object], schemes: Sequence[str]) -> str:
    """The same for a Python with these settings of its build, and these installation schemes."""
    if settings.get("Py_DEBUG"):
        return NOT_OPTIMIZED
    # Debian and Ubuntu optimize the program, but install the settings of the library, which they build apart.
    if "deb_system" in schemes:
        return OPTIMIZED
    if settings.get("CONFIG_ARGS") is None:
        return UNKNOWN
    options = str(settings["CONFIG_ARGS"]).replace("'", " ").split()  # conda-forge's have only quotes.
    if "--enable-optimizations" in options or "--enable-optimizations=yes" in options:
        return OPTIMIZED
    flags = f"{settings.get('PY_CORE_CFLAGS')} {settings.get('PY_CFLAGS_NODIST')}"
    return OPTIMIZED if any(option in flags for option in _PROFILE_OPTIONS) else NOT_OPTIMIZED


def description() -> str:
    """For example ``3.11.2, optimized``."""
    found = optimization()
    return platform.python_version() + ("" if found == UNKNOWN else f", {found}")


def is_preferred() -> bool:
    """Whether ``make`` should take this Python before others: it is optimized, it can run a node, and it
    has what virtual environments and the compiled wheel need. Debian packages those parts apart."""
    from importlib.util import find_spec

    return (
        optimization() == OPTIMIZED
        and (3, 11) <= sys.version_info < (3, 15)  # As for rocksdict in pyproject.toml.
        and not sysconfig.get_config_var("Py_GIL_DISABLED")
        and find_spec("ensurepip") is not None
        and os.path.exists(os.path.join(sysconfig.get_path("include"), "Python.h"))
    )


if __name__ == "__main__":
    sys.exit(not is_preferred())
