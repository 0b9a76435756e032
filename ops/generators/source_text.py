"""Lays out the Python source that the generators write."""

from __future__ import annotations

import ast
from typing import Final

WIDTH: Final = 110


def source(node: ast.expr) -> str:
    """Unparses a syntax tree, using double quotes where possible."""
    text = ast.unparse(node)
    return text if '"' in text else text.replace("'", '"')


def import_line(module: str, names: list[str]) -> str:
    """Formats a ``from … import`` statement, on several lines if it is too long for one."""
    ordered = sorted(names, key=lambda name: (not name.isupper() or len(name) == 1, name))
    line = f"from {module} import {', '.join(ordered)}"
    if len(line) > WIDTH:
        line = "\n".join([f"from {module} import (", *(f"    {name}," for name in ordered), ")"])
    return line


def method(name: str, parameters: list[str], returned: str, text: str, body: str) -> str:
    """Formats a method whose docstring is ``text`` and whose body is one statement."""
    head = _format_def(name, parameters, f"{returned}:")
    line = f"        {body}"
    if len(line) > WIDTH:
        start, _, rest = line.partition("(")
        line = f"{start}(\n{fill_lines(_split_arguments(rest[:-1]), 12)}\n        )"
    return f"\n{head}\n{text}{line}\n"


def overload(name: str, parameters: list[str], return_type: str) -> str:
    """Formats one ``@overload`` signature of a method."""
    return f"\n    @overload\n{_format_def(name, parameters, f'{return_type}: ...')}"


def _format_def(name: str, parameters: list[str], end: str) -> str:
    head = f"    def {name}({', '.join(parameters)}) -> {end}"
    return head if len(head) <= WIDTH else f"    def {name}(\n{fill_lines(parameters, 8)}\n    ) -> {end}"


def _split_arguments(arguments: str) -> list[str]:
    tree = ast.parse(f"f({arguments})", mode="eval").body
    assert isinstance(tree, ast.Call)
    keyword_prefixes = [f"{one.arg}=" if one.arg else "**" for one in tree.keywords]
    return [
        *map(source, tree.args),
        *(name + source(one.value) for name, one in zip(keyword_prefixes, tree.keywords, strict=True)),
    ]


def fill_lines(parts: list[str], indent: int) -> str:
    """Packs parameters or arguments into as few lines as possible. If a part is too long for one line, it
    must be a function call, and its arguments are wrapped in turn."""
    for index, part in enumerate(parts):
        if indent + len(part) + 1 > WIDTH:
            start, _, rest = part.partition("(")
            parts[index] = f"{start}(\n{fill_lines(_split_arguments(rest[:-1]), indent + 4)}\n{' ' * indent})"
    lines = [" " * indent + parts[0]]
    for part in parts[1:]:
        if "\n" in part or len(lines[-1]) + len(part) + 3 > WIDTH:
            lines[-1] += ","
            lines.append(" " * indent + part)
        else:
            lines[-1] += f", {part}"
    return "\n".join(lines)
