"""Generates static declarations for each primitive type, so that type checkers and editors can see them.

For each type, it writes the client method that opens a handle, such as ``client.map()``. That method takes
the same options as the handle's ``__init__``. It also writes the imports of the type's public names into
``quorate``.
"""

from __future__ import annotations

import ast
import builtins
from pathlib import Path
from typing import Final

import quorate
from quorate.ops.generators.model import ROOT, Unsupported, constructor
from quorate.ops.generators.source_text import import_line, method, source
from quorate.primitives.registry import TYPES, PrimitiveType, load_handle_class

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
IMPORTED_NAMES: Final = ("Duration", "LINEARIZABLE", "ReadLevel", "TypeForm", "UNTYPED")
"""The names that the generated file imports. The annotation and the default of a handle's option may use only
these names and built-ins."""


def files() -> dict[Path, str]:
    return {
        ROOT / "router" / "client" / "openers_generated.py": openers_module(),
        ROOT / "quorate" / "_names_generated.py": names_module(),
    }


def opener_source(type_info: PrimitiveType) -> str:
    """Returns the source of the client method that opens a handle of this type, such as ``client.map()``."""
    parameters_of_init = constructor(load_handle_class(type_info.name)).parameters
    name_parameter = [one for one in parameters_of_init if one.kind == "positional"][-1]
    default = "" if name_parameter.default is None else f" = {source(name_parameter.default)}"
    parameters = ["self", f"name: str{default}", "*", "namespace: str | None = None"]
    arguments = [f'"{type_info.name}"', "name", "namespace=namespace"]
    for parameter in parameters_of_init:
        if parameter.kind == "keyword":
            if parameter.annotation is None:
                raise Unsupported(f"{type_info.handle}.__init__: {parameter.name} has no annotation")
            for part in (parameter.annotation, parameter.default):
                _check_names(type_info, part)
            text = f"{parameter.name}: {source(parameter.annotation)}"
            parameters.append(text if parameter.default is None else f"{text} = {source(parameter.default)}")
            arguments.append(f"{parameter.name}={parameter.name}")
    noun = type_info.name.replace("_", " ")
    text = f'        """The {noun} ``name``; see :class:`~quorate.{type_info.handle}`."""\n'
    variables = ", ".join(_type_variables(type_info))
    return_type = f"{type_info.handle}[{variables}]" if variables else type_info.handle
    body = f'return cast("{return_type}", self.open({", ".join(arguments)}))'
    return method(type_info.name, parameters, return_type, text, body)


def _type_variables(type_info: PrimitiveType) -> list[str]:
    """The names of the handle's type variables."""
    return [one.__name__ for one in getattr(load_handle_class(type_info.name), "__parameters__", ())]


def _check_names(type_info: PrimitiveType, expression: ast.expr | None) -> None:
    allowed = (*IMPORTED_NAMES, *_type_variables(type_info))
    for node in ast.walk(expression) if expression is not None else ():
        if isinstance(node, ast.Name) and node.id not in allowed and not hasattr(builtins, node.id):
            names = ", ".join(IMPORTED_NAMES)
            raise Unsupported(f"{type_info.handle}.__init__ uses {node.id}; use only {names} and built-ins")


def openers_module() -> str:
    """Returns the source of the module that has the opener methods of all registered types."""
    imports = sorted(
        f"    {import_line(info.module, [info.handle, *(set(_type_variables(info)) - {'V'})])}\n"
        for info in TYPES
    )
    return OPENERS_HEAD.format(imports="".join(imports)) + "".join(
        opener_source(type_info) for type_info in TYPES
    )


def names_module() -> str:
    """Returns the source of the module that imports all public names, in ruff's order: constants first."""
    module_by_name = quorate._WHERE
    names = sorted(module_by_name, key=lambda name: (module_by_name[name], not name.isupper(), name))
    return f"{PACKAGE_HEAD}\n\n" + "".join(
        f"from {module_by_name[name]} import {name} as {name}\n" for name in names
    )
