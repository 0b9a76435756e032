"""Says which modules belong to the project of a user's state machine, and which to libraries.

After each call, only the project's constants are restored; see ``constants.py``.
"""

from __future__ import annotations

import sys
from functools import cache
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from pathlib import Path
from typing import Final

_LIBRARY_FOLDERS: Final = frozenset(("dist-packages", "site-packages"))


def is_builtin(module: str) -> bool:
    """Whether a module is part of Python or of Quorate."""
    top_package = module.partition(".")[0]
    return top_package == "quorate" or top_package in sys.stdlib_module_names


def project_spec(module: str, home: str) -> ModuleSpec | None:
    """Returns the spec of ``module`` if it belongs to the same project as the module ``home``, and otherwise
    None."""
    top_package = module.partition(".")[0]
    if is_builtin(module) or top_package in ("", "__main__"):
        return None
    spec = getattr(sys.modules[module], "__spec__", None) if module in sys.modules else find_spec(module)
    if spec is None or top_package == home.partition(".")[0]:
        return spec
    locations = [spec.origin] if spec.origin else spec.submodule_search_locations or []
    is_local = any(_LIBRARY_FOLDERS.isdisjoint(Path(one).parts) for one in locations)
    return spec if is_local or top_package in _installed_with(home.partition(".")[0]) else None


@cache
def _installed_with(package: str) -> set[str]:
    """Returns the top-level packages and modules of the distribution that provides ``package``."""
    # Imported lazily: it is slow to load, and only nodes need it.
    from importlib.metadata import packages_distributions

    distributions = packages_distributions()
    return {
        name
        for name, providers in distributions.items()
        if set(providers) & set(distributions.get(package, ()))
    }
