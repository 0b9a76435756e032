"""Suggests commands for a word that is none: by spelling, and by other tools' names for them."""

from __future__ import annotations

from difflib import get_close_matches
from typing import Final

from quorate.ops.cli.program import App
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
