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


def format_type(type_info: PrimitiveType) -> str:
    first_paragraph = (load_handle_class(type_info.name).__doc__ or type_info.summary).partition("\n\n")[0]
    description = re.sub(r":\w+:`|``", "`", f"{first_paragraph} {type_info.features}")
    api = f"[{type_info.handle}](api.generated.md#{slug(type_info.handle)})"
    commands = f"[commands](commands.generated.md#{type_info.commands})"
    return f"**{api}** (`client.{type_info.name}`, {commands}): {description}"
