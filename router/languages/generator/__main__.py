"""Writes all files that follow from the handles."""

from __future__ import annotations

from pathlib import Path

from quorate.router.blocking.generator import Unsupported
from quorate.router.languages.generator import go, java, specification
from quorate.router.languages.generator.reader import Reader
from quorate.router.languages.schema import FILE, load


def files() -> dict[Path, str]:
    """The text of each file."""
    schema = Reader().read()
    specification.number(schema, load())
    return specification.files(schema) | go.files(schema) | java.files(schema)


if __name__ == "__main__":
    try:
        written = files()
    except Unsupported as error:
        raise SystemExit(f"make generated: {error}") from None
    for path in {*FILE.parent.glob("java/src/generated/**/*.java")} - written.keys():
        path.unlink()
    for path, text in written.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
