"""Has cyclopts format the help for a command or a group of commands."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from inspect import Parameter as Declared
from inspect import Signature
from io import StringIO
from typing import Annotated, Any, Final

import cyclopts
from cyclopts.help import DefaultFormatter, PanelSpec
from rich.box import SIMPLE
from rich.console import Console

from quorate.ops.cli.program import App, Argument, Command, Parameter

WIDTH_MAX: Final = 100


def help_of(found: App | Command, path: str) -> str:
    """Returns the help text of the command or group ``found``. ``path`` is its full name."""
    page = cyclopts.App(
        help_flags=(),
        version_flags=(),
        help_format="plaintext",
        help_formatter=DefaultFormatter(panel_spec=PanelSpec(box=SIMPLE)),
    )
    if isinstance(found, App):
        page.usage, page.help = f"{path} COMMAND ...", found.help
        page.help_epilogue = f"{found.notes}\n\n'{path} COMMAND --help' explains a command.".lstrip()
        for index, (title, names) in enumerate(found.sections.items()):
            section = None if title == "Commands" else cyclopts.Group(title, sort_key=index)
            for place, name in enumerate(names):
                page.command(
                    lambda: None, name, help=found.describe_command(name), group=section, sort_key=place
                )
    else:
        page.usage = found.usage.replace(path, f"{path} [OPTIONS]", 1)
        page.help = "\n\n".join(" ".join(part.split()) for part in found.description.split("\n\n"))
        page.default(_stand_in(found))
    text = StringIO()
    width = min(shutil.get_terminal_size().columns, WIDTH_MAX)
    page.help_print([], console=Console(file=text, width=width, color_system=None, markup=False, emoji=False))
    plain = re.sub(r"\s*\n\s*\n", "\n\n", re.sub(r" +\n", "\n", text.getvalue())).rstrip() + "\n"
    return re.sub(r"(?m)^   (\S.*)$", r"\1:", plain)  # A panel indents its title further than its rows.


def _stand_in(command: Command) -> Callable[[], None]:
    """Returns a function whose parameters cyclopts shows as the manual does. For the command's own function,
    it would show Python's names and types, and keep the line ends of the docstring."""

    def function() -> None: ...

    # inspect honours this attribute, which the type stubs of functions lack.
    function.__signature__ = Signature([_declare(one) for one in command.parameters])  # type: ignore[attr-defined]
    return function


def _declare(one: Argument) -> Declared:
    shown = Parameter(
        name=one.usage.removeprefix("-- ") if one.positional else one.names,
        metavar=None if one.positional else one.metavar,
        help=one.help,
        group=one.group,
        show_default=one.default or False,
        negative=(),
    )
    kind = Declared.POSITIONAL_ONLY if one.positional else Declared.KEYWORD_ONLY
    hint: Any = Annotated[bool if one.flag else str, shown]
    return Declared(one.field, kind, default=None, annotation=hint)
