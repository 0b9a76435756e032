"""Adds to cyclopts' errors what it cannot know: other tools' names for commands, and what to type instead."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from difflib import get_close_matches
from itertools import pairwise
from typing import Final

import cyclopts

from quorate.ops.cli.exits import one_line
from quorate.ops.cli.program import App, Argument, Command
from quorate.primitives.registry import TYPES

_SYNONYMS: Final = (
    ("items", "ls", "list", "show", "all", "keys", "members", "scan", "range", "entries", "elements"),
    ("remove", "delete", "rm", "del", "erase", "unset", "end", "discard", "drop", "destroy", "srem", "hdel"),
    ("get", "read", "show", "cat", "fetch", "peek", "print", "info", "describe", "leader", "hget", "lindex"),
    ("put", "set", "write", "create", "store", "update", "add", "save", "new", "hset", "upsert"),
    ("add", "increment", "incr", "inc", "increase", "insert", "append", "sadd", "plus"),
    ("offer", "push", "append", "enqueue", "add", "send", "put", "rpush", "publish"),
    ("take", "poll", "pop", "dequeue", "receive", "next", "lpop", "consume"),
    ("run", "acquire", "lock", "campaign", "exec", "hold", "with", "lead"),
    ("size", "count", "length", "len", "card", "scard", "llen"),
    ("contains", "exists", "has", "ismember", "sismember", "index", "find"),
    ("clear", "truncate", "empty", "flush", "purge", "reset"),
    ("watch", "observe", "follow", "subscribe", "monitor", "tail", "top"),
    ("cas", "compare-and-set", "compare-and-swap", "swap"),
    ("dev", "start", "up", "cluster"),
    ("serve", "server", "node", "daemon"),
    ("status", "health", "ping", "endpoint", "nodes", "members"),
)
"""Groups of command names that mean the same, including the names that other tools use. Within a group,
earlier names are suggested first."""
_SHOWN_MAX: Final = 3
NO_RESEAL: Final = "no longer exists, since nodes accept every edit of a state machine: remove it"


def explain_unknown_command(program: App, app: App, path: str, word: str) -> str:
    """Returns the error message, with suggestions, for a ``word`` that is not a command of ``app``. ``path``
    is the group's full name."""
    if word.startswith("-"):
        return f"unknown option {word}; options come after a command, and {path} --help lists the commands"
    meant = [word.lower(), *(name for line in _SYNONYMS if word.lower() in line for name in line)]
    near = get_close_matches(word.lower(), list(app), 1, 0.7)
    names = near or [name for name in meant if name in app][:1]
    if app is program and not near:
        groups = {group: program.open(group) for group in ("primitive", *(one.commands for one in TYPES))}
        names = [f"{group} {name}" for name in meant for group in groups if name in groups[group]] or names
    if not names:
        return f"there is no command {path} {word}; the commands are {', '.join(sorted(app))}"
    lines = [f"{path} {name}" for name in dict.fromkeys(names)][:_SHOWN_MAX]
    return f"there is no command {path} {word}; did you mean {', or '.join(lines)}?"


def explain_mistake(command: Command, tokens: Sequence[str], error: cyclopts.CycloptsError) -> str:
    """Returns the message for an error that cyclopts has found in ``tokens``."""
    match error:
        case cyclopts.UnknownOptionError(token=token):
            return _explain_unknown_option(command, tokens, token)
        case cyclopts.MissingArgumentError(keyword=str(name)):
            value = dict(pairwise(tokens)).get(name, "--")
            hint = "" if value == "--" else f"; if {value} is the value, write {name}={value}"
            return f"{name} needs a value{hint}"
        case cyclopts.MissingArgumentError(argument=cyclopts.Argument() as parsed):
            missing = Argument(parsed).metavar if parsed.is_positional_only() else parsed.name
            return f"{missing} is missing; usage: {command.usage}"
        case cyclopts.UnusedCliTokensError(unused_tokens=[first, *_]):
            return f"unexpected argument {first!r}; usage: {command.usage}"
        case cyclopts.CoercionError(msg=str(reason), token=cyclopts.Token(keyword=name)):
            return reason if name is None else f"invalid value for {name}: {reason}"
    text = one_line(error)
    return text[:1].lower() + text[1:]


def _explain_unknown_option(command: Command, tokens: Sequence[str], token: cyclopts.Token) -> str:
    name = (token.keyword or token.value).partition("=")[0]
    if "--" in tokens and not any(one.startswith(name) for one in tokens[: tokens.index("--")]):
        return f"unexpected argument {name!r}; usage: {command.usage}"
    if name == "--reseal":
        return f"--reseal {NO_RESEAL}"
    text = f"unknown option {name}"
    near = get_close_matches(name, list(command.options), 1, 0.6)
    if near and name.startswith("--"):
        text += f"; did you mean {near[0]}?"
    if token.keyword is None and token.value in tokens:  # It stands where an argument could.
        place = tokens.index(token.value)
        line = shlex.join([*tokens[:place], "--", *(one for one in tokens[place:] if one != "--")])
        text += f"; put -- before a value that begins with a dash: {command.path} {line}"
    return text
