"""Writes ``docs/reference/types.generated.md`` from the registry and the handles' docstrings."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from quorate.primitives.registry import TYPES, PrimitiveType, handle

PAGE: Final = Path(__file__).parents[1] / "reference" / "types.generated.md"
HEAD: Final = """# Types of primitives

<!-- `make generated` writes this page from primitives/registry.py and the handles' docstrings. -->

In a type's source folder, `handle.py` runs in the client and `machine.py` in every replica.

| type and its API | what it is | opened by | commands | source |
|---|---|---|---|---|
"""


def text() -> str:
    """The whole page."""
    return HEAD + "".join(row(found) for found in sorted(TYPES))


def row(found: PrimitiveType) -> str:
    """A type's line in the table."""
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


if __name__ == "__main__":
    PAGE.write_text(text(), encoding="utf-8")
