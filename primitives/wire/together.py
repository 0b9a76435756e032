"""Co-located names: primitives that have the same co-location key share a slot, so a transaction can change
them all.

The cluster knows such a primitive by its *full name*: the key, ``SEPARATOR`` and its own name. Ordinary names
cannot contain control characters such as ``SEPARATOR``. So an ordinary name is never mistaken for a full
name.
"""

from __future__ import annotations

import shlex
from typing import Final

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import check_name
from quorate.primitives.wire.limits import NAME_BYTES_MAX

SEPARATOR: Final = "\x1f"
"""ASCII's unit separator."""
KEY_TERM: Final = "key of names that lie together"
"""The term that error messages use for the co-location key."""


def make_full_name(key: str | None, name: str) -> str:
    """Joins ``key`` and ``name`` into a full name, or checks and returns ``name`` if ``key`` is None. Raises
    like ``codec.check_name``."""
    if key is None:
        return check_full_name(name)
    joined = f"{check_name(key, KEY_TERM)}{SEPARATOR}{check_name(name)}"
    size = len(joined.encode())
    if size > NAME_BYTES_MAX:
        raise TooLarge(f"a key and a name of {size - 1} bytes; at most {NAME_BYTES_MAX - 1} are allowed")
    return joined


def split_name(name: str) -> tuple[str | None, str]:
    """Splits a full name into the co-location key (None if there is none) and the primitive's own name."""
    key, separator, own_name = name.partition(SEPARATOR)
    return (key, own_name) if separator else (None, name)


def check_full_name(name: str) -> str:
    """Checks and normalizes a primitive's name like ``codec.check_name``, but also accepts a full name."""
    if not isinstance(name, str) or SEPARATOR not in name:
        return check_name(name)
    return make_full_name(*split_name(name))


def quote_for_shell(namespace: str, name: str) -> str:
    """Returns the shell-quoted command-line arguments that identify a primitive, given its namespace and full
    name."""
    key, own_name = split_name(name)
    words = [f"--{option}={text}" for option, text in (("namespace", namespace), ("together", key)) if text]
    return shlex.join([*words, "--", own_name] if own_name.startswith("-") else [own_name, *words])


def format_name(name: str) -> str:
    """Formats a full name for a message."""
    key, own_name = split_name(name)
    return repr(own_name) if key is None else f"{own_name!r} of {key!r}"
