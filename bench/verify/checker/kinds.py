"""All kinds of objects in histories: one for each module in ``models``, plus watches."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from quorate.bench.verify.checker import models
from quorate.bench.verify.checker.calls import READ_LEVELS
from quorate.bench.verify.checker.kind import Kind, Shape

KIND_BY_TYPE: Final[dict[str, Kind]] = {
    module_info.name: import_module(f"{models.__name__}.{module_info.name}").KIND
    for module_info in iter_modules(models.__path__)
}
"""Each kind, by the name of its type in ``quorate.primitives.registry``."""
KINDS: Final[dict[str, Kind]] = {kind.name: kind for kind in KIND_BY_TYPE.values()}
"""Each kind, by the name that histories use for it."""
OPERATIONS: Final[dict[str, Mapping[str, Shape]]] = {
    **{name: kind.operations for name, kind in KINDS.items()},
    "watch": {"open": Shape(1, 2), "next": Shape(0, 0)},
}
"""The signature of each operation, by the name of the kind and then of the operation."""


def find_call_error(kind: str, op: str, args: list[object], read: str | None) -> str | None:
    """Returns the reason why a call is malformed, or None if it is valid."""
    shapes = OPERATIONS.get(kind)
    if shapes is None:
        return f"unknown kind {kind!r}: one of {', '.join(OPERATIONS)}"
    shape = shapes.get(op)
    if shape is None:
        return f"unknown operation {op!r} of a {kind}: one of {', '.join(shapes)}"
    if not shape.least <= len(args) <= shape.most:
        wanted = str(shape.least) if shape.least == shape.most else f"{shape.least} to {shape.most}"
        return f"{kind} {op} takes {wanted} argument{'' if wanted == '1' else 's'}, not {len(args)}"
    if read is not None and read not in READ_LEVELS:
        return f"unknown read level {read!r}: one of {', '.join(READ_LEVELS)}"
    if read is not None and not shape.is_query:
        return f"{kind} {op} is no query and has no read level"
    return None
