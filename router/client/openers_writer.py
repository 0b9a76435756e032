"""Writes what type checkers and editors need to know of each registered type, for ``make generated``.

That is its method in ``openers_generated.py``, with the options of the handle's ``__init__``, and its names
in ``quorate/_names_generated.py``.
"""

from __future__ import annotations

import ast
import builtins
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from quorate.primitives.registry import TYPES, PrimitiveType, handle
from quorate.router.blocking.generator import module_of
from quorate.router.blocking.source_text import import_line, method, source

OPENERS: Final = Path(__file__).with_name("openers_generated.py")
PACKAGE: Final = Path(__file__).resolve().parents[2] / "quorate" / "_names_generated.py"
OPENERS_HEAD: Final = '''\
"""A client's method for each type. Do not edit: ``make generated`` writes it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from quorate.primitives.handles.handle import LINEARIZABLE, Handle, ReadLevel
from quorate.primitives.handles.values import UNTYPED, V

if TYPE_CHECKING:
    from typing_extensions import TypeForm

{imports}

class TypedOpeners:
    """One method for each type, which returns a handle."""

    open: Callable[..., Handle]
'''
PACKAGE_HEAD: Final = '"""The public names, for type checkers. Do not edit: ``make generated`` writes it."""'
KNOWN: Final = ("LINEARIZABLE", "ReadLevel", "TypeForm", "UNTYPED")
"""What options may name besides Python's own types: the generated file imports it."""


def opener(found: PrimitiveType) -> str:
    """The method that returns a handle of the type."""
    kind: Any = handle(found.name)
    definer = next(base for base in kind.__mro__ if "__init__" in vars(base))
    members = module_of(definer).node(definer).body
    creator = next(node for node in members if getattr(node, "name", "") == "__init__")
    assert isinstance(creator, ast.FunctionDef)
    usual = f" = {source(creator.args.defaults[-1])}" if creator.args.defaults else ""
    parameters = ["self", f"name: str{usual}", "*", "namespace: str | None = None"]
    arguments = [f'"{found.name}"', "name", "namespace=namespace"]
    for one, default in zip(creator.args.kwonlyargs, creator.args.kw_defaults, strict=True):
        assert one.annotation is not None, f"{found.handle}.__init__: {one.arg} has no type"
        for part in (one.annotation, default):
            _check_names(found, part)
        text = f"{one.arg}: {source(one.annotation)}"
        parameters.append(text if default is None else f"{text} = {source(default)}")
        arguments.append(f"{one.arg}={one.arg}")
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
    known = (*KNOWN, *_variables(found))
    for node in ast.walk(part) if part is not None else ():
        if isinstance(node, ast.Name) and node.id not in known and not hasattr(builtins, node.id):
            raise ValueError(
                f"{found.handle}.__init__ names {node.id}; options may name {', '.join(KNOWN)} and built-ins"
            )


def openers() -> str:
    """The module with the methods of all registered types."""
    imports = sorted(
        f"    {import_line(found.module, [found.handle, *(set(_variables(found)) - {'V'})])}\n"
        for found in TYPES
    )
    return OPENERS_HEAD.format(imports="".join(imports)) + "".join(opener(found) for found in TYPES)


def package() -> str:
    """The module with all public names, in ruff's order: constants first."""
    where = import_module("quorate")._WHERE
    names = sorted(where, key=lambda name: (where[name], not name.isupper(), name))
    return f"{PACKAGE_HEAD}\n\n" + "".join(f"from {where[name]} import {name} as {name}\n" for name in names)


def main() -> None:
    """Writes both files."""
    OPENERS.write_text(openers(), encoding="utf-8")
    PACKAGE.write_text(package(), encoding="utf-8")


if __name__ == "__main__":
    main()
