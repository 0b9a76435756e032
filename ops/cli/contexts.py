"""Reads and writes the user's named clusters, which are stored in ``contexts.toml`` in the user's
configuration folder.

    current = "production"

    [contexts.production]
    url = "quorate://10.0.0.1:7400,10.0.0.2:7400"

People edit this file by hand, so letter case, line ends and encodings do not matter.
"""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from quorate.ops.cli.exits import NOT_FOUND, Failure, UsageError

VARIABLE: Final = "QUORATE_CONTEXT"
_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_MODE: Final = 0o600
"""The file's permissions. Only the user may read the file, because it holds cluster addresses and the paths
of keys."""
_FILE_HEADER: Final = "# Clusters for quorate --context NAME. `quorate context` keeps no comments here.\n"


@dataclass(frozen=True, slots=True)
class Context:
    """A named cluster."""

    name: str
    url: str
    tls_ca: str | None = None
    """Certificate of the cluster's CA."""
    tls_cert: str | None = None
    """The user's certificate."""
    tls_key: str | None = None
    """The key of the user's certificate."""
    token_file: str | None = None
    """The file with the user's token."""


_FIELD_BY_TOML_KEY: Final = {
    one.name.replace("_", "-"): one.name for one in fields(Context) if one.name != "name"
}


@dataclass(slots=True)
class Contexts:
    """The contents of the file."""

    current: str = ""
    """The name of the context to use if neither an option nor an environment variable selects a cluster. May
    be empty."""
    named: dict[str, Context] = field(default_factory=dict)
    """The contexts, keyed by their lower-case names."""

    def get(self, name: str) -> Context:
        """The context ``name``. Raises Failure (not found)."""
        context = self.named.get(name.strip().lower())
        if context is None:
            known = ", ".join(one.name for one in self.named.values())
            hint = f"the contexts are {known}" if known else "`quorate context add NAME URL` adds one"
            raise Failure(f"there is no context {name!r}; {hint}", NOT_FOUND)
        return context


def contexts_file() -> Path:
    """Returns the path of ``contexts.toml``, whether or not it exists. The path is relative if the user has
    no home directory."""
    config_home = os.environ.get("XDG_CONFIG_HOME", "")
    # The XDG specification tells programs to ignore relative paths.
    folder = config_home if os.path.isabs(config_home) else os.path.expanduser("~/.config")
    return Path(folder, "quorate", "contexts.toml")


def check_context_name(name: str) -> str:
    """Returns ``name`` if it is a valid context name. Otherwise raises UsageError."""
    if not _NAME_PATTERN.fullmatch(name):
        raise UsageError(f"{name!r} cannot name a context: use up to 64 letters, digits, dots and dashes")
    return name


def read_contexts() -> Contexts:
    """Reads the user's contexts, which are empty if there is no file. Raises Failure."""
    path, contexts = contexts_file(), Contexts()
    if not path.is_absolute() or not os.path.exists(path):
        return contexts
    from quorate.ops.cli.toml_files import normalize_key, read_table  # Slow to import, and rarely needed.

    for raw_key, value in read_table(path).items():
        key = normalize_key(raw_key)
        if key == "current" and isinstance(value, str):
            contexts.current = value.strip()
        elif key == "contexts" and isinstance(value, dict):
            for name, settings in value.items():
                contexts.named[name.strip().lower()] = _parse_context(path, name.strip(), settings)
        else:
            raise Failure(f'{path}: expected current = "NAME" and tables [contexts.NAME], not {raw_key!r}')
    return contexts


def _parse_context(path: Path, name: str, settings: Any) -> Context:
    where = f"{path}: [contexts.{name}]"
    if not isinstance(settings, Mapping):
        raise Failure(f'{where} is not a table with a line url = "quorate://HOST:PORT"')
    values: dict[str, str] = {}
    for raw_key, value in settings.items():
        key = _FIELD_BY_TOML_KEY.get(raw_key.strip().lower().replace("_", "-"))
        if key is None:
            raise Failure(f"{where}: unknown key {raw_key!r}; the keys are {', '.join(_FIELD_BY_TOML_KEY)}")
        if not isinstance(value, str):
            raise Failure(f"{where}: {raw_key} = {value!r}: expected text in quotes")
        is_file = key != "url" and value.strip()
        values[key] = str(path.parent / Path(value.strip()).expanduser()) if is_file else value.strip()
    if not values.get("url"):
        raise Failure(f'{where}: the line url = "quorate://HOST:PORT" is missing')
    return Context(name, **values)


@contextmanager
def edit_contexts() -> Iterator[Contexts]:
    """Yields the user's contexts for editing, and saves them at the end of the block. Holds a file lock
    during the block, so that edits by other processes wait."""
    path = contexts_file()
    if not path.is_absolute():
        raise Failure("there is no home directory for the contexts; set XDG_CONFIG_HOME")
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        contexts = read_contexts()
        yield contexts
        _save(path.resolve(), contexts)
    finally:
        os.close(folder)


def _save(path: Path, contexts: Contexts) -> None:
    # Imported late, because every command reads the file, and few write it.
    import tomli_w

    from quorate.shards.storage.store.atomic_files import write_atomically

    named = {
        context.name: {
            key: value
            for key, name in _FIELD_BY_TOML_KEY.items()
            if (value := getattr(context, name)) is not None
        }
        for context in contexts.named.values()
    }
    table = {key: value for key, value in {"current": contexts.current, "contexts": named}.items() if value}
    write_atomically(path, (_FILE_HEADER + tomli_w.dumps(table)).encode(), _MODE)
