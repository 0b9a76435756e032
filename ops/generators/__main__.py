"""Runs all generators."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Final

from quorate.ops.generators.java import FOLDER as JAVA_FOLDER
from quorate.ops.generators.model import Unsupported

GENERATORS: Final = (
    "version",
    "openers",
    "blocking",
    "grpc_schema",
    "api_page",
    "types_page",
    "commands_page",
    "status_page",
    "operations_page",
    "settings_page",
    "metrics_page",
    "errors_page",
    "limits_page",
)
"""The generator modules, in running order. Each is imported just before it runs, because it may import a file
that an earlier generator writes."""


def files(generator: str) -> dict[Path, str]:
    """Runs one generator, and returns the text of each of its output files by path."""
    outputs: dict[Path, str] = import_module(f"quorate.ops.generators.{generator}").files()
    return outputs


def main() -> None:
    """Runs every generator and writes its files. Deletes generated Java files that no generator produces any
    more."""
    obsolete = set(JAVA_FOLDER.glob("*.java"))
    for generator in GENERATORS:
        for path, text in files(generator).items():
            path.write_text(text, encoding="utf-8")
            obsolete.discard(path)
    for path in obsolete:
        path.unlink()


if __name__ == "__main__":
    try:
        main()
    except Unsupported as error:
        raise SystemExit(f"make generated: {error}") from None
