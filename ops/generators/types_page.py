"""Writes ``docs/reference/types.generated.md`` from the registry and the handles' docstrings."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from quorate.ops.generators.model import REFERENCE
from quorate.primitives.registry import TYPES, PrimitiveType, handle

HEAD: Final = """# Types of primitives

<!-- `make generated` writes this page from primitives/registry.py and the handles' docstrings. -->

In a type's source folder, `handle.py` runs in the client and `machine.py` in every replica.

| type and its API | what it is | opened by | commands | source |
|---|---|---|---|---|
"""


def files() -> dict[Path, str]:
    return {REFERENCE / "types.generated.md": HEAD + "".join(map(row, sorted(TYPES)))}


def row(found: PrimitiveType) -> str:
    opening = (handle(found.name).__doc__ or found.summary).partition("\n\n")[0]
    about = re.sub(r":\w+:`|``", "`", " ".join(f"{opening} {found.features}".split()))
    cells = (
        f"[{found.handle}](api.generated.md#{found.handle.lower()})",
        about.replace("](docs/", "](../").replace("|", r"\|"),
        f"`client.{found.name}`",
        f"[`{found.commands}`](commands.generated.md#{found.commands})",
        f"[`{found.name}/`](../../primitives/types/{found.name})",
    )
    return f"| {' | '.join(cells)} |\n"
