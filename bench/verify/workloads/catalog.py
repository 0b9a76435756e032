"""All workloads by name. To add a workload, put its module in this folder."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from quorate.bench.verify import workloads
from quorate.bench.verify.workloads.workload import Workload


def workloads_of(module: str) -> Iterator[type[Workload]]:
    """The workloads that a module of this folder defines. Raises ModuleNotFoundError."""
    found = import_module(f"{workloads.__name__}.{module}")
    for one in vars(found).values():
        if isinstance(one, type) and issubclass(one, Workload) and one.__module__ == found.__name__:
            yield one


WORKLOADS: Final[dict[str, type[Workload]]] = {
    one.NAME: one
    for module in iter_modules(workloads.__path__)
    if module.name not in ("catalog", "workload")
    for one in workloads_of(module.name)
}
