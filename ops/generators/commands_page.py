"""Writes ``docs/reference/commands.generated.md`` from the commands in ``ops/commands``.

Each command gets its usage, its ``--help`` text, and its notes. Notes are extra text that is too long for
``--help``, such as tables and examples. They come from the docstring of the command's module:

- The first paragraph begins with the command, as in ``quorate member``. The page leaves it out.
- The other paragraphs are that command's notes. A line such as ``## member add`` begins the notes of another
  command.
- Notes are Markdown, with links from the root of the repository.
- The tests run every ``console`` block. Use ``sh`` or ``text`` for a block that must not run.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from quorate.ops.cli.app import build
from quorate.ops.cli.program import App, Argument, Command
from quorate.ops.commands.cluster.start import serve
from quorate.ops.generators.help_markdown import help_to_paragraphs, mark_literals, wrap_markdown
from quorate.ops.generators.model import REFERENCE, ROOT, Unsupported
from quorate.ops.generators.page_text import relativize_links, slug
from quorate.primitives.registry import TYPES

USAGE_WIDTH: Final = 88
"""Usage lines longer than this would need a scroll bar on the documentation site."""
HEAD: Final = """# Commands

<!-- `make generated` writes this page from ops/commands/. Edit the docstrings there. -->

Look up any command of `quorate` here, with its options, defaults and examples. `quorate COMMAND --help`
prints the same help. [The command line](cli.md) explains what all commands share: [values](cli.md#values),
[output formats](cli.md#formats), [exit codes](cli.md#exit-codes) and [watching](cli.md#watching).

In the examples, `...` stands for output that varies."""
SETTINGS: Final = "`SETTINGS` are the options of a node: see [Settings](settings.generated.md)."


class SharedOptions(NamedTuple):
    """Options that many commands have. The page explains them once."""

    title: str
    text: str
    samples: Mapping[str, str]
    """The shared options, given by example. Each key is a command that has the options, and each value lists
    their names. The page takes the options' help texts from that command."""

    @property
    def link(self) -> str:
        return f"[{self.title}](#{slug(self.title)})"


COMMON: Final = SharedOptions(
    "Common options",
    "Commands that talk to a cluster have these options. See [how to use them](cli.md#common-options).",
    {"status": "--write --url --context --tls-ca --tls-cert --tls-key --token-file --timeout --wait"},
)
SHARED: Final = (
    COMMON,
    SharedOptions(
        "Options for primitives",
        "In the commands of a type, NAME is the primitive's name, and VALUE is [JSON, text or a "
        "file](cli.md#values). The first write creates the primitive. Give either `--partitions` or "
        "`--pinned`, either `--text` or `--value-as`, and either `--end` or `--prefix`.",
        {
            "map put": "--text --value-as --key-as --partitions --pinned --together --show-position",
            "map get": "--read",
        },
    ),
    SharedOptions(
        "Options for watches",
        "[Watching](cli.md#watching) describes the events. Give either `--key` or `--prefix`.",
        {
            "kv watch": "--key --prefix --initial --previous --position --revision --count",
            "tree watch": "--path",
        },
    ),
)
OMITTED_FROM_USAGE: Final = ("--together", "--read", "--show-position")
"""Options that usage lines omit, because nearly every line would have them. The common options are omitted
too."""
OBVIOUS_ARGUMENTS: Final = {"map put": ("key", "value"), "lock run": ("command",)}
"""Arguments that need no explanation in the commands of primitives. Each key is a sample command, and each
value lists argument names. The page omits an argument if its help text equals the one in the sample
command."""


def files() -> dict[Path, str]:
    program, notes = build(), read_notes()
    sections = {f"{title.removesuffix('s')} commands": names for title, names in program.sections.items()}
    parts = [HEAD, *index(program, sections), "## Shared options"]
    for shared in SHARED:
        parts += [f"### {shared.title}", wrap_markdown(shared.text), "\n".join(items_of(shared))]
    for title, names in sections.items():
        parts.append(f"## {title}")
        for name in names:
            parts += command_section(name, notes)
    if notes:
        raise Unsupported(f"ops/commands has notes for `quorate {min(notes)}`, which is not a command")
    return {REFERENCE / "commands.generated.md": "\n\n".join(parts) + "\n"}


def index(program: App, sections: Mapping[str, list[str]]) -> Iterator[str]:
    """Yields a table of the top-level commands for each section of ``quorate --help``."""
    yield "## Index"
    for title, names in sections.items():
        rows = (
            f"| [`{name}`](#{name}) | {mark_literals(program.describe_command(name))} |" for name in names
        )
        yield "\n".join([f"| [{title}](#{slug(title)}) | Purpose |", "|---|---|", *rows])


def read_notes() -> dict[str, list[str]]:
    """Collects the extra documentation from the module docstrings in ``ops/commands``. Returns its paragraphs
    by command, such as ``"member add"``."""
    notes: dict[str, list[str]] = {}
    for path in sorted((ROOT / "ops" / "commands").rglob("*.py")):
        # Examples have tabs, which `__doc__` loses from Python 3.13 on.
        docstring = ast.get_docstring(ast.parse(path.read_text(encoding="utf-8")), clean=False) or ""
        if title_match := re.match(r"``quorate ([a-z -]+)``", docstring):
            parts = [title_match[1], *re.split(r"(?m)^## (.+)$", docstring.partition("\n\n")[2])]
            for words, text in zip(parts[::2], parts[1::2], strict=True):
                if text.strip():
                    marked = text.strip().replace("```console", "<!-- runnable -->\n```console")
                    notes.setdefault(words, []).append(relativize_links(marked))
    return notes


@cache
def find(words: str) -> App | Command:
    return build().find(words.split())[0]


def command_of(words: str) -> Command:
    command = find(words)
    assert isinstance(command, Command), words
    return command


def command_section(words: str, notes: dict[str, list[str]]) -> Iterator[str]:
    """Yields the paragraphs about a command or a command group. Removes the notes that it uses from
    ``notes``."""
    entry = find(words)
    yield f"{'#' * (2 + len(words.split()))} {words}"
    if isinstance(entry, Command):
        yield from describe_command(entry)
        yield from notes.pop(words, ())
        return
    yield wrap_markdown(mark_literals(entry.help))
    yield wrap_markdown(
        "Commands: " + ", ".join(f"[`{name}`](#{slug(words)}-{name})" for name in entry) + "."
    )
    yield from notes.pop(words, ())
    for name in entry:
        yield from command_section(f"{words} {name}", notes)


def describe_command(command: Command) -> Iterator[str]:
    """Yields the paragraphs with a command's usage, help text and options."""
    options = [
        one
        for one in dict.fromkeys(command.options.values())
        if not (one.bundle and command.function is serve)
    ]
    shared_by_option = {one: shared_items().get(format_item(one)) for one in options}
    unlisted = {
        one for one in options if shared_by_option[one] and (one.bundle or one.names[0] in OMITTED_FROM_USAGE)
    }
    yield f"```sh\n{format_usage(command, [one for one in options if one not in unlisted])}\n```"
    yield from help_to_paragraphs(command.description)
    if command.function is serve:
        yield SETTINGS
    arguments = [one for one in command.arguments if not is_obvious(command, one)]
    if specific := [*arguments, *(one for one in options if not shared_by_option[one])]:
        yield "\n".join(format_item(one) for one in specific)
    links = []
    for shared in SHARED:
        names = [f"`{one.names[0]}`" for one in options if shared_by_option[one] is shared]
        if shared is COMMON and len(names) == len(items_of(COMMON)):
            links.append(f"{shared.link} apply.")
        elif names:
            links.append(f"{shared.link}: {', '.join(names)}.")
    if links:
        yield wrap_markdown(" ".join(links))


def is_obvious(command: Command, argument: Argument) -> bool:
    """Whether the page can omit an argument's help, because the section on options for primitives already
    explains the argument."""
    if all(found.commands != command.path.split()[1] for found in TYPES):
        return False
    return argument.field == "name" or (argument.field, argument.help) in obvious_helps()


@cache
def obvious_helps() -> set[tuple[str, str]]:
    return {
        (one.field, one.help)
        for words, fields in OBVIOUS_ARGUMENTS.items()
        for one in command_of(words).arguments
        if one.field in fields
    }


def format_item(argument: Argument) -> str:
    """Formats an argument or option, with its help and default, as a Markdown list item."""
    if argument.positional:
        name = f"`{argument.usage.strip('[]')}`"
    else:
        *others, last = sorted(argument.names, key=len)
        name = ", ".join(
            f"`{form}`" for form in (*others, last if argument.flag else f"{last} {argument.metavar}")
        )
    text = mark_literals(argument.help)
    if not text:
        raise Unsupported(f"{name} has no help; describe `{argument.field}` in the docstring of its command")
    default = argument.default
    return wrap_markdown(f"- {name}: {text}{f' Default: `{default}`.' if default else ''}", "  ")


def items_of(shared: SharedOptions) -> list[str]:
    return [text for text, owner in shared_items().items() if owner is shared]


@cache
def shared_items() -> dict[str, SharedOptions]:
    """Maps the Markdown list item of each shared option to the section that documents it. A command's option
    counts as shared only if it produces exactly the same list item."""
    items: dict[str, SharedOptions] = {}
    for shared in SHARED:
        for words, names in shared.samples.items():
            command = command_of(words)
            items |= {format_item(command.options[name]): shared for name in names.split()}
    return items


def format_usage(command: Command, options: list[Argument]) -> str:
    """Formats the usage line of a command with its arguments and these options, wrapped at
    ``USAGE_WIDTH``."""
    arguments = [one.usage for one in command.arguments]
    trailing_command = [arguments.pop()] if arguments and arguments[-1].startswith("-- ") else []
    settings = ["[SETTINGS]"] if command.function is serve else []
    lines = [command.path]
    for word in (*arguments, *settings, *usage_options(options), *trailing_command):
        if len(lines[-1]) + len(word) >= USAGE_WIDTH:
            lines.append("   ")
        lines[-1] += f" {word}"
    return "\n".join(lines)


def usage_options(options: list[Argument]) -> Iterator[str]:
    """Yields the options for a usage line, with optional ones in brackets. Mutually exclusive options share
    one pair of brackets."""
    optional: dict[object, list[str]] = {}
    for option in options:
        if option.required:
            yield option.usage
        else:
            text = (
                option.names[0] if option.flag else f"{option.usage} ..." if option.repeats else option.usage
            )
            optional.setdefault(option.group if option.exclusive else option, []).append(text)
    yield from (f"[{' | '.join(choices)}]" for choices in optional.values())
