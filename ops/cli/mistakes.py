"""Suggestions for commands and options that do not exist."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from difflib import get_close_matches
from typing import Final

from quorate.ops.cli.program import App, Command, UnknownOption, is_option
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
_TYPE_GROUPS: Final = tuple(type_info.commands for type_info in TYPES)
"""The names of the command groups of the primitive types."""
_SHOWN_MAX: Final = 3
NO_RESEAL: Final = "no longer exists, since nodes accept every edit of a state machine: remove it"


def explain_unknown_command(program: App, app: App, path: str, word: str, rest: Sequence[str]) -> str:
    """Returns the error message, with suggestions, for a ``word`` that is not a command of ``app``. ``path``
    is the group's full name."""
    if is_option(word):
        return f"unknown option {word}; options come after a command, and {path} --help lists the commands"
    usages = (
        _suggest_top_level(program, path, word, rest)
        if app is program
        else _suggest_in_group(program, app, path, word)
    )
    if usages:
        return f"there is no command {path} {word}; did you mean {', or '.join(usages)}?"
    return f"there is no command {path} {word}; the commands are {', '.join(sorted(app))}"


def _suggest_in_group(program: App, app: App, path: str, word: str) -> list[str]:
    """Returns suggestions for an unknown command in a group. First looks for a similar command in that group
    or in ``quorate primitive``. Failing that, looks for commands that have the group's name, since ``quorate
    set A B`` may mean another type's ``set`` command."""
    usages = [_usage(app, path, name) for name in _find_similar(app, word)[:1]]
    if app.name in _TYPE_GROUPS:
        if word in ("ls", "list"):
            usages.append(f"{program.name} primitive ls --type {app.name}")
        elif "delete" in (word, *_synonyms(word)):
            usages.append(f"{program.name} primitive delete NAME")
    return usages or _find_in_type_groups(program, app.name)


def _suggest_top_level(program: App, path: str, word: str, rest: Sequence[str]) -> list[str]:
    """Returns suggestions for an unknown first word: a similar top-level command, or a command of some
    group."""
    near = get_close_matches(word, list(program), 1, 0.7)
    if near:
        return [shlex.join([path, near[0], *rest])]
    usages = _find_in_type_groups(program, word)
    if not usages:
        usages = [
            f"{path} {name}" for name in _synonyms(word) if name in program and name not in _TYPE_GROUPS
        ]
    by_synonym = (_find_in_type_groups(program, name) for name in _synonyms(word))
    return usages or next((candidates for candidates in by_synonym if candidates), [])


def _find_in_type_groups(program: App, word: str) -> list[str]:
    """Searches the command groups of all primitive types for commands named ``word``. Returns the usage lines
    of the first few."""
    groups = [(f"{program.name} {name}", program.open(name)) for name in ("primitive", *_TYPE_GROUPS)]
    return [_usage(group, name, word) for name, group in groups if word in group][:_SHOWN_MAX]


def _synonyms(word: str) -> list[str]:
    word = word.lower()
    return list(dict.fromkeys(name for line in _SYNONYMS if word in line for name in line if name != word))


def _find_similar(app: App, word: str) -> list[str]:
    """Returns the commands of ``app`` that resemble ``word``. Similar spellings come first, and synonyms
    after them."""
    near = get_close_matches(word.lower(), list(app), 1, 0.75)
    return [*near, *(name for name in _synonyms(word) if name in app)]


def _usage(app: App, path: str, name: str) -> str:
    target = app.open(name)
    return f"{path} {name} COMMAND" if isinstance(target, App) else Command(target, f"{path} {name}").usage


def explain_unknown_option(error: UnknownOption) -> str:
    """Returns the error message for an unknown option. The message may suggest a similar option, or putting
    ``--`` before a value that starts with a dash."""
    if error.name == "--reseal":
        return f"--reseal {NO_RESEAL}"
    command = error.command
    text = f"unknown option {error.name}"
    near = get_close_matches(error.name, list(command.options), 1, 0.6)
    if near and error.name.startswith("--"):
        text += f"; did you mean {near[0]}?"
    if len(error.typed) < len(command.arguments) or any(one.many for one in command.arguments):
        line = shlex.join([*error.typed, "--", *(token for token in error.rest if token != "--")])
        text += f"; put -- before a value that begins with a dash: {command.path} {line}"
    return text
