"""Formats the plain-text help for a command or a group of commands."""

from __future__ import annotations

import ast
import inspect
import shutil
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import is_dataclass
from itertools import pairwise
from textwrap import dedent, wrap
from typing import Any, Final

from quorate.ops.cli.program import App, Argument, Command, Group

WIDTH_MAX: Final = 100
_NAME_WIDTH_MAX: Final = 26
"""The maximum width of the column of names. A longer name has its help text on the next line."""


def help_of(found: App | Command, path: str) -> str:
    """Returns the help text of the command or group ``found``. ``path`` is its full name."""
    width = min(shutil.get_terminal_size().columns, WIDTH_MAX)
    parts = _format_group(found, path, width) if isinstance(found, App) else _format_command(found, width)
    return "\n\n".join(parts) + "\n"


def _format_group(app: App, path: str, width: int) -> Iterator[str]:
    yield f"Usage: {path} COMMAND ..."
    yield "\n".join(wrap(app.help, width))
    names_width = _column_width(app)
    for section, names in app.sections.items():
        yield _format_section(
            section, "", [(name, app.describe_command(name)) for name in names], width, names_width
        )
    if app.notes:
        yield "\n".join(wrap(app.notes, width))
    yield f"'{path} COMMAND --help' explains a command."


def _format_command(command: Command, width: int) -> Iterator[str]:
    text, _ = read_doc(command.function.__doc__ or "")
    helps = helps_of(command)
    yield f"Usage: {command.usage.replace(command.path, f'{command.path} [OPTIONS]', 1)}"
    yield from ("\n".join(wrap(paragraph, width)) for paragraph in text.split("\n\n"))
    groups: dict[Group, list[tuple[str, str]]] = {}
    for argument in dict.fromkeys([*command.arguments, *command.options.values()]):
        names = argument.metavar if argument.positional else ", ".join(sorted(argument.names, key=len))
        value = "" if argument.positional or argument.flag else f" {argument.metavar}"
        default = default_of(argument)
        row = f"{names}{value}", helps.get(argument.field, "") + (f" Default: {default}" if default else "")
        if row[1]:
            groups.setdefault(argument.group, []).append(row)
    for group in sorted(groups, key=lambda group: group.sort_key):
        rows = groups[group]
        yield _format_section(group.name, group.help, rows, width, _column_width(names for names, _ in rows))


def helps_of(command: Command) -> dict[str, str]:
    """Returns the help text of each of the command's arguments and options, keyed by parameter name."""
    _, helps = read_doc(command.function.__doc__ or "")
    for options_class in command.bundles.values():
        helps.update(_fields(options_class))
    return helps


def default_of(one: Argument) -> str:
    """Returns an argument's default value as help shows it, or an empty string if it is not worth showing."""
    if one.required or one.many or one.flag or one.show_default is False or one.default in (None, "", ()):
        return ""
    return one.show_default(one.default) if callable(one.show_default) else str(one.default)


def _column_width(names: Iterable[str]) -> int:
    """Returns the width of a column with these names, ignoring names longer than ``_NAME_WIDTH_MAX``."""
    return max((len(name) for name in names if len(name) <= _NAME_WIDTH_MAX), default=_NAME_WIDTH_MAX)


def _format_section(
    title: str, help: str, rows: Sequence[tuple[str, str]], width: int, names_width: int
) -> str:
    lines = [f"{title}:" if not help else f"{title} ({help}):"]
    for names, text in rows:
        wrapped = wrap(text, max(20, width - names_width - 4)) or [""]
        if len(names) > names_width:
            lines.append(f"  {names}")
            names = ""
        lines += [
            f"  {'' if index else names:{names_width}}  {part}".rstrip() for index, part in enumerate(wrapped)
        ]
    return "\n".join(lines)


def read_doc(doc: str) -> tuple[str, dict[str, str]]:
    """Splits a docstring into its text and the help for each parameter."""
    text, _, section = inspect.cleandoc(doc).partition("\nParameters\n")
    helps: dict[str, str] = {}
    name = ""
    for line in section.splitlines()[1:]:
        if line.startswith(" "):
            helps[name] = f"{helps[name]} {line.strip()}".strip()
        elif line:
            name = line
            helps[name] = ""
    return text.strip(), helps


def _fields(options_class: type[Any]) -> dict[str, str]:
    """Returns the docstring of each field of an options dataclass, including inherited fields."""
    body = ast.parse(dedent(inspect.getsource(options_class))).body[0]
    assert isinstance(body, ast.ClassDef)
    base = options_class.__mro__[1]
    docs = _fields(base) if is_dataclass(base) else {}
    for field, text in pairwise(body.body):
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr):
            docs[ast.unparse(field.target)] = " ".join(str(ast.literal_eval(text.value)).split())
    return docs
