"""Lays out the Markdown of the reference pages."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeVar

from quorate.ops.generators.model import Unsupported

T = TypeVar("T")
WIDTH: Final = 120
ROLE: Final = re.compile(r":\w+:`(~?)(?:[^`<]*<)?([^`>]+)>?`")
"""Matches a Sphinx cross-reference in a docstring. Group 1 is its optional ``~``, and group 2 is its
target."""
_CODE: Final = re.compile(r"(?<!`)``(?!`)")
_FLAG: Final = re.compile(r"(`[^`]*`|\]\([^)]*\))|(?<![\w-])(--[a-z][a-z-]*)")


def page(source: str, *parts: str) -> str:
    """Joins these paragraphs into a page, below a note that it is generated from ``source``. Write links to
    other pages relative to the repository's root, so that the link checker can verify them in the source
    files."""
    note = f"<!-- `make generated` writes this page from {source}. Do not edit. -->"
    return from_reference("\n\n".join([note, *filter(None, parts)])) + "\n"


def from_reference(text: str) -> str:
    """Rewrites links from the root of the repository for a page in ``docs/reference``."""
    return text.replace("](docs/reference/", "](").replace("](docs/", "](../")


def slug(title: str) -> str:
    """The anchor that GitHub gives to a heading."""
    return re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")


def markdown(docstring: str) -> str:
    """Converts a docstring to Markdown. Cross-references are left for the caller to replace."""
    text = inspect.cleandoc(docstring).replace("<!-- runnable -->\n", "")
    return re.sub(r"::$", ":", _CODE.sub("`", text), flags=re.MULTILINE)


def flags_as_code(text: str) -> str:
    """Puts backticks around the flags in a help text."""
    return _FLAG.sub(lambda found: found[1] or f"`{found[2]}`", text)


def paragraph(text: str, first: str = "") -> str:
    """Wraps a text into a paragraph that starts with ``first``. Later lines are indented to match."""
    return textwrap.fill(
        " ".join(text.split()),
        WIDTH,
        initial_indent=first,
        subsequent_indent=" " * len(first),
        break_long_words=False,
        break_on_hyphens=False,
    )


def bullets(items: Iterable[str]) -> str:
    """Formats the non-empty items as a Markdown list."""
    return "\n".join(paragraph(item, "- ") for item in items if item)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def in_sections(things: Mapping[str, T], starts: Mapping[str, str]) -> dict[str, list[T]]:
    """Splits named items into sections, keeping their order. ``starts`` maps the name of each section's first
    item to the section's title, so a new item joins the section in which it is declared."""
    if [name for name in things if name in starts] != [*starts] or next(iter(things)) not in starts:
        raise Unsupported(f"the sections should start at {', '.join(starts)}, in this order")
    sections: dict[str, list[T]] = {}
    title = ""
    for name, thing in things.items():
        title = starts.get(name, title)
        sections.setdefault(title, []).append(thing)
    return sections
