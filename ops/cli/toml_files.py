"""Reads TOML files that people write by hand.

It accepts common variations: byte order marks, any line ends, and keys with capitals or underscores.
"""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Any

from quorate.ops.cli.exits import Failure, trying_to
from quorate.router.small_files import NotText, decode_text


def read_table(path: Path) -> dict[str, Any]:
    """The contents of a file, with its keys as written. Raises Failure."""
    with trying_to(f"read {path}"):
        content = path.read_bytes()
    try:
        text = decode_text(content).replace("\r\n", "\n").replace("\r", "\n")
    except NotText as error:
        raise Failure(f"{path}, {error}") from None
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        reason = " ".join(str(error).split())
        if "\N{NO-BREAK SPACE}" in text:
            reason += "; replace its no-break spaces, which often come from a web page, with plain spaces"
        elif reason.startswith("Invalid value"):
            reason += '; write text in straight quotes: name = "n1"'
        raise Failure(f"{path} is not TOML: {reason}") from None


def normalize_key(written: str) -> str:
    """Returns a key in its canonical form: lower case, with dashes for underscores."""
    return written.strip().lower().replace("_", "-")
