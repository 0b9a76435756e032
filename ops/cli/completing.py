"""Computes shell completions from the definitions of the commands.

The inputs are the words before the cursor and the typed part of the current word. zsh and fish split the line
into words themselves, and quote the completions themselves. bash passes the raw line, and expects completions
that are already quoted.

cyclopts can write completion scripts, but they hold a copy of all commands, and so go stale with an upgrade.
Installed scripts call ``quorate completion next`` instead, and cyclopts has no public call that answers it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from quorate.ops.cli.app import GLOBAL_OPTIONS
from quorate.ops.cli.common import DEFAULTS, CommonOptions
from quorate.ops.cli.program import App, Argument, Command
from quorate.primitives.registry import TYPES

_COMMAND_FOLLOWS: Final = "-- "
"""The prefix of the placeholder that stands for another program's command line."""
_NAME_ARGUMENT: Final = "name"
"""The name of the argument that holds a primitive's name, in the commands of each primitive type."""
_TYPE_BY_COMMAND_GROUP: Final = {type_info.commands: type_info.name for type_info in TYPES}
_SAFE_PUNCTUATION: Final = frozenset("_@%+=:,./-")
"""Punctuation that never needs escaping in a bash word."""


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
    """The kind of name that is expected at the cursor, such as "node", "user", "primitive" or a primitive
    type. Empty if no name is expected."""
    before: str = ""
    """The part of the current word that precedes the value, such as ``--url=``."""
    options: dict[str, str] = field(default_factory=dict)
    """The values of the options that were typed before the cursor, keyed by parameter name."""


def offer(program: App, words: Sequence[str], current: str) -> Offer:
    """Returns the completions for the word ``current``, which follows ``words``. The completions are not
    filtered by the prefix typed so far."""
    words = list(words[1:] if words[:1] == ["help"] else words)
    app, command, rest = program, Command(_placeholder_command, program.name), []
    while words:
        word = words.pop(0)
        if word in GLOBAL_OPTIONS:
            rest += [word, *words[:1]]
            del words[:1]
        elif _is_option(word):
            rest.append(word)
        elif word not in app:
            return Offer()
        else:
            target = app.open(word)
            if not isinstance(target, App):
                completions = _complete_in_command(Command(target, word), [*rest, *words], current)
                if completions.names_of == _NAME_ARGUMENT:
                    completions.names_of = _TYPE_BY_COMMAND_GROUP.get(app.name, "")
                return completions
            app = target
    completions = _complete_in_command(command, rest, current)
    if (
        not completions.words
        and not completions.files
        and not completions.names_of
        and not _is_option(current)
    ):
        completions.words = [Word(name, app.describe_command(name)) for name in app]
    return completions


def _placeholder_command(*, common: CommonOptions = DEFAULTS) -> None:
    """A command with only the common options. Completion uses it until the real command's name is typed."""


def _complete_in_command(command: Command, words: Sequence[str], current: str) -> Offer:
    completions = Offer()
    used_options: list[Argument] = []
    position, is_verbatim = 0, False
    pending: Argument | None = None
    for word in words:
        if pending is not None:
            completions.options[pending.field] = word
            pending = None
        elif word == "--" and not is_verbatim:
            is_verbatim = True
        elif is_verbatim or not _is_option(word):
            position += 1
        else:
            name, sign, text = word.partition("=")
            option = command.options.get(name)
            if option is not None:
                used_options.append(option)
                if sign:
                    completions.options[option.field] = text
                elif not option.flag:
                    pending = option
    if pending is not None:
        _add_values(completions, pending)
    elif is_verbatim or not current.startswith("-"):
        _add_arguments(completions, command, position, is_verbatim=is_verbatim)
    elif "=" in current:
        name = current.partition("=")[0]
        if name in command.options:
            completions.before = f"{name}="
            _add_values(completions, command.options[name])
    else:
        completions.words = list(_option_names(command, used_options))
    return completions


def _add_arguments(completions: Offer, command: Command, position: int, *, is_verbatim: bool) -> None:
    if position >= len(command.arguments) and not (command.arguments and command.arguments[-1].many):
        return
    argument = command.arguments[min(position, len(command.arguments) - 1)]
    if argument.metavar.startswith(_COMMAND_FOLLOWS):
        completions.files = is_verbatim
        completions.words = [] if is_verbatim else [Word("--", "then a command")]
    else:
        _add_values(completions, argument)


def _add_values(completions: Offer, argument: Argument) -> None:
    completions.words = [Word(choice) for choice in argument.choices]
    completions.files = argument.type is Path or argument.metavar in ("DIR", "FILE")
    completions.names_of = argument.offers or (
        _NAME_ARGUMENT if argument.positional and argument.field == _NAME_ARGUMENT else ""
    )


def _option_names(command: Command, used_options: Sequence[Argument]) -> Iterator[Word]:
    exclusive = [one.group for one in used_options if one.exclusive]
    for option in dict.fromkeys(command.options.values()):
        if (option not in used_options and option.group not in exclusive) or option.repeats:
            yield Word(max(option.names, key=len), option.help.partition(". ")[0].removesuffix("."))
    yield Word("--help", "Explain the command.")


def _is_option(word: str) -> bool:
    """Whether a word looks like an option. Negative numbers and a lone ``-`` are not options."""
    return re.match(r"-[^\d.]", word) is not None


# --- bash -------------------------------------------------------------------------------------------------


class Line(NamedTuple):
    """A parsed bash command line, up to the cursor."""

    words: list[str]
    """The words, without their quotes. The last word is the one being completed."""
    state: str
    """The quoting state at the cursor. It holds the open quote character, if any. A backslash is appended if
    the line ends with a backslash."""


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


def quote_for_bash(text: str, state: str) -> str:
    """Returns ``text`` escaped for insertion in bash, where ``state`` is the quoting state at the cursor."""
    if state.endswith("\\"):
        return text[:1] + quote_for_bash(text[1:], state[:-1])
    if state == "'":
        return text.replace("'", "'\\''")
    if state == '"':
        # Inside double quotes, bash cannot protect an exclamation mark from history expansion. So close the
        # quotes before the mark, and reopen them after it.
        escaped = "".join(f"\\{one}" if one in '"\\$`' else one for one in text)
        return escaped.replace("!", '"\\!"')
    return "".join(
        one if one.isalnum() or one in _SAFE_PUNCTUATION or not one.isascii() else f"\\{one}" for one in text
    )
