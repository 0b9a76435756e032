"""Detects whether the running Python was built with profile-guided optimization (PGO).

A Python without PGO, as pyenv builds by default, needs 10 to 20 % more CPU time for the same wheel.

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
"""The compiler options with which gcc and clang apply profile-guided optimization."""


def detect_optimization() -> str:
    """Returns whether the running Python was built with profile-guided optimization: ``OPTIMIZED``,
    ``NOT_OPTIMIZED``, or ``UNKNOWN`` if its build settings do not say."""
    return classify_build(sysconfig.get_config_vars(), sysconfig.get_scheme_names())


def classify_build(settings: Mapping[str, object], schemes: Sequence[str]) -> str:
    """Returns ``OPTIMIZED``, ``NOT_OPTIMIZED`` or ``UNKNOWN`` for a Python with the build variables
    ``settings`` and the installation ``schemes``, both from ``sysconfig``."""
    if settings.get("Py_DEBUG"):
        return NOT_OPTIMIZED
    # Debian and Ubuntu optimize the Python executable. But sysconfig shows the settings of libpython, which
    # these distributions build separately.
    if "deb_system" in schemes:
        return OPTIMIZED
    if settings.get("CONFIG_ARGS") is None:
        return UNKNOWN
    # On conda-forge, CONFIG_ARGS has only quotes.
    options = str(settings["CONFIG_ARGS"]).replace("'", " ").split()
    if "--enable-optimizations" in options or "--enable-optimizations=yes" in options:
        return OPTIMIZED
    flags = f"{settings.get('PY_CORE_CFLAGS')} {settings.get('PY_CFLAGS_NODIST')}"
    return OPTIMIZED if any(option in flags for option in _PROFILE_OPTIONS) else NOT_OPTIMIZED


def describe_interpreter() -> str:
    """Returns the Python version and whether the build is optimized, for example ``3.14.8, optimized``."""
    build_status = detect_optimization()
    return platform.python_version() + ("" if build_status == UNKNOWN else f", {build_status}")


def is_preferred() -> bool:
    """Whether ``make`` should prefer this Python to others. That requires that it is optimized and can run a
    node. It must also have ``ensurepip``, for virtual environments, and the C headers, for the compiled
    wheel. Debian ships those two in separate packages."""
    from importlib.util import find_spec

    return (
        detect_optimization() == OPTIMIZED
        and sys.version_info[:2] == (3, 14)  # The version for which pyproject.toml requires rocksdict.
        and not sysconfig.get_config_var("Py_GIL_DISABLED")
        and find_spec("ensurepip") is not None
        and os.path.exists(os.path.join(sysconfig.get_path("include"), "Python.h"))
    )


if __name__ == "__main__":
    sys.exit(not is_preferred())
