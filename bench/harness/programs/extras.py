"""Packages that some measurements need, and that a plain installation lacks."""

from __future__ import annotations

from importlib.util import find_spec


def require(program: str, module: str, extra: str) -> None:
    """Ends the program with one line if ``module`` is missing. The extra ``extra`` of Quorate has it."""
    if find_spec(module) is None:
        raise SystemExit(f"{program} needs the module {module}; pip install 'quorate[{extra}]' installs it")
