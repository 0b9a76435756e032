"""Writes what type checkers and editors need to know of each registered type, for ``make generated``.

That is its method in ``openers.py``, with the options of the handle's ``__init__``, and its names in
``quorate/__init__.py``.
"""

from __future__ import annotations

import ast
import builtins
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from quorate.primitives.registry import TYPES, PrimitiveType, handle
from quorate.router.blocking.generator import module_of
from quorate.router.blocking.source_text import method, source

OPENERS: Final = Path(__file__).with_name("openers.py")
PACKAGE: Final = Path(__file__).resolve().parents[2] / "quorate" / "__init__.py"
MARK: Final = "    # --- One method for each type, written by openers_writer.py"
KNOWN: Final = ("LINEARIZABLE", "ReadLevel")
"""What options may name besides Python's own types: ``openers.py`` imports it."""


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
    text = f'        """The {noun} ``name``; see :class:`~{found.module}.{found.handle}`."""\n'
    body = f'return cast("{found.handle}", self.open({", ".join(arguments)}))'
    return method(found.name, parameters, found.handle, text, body)


def _check_names(found: PrimitiveType, part: ast.expr | None) -> None:
    for node in ast.walk(part) if part is not None else ():
        if isinstance(node, ast.Name) and node.id not in KNOWN and not hasattr(builtins, node.id):
            raise ValueError(
                f"{found.handle}.__init__ names {node.id}; options may name {', '.join(KNOWN)} and built-ins"
            )


def openers(text: str) -> str:
    """``openers.py`` with the methods of all registered types."""
    lines = [f"from {found.module} import {found.handle}" for found in TYPES]
    head = _with_imports(text[: text.index(MARK)], lines)
    rule = f"{MARK} ".ljust(110, "-")
    return f"{head}{rule}\n{''.join(opener(found) for found in TYPES)}"


def package(text: str) -> str:
    """``quorate/__init__.py`` with the names of all registered types."""
    return _with_imports(text, (
        f"from {found.module} import {name} as {name}"
        for found in TYPES for name in (found.handle, *found.exports)
    ))


def _with_imports(text: str, lines: Iterable[str]) -> str:
    """Replaces the imports from registered types' modules in the block for type checkers."""
    start = text.index("if TYPE_CHECKING:")
    start = text.index("\n", start) + 1
    end = text.index("\n\n", start) + 1
    modules = {found.module for found in TYPES}
    kept = [line.strip() for line in text[start:end].splitlines() if line.split()[1] not in modules]
    ordered = sorted({*kept, *lines}, key=_place)
    return text[:start] + "".join(f"    {line}\n" for line in ordered) + text[end:]


def _place(line: str) -> tuple[str, bool, str]:
    """Orders imports as ruff does: constants before other names."""
    found = re.match(r"from (\S+) import (\w+)", line)
    assert found is not None, f"one import in each line, please: {line}"
    return found[1], not found[2].isupper(), found[2]


def main() -> None:
    """Writes both files."""
    for path, write in ((OPENERS, openers), (PACKAGE, package)):
        path.write_text(write(path.read_text(encoding="utf-8")), encoding="utf-8")


if __name__ == "__main__":
    main()
