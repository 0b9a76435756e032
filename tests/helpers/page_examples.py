"""Finds the runnable blocks of the manual's pages."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.helpers.devprocess import ROOT
from tests.helpers.progress import as_if_quick

BLOCK = re.compile(r"<!-- runnable -->\n```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FILES = re.compile(r"<!-- file: ([\w.]+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
BLOCKS = re.compile(r"<!-- runnable with ([\w -]+) -->\n```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
MARK = "@@ the command ended @@"


class Example(NamedTuple):
    """A runnable block."""

    where: str
    language: str
    text: str


def from_page(path: Path) -> Iterator[Example]:
    text = path.read_text(encoding="utf-8")
    for match in BLOCK.finditer(text):
        line = text.count("\n", 0, match.start()) + 2
        yield Example(f"{path.relative_to(ROOT)}:{line}", match[1], match[2])


def commands(text: str) -> list[tuple[str, str]]:
    """Commands of a console block, each with the output shown under it. A command goes on after ``> ``."""
    found: list[tuple[str, str]] = []
    for line in text.splitlines(keepends=True):
        if line.startswith("$ "):
            found.append((line[2:], ""))
        elif line.startswith("> ") and not found[-1][1]:
            found[-1] = (found[-1][0] + line[2:], "")
        else:
            found[-1] = (found[-1][0], found[-1][1] + line)
    return found


def matches(shown: str, seen: str) -> bool:
    """Whether ``seen`` is what ``shown`` shows; ``...`` is any text of a line."""
    pattern = "[^\n]*".join(re.escape(part) for part in shown.split("..."))
    return any(re.fullmatch(pattern, text) for text in (seen, as_if_quick(seen)))
