"""Writes ``docs/reference/types.generated.md`` from the registry and the handles' docstrings."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from quorate.ops.generators.model import REFERENCE
from quorate.ops.generators.page_text import bullets, page, slug
from quorate.primitives.registry import TYPES, PrimitiveType, load_handle_class

HEAD: Final = """\
# Types of primitives

This page lists every type of primitive, to help you choose one. A program opens a primitive by name, as in
`client.map("users")`. Each entry links to the type's Python API and to its commands."""


def files() -> dict[Path, str]:
    source = "primitives/registry.py and the handles' docstrings"
    return {REFERENCE / "types.generated.md": page(source, HEAD, bullets(map(format_type, sorted(TYPES))))}


def format_type(found: PrimitiveType) -> str:
    first_paragraph = (load_handle_class(found.name).__doc__ or found.summary).partition("\n\n")[0]
    description = re.sub(r":\w+:`|``", "`", f"{first_paragraph} {found.features}")
    api = f"[{found.handle}](api.generated.md#{slug(found.handle)})"
    commands = f"[commands](commands.generated.md#{found.commands})"
    return f"**{api}** (`client.{found.name}`, {commands}): {description}"
