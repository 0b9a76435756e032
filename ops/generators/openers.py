"""Writes the parts of each registered type that type checkers and editors need.

Those parts are the type's method on a client, with the options of the handle's ``__init__``, and the type's
names in ``quorate``.
"""

from __future__ import annotations

import ast
import builtins
from pathlib import Path
from typing import Final

import quorate
from quorate.ops.generators.model import ROOT, Unsupported, constructor
from quorate.ops.generators.source_text import import_line, method, source
from quorate.primitives.registry import TYPES, PrimitiveType, handle

OPENERS_HEAD: Final = '''\
"""A client's method for each type. Do not edit: ``make generated`` writes it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from quorate.primitives.handles.handle import LINEARIZABLE, Handle, ReadLevel
from quorate.primitives.handles.values import UNTYPED, V
from quorate.primitives.wire.durations import Duration

if TYPE_CHECKING:
    from typing_extensions import TypeForm

{imports}

class TypedOpeners:
    """One method for each type, which returns a handle."""

    open: Callable[..., Handle]
'''
PACKAGE_HEAD: Final = '"""The public names, for type checkers. Do not edit: ``make generated`` writes it."""'
IMPORTED: Final = ("Duration", "LINEARIZABLE", "ReadLevel", "TypeForm", "UNTYPED")
"""The names that options may use besides built-ins, since the generated file imports them."""


def files() -> dict[Path, str]:
    return {
        ROOT / "router" / "client" / "openers_generated.py": openers(),
        ROOT / "quorate" / "_names_generated.py": package(),
    }


def opener(found: PrimitiveType) -> str:
    """Returns the source of the client method that opens a handle of this type, such as ``client.map()``."""
    given = constructor(handle(found.name)).parameters
    name = [one for one in given if one.kind == "positional"][-1]
    usual = "" if name.default is None else f" = {source(name.default)}"
    parameters = ["self", f"name: str{usual}", "*", "namespace: str | None = None"]
    arguments = [f'"{found.name}"', "name", "namespace=namespace"]
    for one in given:
        if one.kind == "keyword":
            if one.annotation is None:
                raise Unsupported(f"{found.handle}.__init__: {one.name} has no annotation")
            for part in (one.annotation, one.default):
                _check_names(found, part)
            text = f"{one.name}: {source(one.annotation)}"
            parameters.append(text if one.default is None else f"{text} = {source(one.default)}")
            arguments.append(f"{one.name}={one.name}")
    noun = found.name.replace("_", " ")
    text = f'        """The {noun} ``name``; see :class:`~quorate.{found.handle}`."""\n'
    variables = ", ".join(_variables(found))
    returned = f"{found.handle}[{variables}]" if variables else found.handle
    body = f'return cast("{returned}", self.open({", ".join(arguments)}))'
    return method(found.name, parameters, returned, text, body)


def _variables(found: PrimitiveType) -> list[str]:
    """The names of the handle's type variables."""
    return [one.__name__ for one in getattr(handle(found.name), "__parameters__", ())]


def _check_names(found: PrimitiveType, part: ast.expr | None) -> None:
    allowed = (*IMPORTED, *_variables(found))
    for node in ast.walk(part) if part is not None else ():
        if isinstance(node, ast.Name) and node.id not in allowed and not hasattr(builtins, node.id):
            names = ", ".join(IMPORTED)
            raise Unsupported(f"{found.handle}.__init__ uses {node.id}; use only {names} and built-ins")


def openers() -> str:
    """Returns the source of the module that has the opener methods of all registered types."""
    imports = sorted(
        f"    {import_line(found.module, [found.handle, *(set(_variables(found)) - {'V'})])}\n"
        for found in TYPES
    )
    return OPENERS_HEAD.format(imports="".join(imports)) + "".join(opener(found) for found in TYPES)


def package() -> str:
    """Returns the source of the module that imports all public names, in ruff's order: constants first."""
    where = quorate._WHERE
    names = sorted(where, key=lambda name: (where[name], not name.isupper(), name))
    return f"{PACKAGE_HEAD}\n\n" + "".join(f"from {where[name]} import {name} as {name}\n" for name in names)
