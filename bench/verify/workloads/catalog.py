"""All workloads by name. To add a workload, put its module in this folder."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from quorate.bench.verify import workloads
from quorate.bench.verify.workloads.workload import Workload


def workloads_of(module: str) -> Iterator[type[Workload]]:
    """Yields the workload classes that a module in this folder defines. Raises ModuleNotFoundError if there
    is no such module."""
    imported = import_module(f"{workloads.__name__}.{module}")
    for member in vars(imported).values():
        if (
            isinstance(member, type)
            and issubclass(member, Workload)
            and member.__module__ == imported.__name__
        ):
            yield member


WORKLOADS: Final[dict[str, type[Workload]]] = {
    workload_class.NAME: workload_class
    for module in iter_modules(workloads.__path__)
    if module.name not in ("catalog", "workload")
    for workload_class in workloads_of(module.name)
}
