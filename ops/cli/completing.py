"""Finds what could come next on a command line, from the description of the commands.

It works on the words before the cursor and the typed part of the current word. zsh and fish pass split words
and quote what they insert. bash passes the line, and gets what to insert with its quotes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from quorate.ops.cli.app import GLOBAL_OPTIONS
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.helptext import helps_of
from quorate.ops.cli.program import App, Argument, Command, is_option, summary
from quorate.primitives.registry import TYPES

_COMMAND_FOLLOWS: Final = "-- "
"""The prefix of the placeholder that stands for another program's command line."""
_NAME: Final = "name"
"""The argument that names a primitive, in the commands of a type."""
_TYPES: Final = {found.commands: found.name for found in TYPES}
_SAFE: Final = frozenset("_@%+=:,./-")
"""Punctuation that means nothing to bash, wherever it stands in a word."""


class Word(NamedTuple):
    """A word that could come next."""

    text: str
    help: str = ""


@dataclass
class Offer:
    """The completions for the next word."""

    words: list[Word] = field(default_factory=list)
    files: bool = False
    """Whether a file or another program is expected."""
    names_of: str = ""
    """The kind of name that belongs here, if any: "node", "user", "primitive", a type, or the like."""
    before: str = ""
    """The part of the current word before the value: ``--url=``."""
    options: dict[str, str] = field(default_factory=dict)
    """Values of the options before the cursor, by field."""


def offer(program: App, words: Sequence[str], current: str) -> Offer:
    """Returns the completions for the word ``current``, which follows ``words``. They are not filtered by the
    prefix typed so far."""
    words = list(words[1:] if words[:1] == ["help"] else words)
    app, command, rest = program, Command(_bare, program.name), []
    while words:
        word = words.pop(0)
        if word in GLOBAL_OPTIONS:
            rest += [word, *words[:1]]
            del words[:1]
        elif is_option(word):
            rest.append(word)
        elif word not in app:
            return Offer()
        else:
            found = app.open(word)
            if not isinstance(found, App):
                offered = _in_command(Command(found, word), [*rest, *words], current)
                if offered.names_of == _NAME:
                    offered.names_of = _TYPES.get(app.name, "")
                return offered
            app = found
    offered = _in_command(command, rest, current)
    if not offered.words and not offered.files and not offered.names_of and not is_option(current):
        offered.words = [Word(name, app.about(name)) for name in app]
    return offered


def _bare(*, common: CommonOptions) -> None:
    """A command with only the common options. Completion uses it until the real command's name is typed."""


def _in_command(command: Command, words: Sequence[str], current: str) -> Offer:
    offered = Offer()
    given: list[Argument] = []
    position, is_verbatim = 0, False
    pending: Argument | None = None
    for word in words:
        if pending is not None:
            offered.options[pending.field] = word
            pending = None
        elif word == "--" and not is_verbatim:
            is_verbatim = True
        elif is_verbatim or not is_option(word):
            position += 1
        else:
            name, text = command.split(word)
            option = command.options.get(name)
            if option is not None:
                given.append(option)
                if text is not None:
                    offered.options[option.field] = text
                elif not option.flag:
                    pending = option
    if pending is not None:
        _add_values(offered, pending)
    elif is_verbatim or not current.startswith("-"):
        _add_arguments(offered, command, position, is_verbatim=is_verbatim)
    elif "=" in current:
        name, _ = command.split(current)
        if name in command.options:
            offered.before = f"{current.partition('=')[0]}="
            _add_values(offered, command.options[name])
    else:
        offered.words = list(_option_names(command, given))
    return offered


def _add_arguments(offered: Offer, command: Command, position: int, *, is_verbatim: bool) -> None:
    if position >= len(command.arguments) and not (command.arguments and command.arguments[-1].many):
        return
    one = command.arguments[min(position, len(command.arguments) - 1)]
    if one.metavar.startswith(_COMMAND_FOLLOWS):
        offered.files = is_verbatim
        offered.words = [] if is_verbatim else [Word("--", "then a command")]
    else:
        _add_values(offered, one)


def _add_values(offered: Offer, one: Argument) -> None:
    offered.words = [Word(choice) for choice in one.choices]
    offered.files = one.type is Path or one.metavar in ("DIR", "FILE")
    offered.names_of = one.offers or (_NAME if one.positional and one.field == _NAME else "")


def _option_names(command: Command, given: Sequence[Argument]) -> Iterator[Word]:
    helps = helps_of(command)
    exclusive = {one.group for one in given if one.group.exclusive}
    for one in dict.fromkeys(command.options.values()):
        if (one not in given and one.group not in exclusive) or one.repeats:
            yield Word(max(one.names, key=len), helps.get(one.field, "").partition(". ")[0].removesuffix("."))
    yield Word("--help", summary(_help))


def _help() -> None:
    """Explain the command."""


# --- bash -------------------------------------------------------------------------------------------------


class Line(NamedTuple):
    """A line of bash up to the cursor."""

    words: list[str]
    """The words, without their quotes. The last one is the current word."""
    state: str
    """The quoting state at the cursor: the open quote character if any, followed by a backslash if the line
    ends with one."""


def read_line(line: str) -> Line:
    """Splits a line as bash does, but expands nothing."""
    words, state = [""], ""
    is_word = False
    for character in line:
        quote = state[:1] if state[:1] != "\\" else ""
        if state.endswith("\\"):
            if quote and character not in '"\\$`':
                words[-1] += "\\"
            words[-1] += character
            state = quote
        elif character == "\\" and quote != "'":
            state, is_word = f"{quote}\\", True
        elif quote:
            state = "" if character == quote else quote
            words[-1] += "" if character == quote else character
        elif character in "'\"":
            state, is_word = character, True
        elif not character.isspace():
            words[-1] += character
            is_word = True
        elif is_word:
            words.append("")
            is_word = False
    return Line(words, state)


def quoted(text: str, state: str) -> str:
    """Returns ``text`` escaped for insertion in bash, where ``state`` is the quoting state at the cursor."""
    if state.endswith("\\"):
        return text[:1] + quoted(text[1:], state[:-1])
    if state == "'":
        return text.replace("'", "'\\''")
    if state == '"':
        # Inside double quotes, bash cannot escape an exclamation mark from history expansion, so close the
        # quotes around it.
        escaped = "".join(f"\\{one}" if one in '"\\$`' else one for one in text)
        return escaped.replace("!", '"\\!"')
    return "".join(one if one.isalnum() or one in _SAFE or not one.isascii() else f"\\{one}" for one in text)
