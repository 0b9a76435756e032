"""Makes public classes report the module from which users import them, in tracebacks, help and pickles."""

from __future__ import annotations

import sys
from typing import Any, Final

_homes: Final[dict[type, str]] = {}


def publish(*kinds: type, module: str = "quorate") -> None:
    """Call it at the end of the file that defines the classes."""
    for kind in kinds:
        _resolve_annotations(kind)
        _homes[kind] = kind.__module__
        kind.__module__ = module


def home(kind: type) -> str:
    """The name of the module that defines a class."""
    return _homes.get(kind, kind.__module__)


def _resolve_annotations(kind: Any) -> None:
    """``typing.get_type_hints``, pydantic and msgspec would look their names up in the public module."""
    annotations, fields = kind.__annotations__, vars(kind).get("__dataclass_fields__", {})
    for name, annotation in annotations.items():
        text = getattr(annotation, "__forward_arg__", annotation)  # Named tuples wrap it.
        if isinstance(text, str):
            annotations[name] = eval(text, vars(sys.modules[kind.__module__]))
            if name in fields:
                fields[name].type = annotations[name]
