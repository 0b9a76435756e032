"""Reads the TOML file of a node.

It accepts common variations, such as numbers in quotes. Every other mistake raises a
:class:`~quorate.ops.cli.exits.Failure` that names the key and the remedy.
"""

from __future__ import annotations

import difflib
from pathlib import Path
from typing import Any, Final, Literal, get_args, get_origin, get_type_hints

import msgspec

from quorate.ops.cli.exits import Failure
from quorate.ops.cli.program import NO_RESEAL
from quorate.ops.cli.toml_files import normalize_key, read_table
from quorate.ops.nodes.config import data_directory
from quorate.ops.nodes.hosts import parse_address
from quorate.ops.nodes.options import DECLARED_OPTIONS, Options, flag_of

_RESERVED_KEYS: Final = frozenset({"http"})
"""Keys that are reserved for later releases."""
_PATH_KEYS: Final = {flag_of(name) for name, option in DECLARED_OPTIONS.items() if option.metavar == "FILE"}
"""Keys whose paths are relative to the file."""


def read_file(path: Path, *, with_data: bool = True) -> Options:
    """Reads the options from a TOML file. The ``data`` path is resolved relative to the file, and is omitted
    if ``with_data`` is false. Raises Failure."""
    path = path.expanduser()
    table = read_table(path)
    types = {flag_of(name): kind for name, kind in get_type_hints(Options).items()}
    values: dict[str, Any] = {}
    for raw_key, value in table.items():
        key = normalize_key(raw_key)
        if key in _RESERVED_KEYS:
            raise Failure(f"{path}: this release does not support {raw_key!r}")
        if key == "reseal":
            raise Failure(f"{path}: {raw_key!r} {NO_RESEAL}")
        if key not in types:
            nearest = difflib.get_close_matches(key, types, n=1, cutoff=0.0)[0]
            raise Failure(f"{path}: unknown key {raw_key!r}; did you mean {nearest!r}?")
        if key in values:
            raise Failure(f"{path}: {key!r} is given twice")
        if key == "cluster" and isinstance(value, dict):
            _check_nodes(path, value, types)
        values[key] = _convert_value(path, key, value, types[key])
    if not with_data:
        values.pop("data", None)
    elif values.get("data"):
        values["data"] = str(data_directory(values["data"], path.parent))
    for key in _PATH_KEYS & values.keys():
        values[key] = str(path.parent / Path(values[key]).expanduser())
    return msgspec.convert(values, Options)


def _check_nodes(path: Path, nodes: dict[str, Any], types: dict[str, Any]) -> None:
    """Raises Failure if an option appears below the ``[cluster]`` header, where TOML would read it as a node
    of that table."""
    for name, value in nodes.items():
        if normalize_key(name) not in types:
            continue
        try:  # If the value is an address, this is a node whose name happens to match an option.
            parse_address(value if isinstance(value, str) else "", name)
        except Failure:
            raise Failure(f"{path}: {name!r} is below [cluster], which lists nodes; move it above") from None


def _convert_value(path: Path, key: str, value: Any, kind: Any) -> Any:
    """Converts a value to the type of its option; numbers and choices may have quotes or capitals."""
    choices = [choice for one in get_args(kind) if get_origin(one) is Literal for choice in get_args(one)]
    if isinstance(value, str) and (choices or str not in get_args(kind)):
        value = value.strip().lower()
    if choices and int in get_args(kind) and value not in choices:
        kind = int | None  # In a union with choices, msgspec would not read a number in quotes.
    try:
        return msgspec.convert(value, kind, strict=False)
    except msgspec.ValidationError:
        if choices:
            numbers = ["a whole number"] if int in get_args(kind) else []
            expected = " or ".join(numbers + [f'"{choice}"' for choice in choices])
        elif int in get_args(kind):
            expected = "a whole number"
        elif bool in get_args(kind):
            expected = "true or false"
        elif key == "label":
            expected = 'text in quotes, or a list: ["zone=a", "rack=7"]'
        elif key == "cluster":
            expected = 'nodes, as in "n1=HOST:PORT,n2=HOST:PORT"'
        else:
            expected = "text in quotes"
        shown = "…" if key == "database" else repr(value)  # A database URL may contain a password.
        raise Failure(f"{path}: {key} = {shown}: expected {expected}") from None
