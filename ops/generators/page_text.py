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
    """Joins ``parts`` into a Markdown page that starts with a "generated from ``source``" comment. Links in
    ``parts`` must be relative to the repository's root, so that the link checker can verify them in the
    Python source."""
    note = f"<!-- `make generated` writes this page from {source}. Do not edit. -->"
    return relativize_links("\n\n".join([note, *filter(None, parts)])) + "\n"


def relativize_links(text: str) -> str:
    """Rewrites links that are relative to the repository's root, so that they work from a page in
    ``docs/reference``."""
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
    return _FLAG.sub(lambda match: match[1] or f"`{match[2]}`", text)


def paragraph(text: str, prefix: str = "") -> str:
    """Wraps a text into a paragraph that starts with ``prefix``. Later lines are indented to match."""
    return textwrap.fill(
        " ".join(text.split()),
        WIDTH,
        initial_indent=prefix,
        subsequent_indent=" " * len(prefix),
        break_long_words=False,
        break_on_hyphens=False,
    )


def bullets(items: Iterable[str]) -> str:
    """Formats the non-empty items as a Markdown list."""
    return "\n".join(paragraph(item, "- ") for item in items if item)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def split_into_sections(
    items: Mapping[str, T], titles_by_first_name: Mapping[str, str]
) -> dict[str, list[T]]:
    """Splits named items into sections, keeping their order. ``titles_by_first_name`` maps the name of each
    section's first item to the section's title. Every other item belongs to the same section as the item
    before it."""
    if [name for name in items if name in titles_by_first_name] != [*titles_by_first_name] or next(
        iter(items)
    ) not in titles_by_first_name:
        raise Unsupported(f"the sections should start at {', '.join(titles_by_first_name)}, in this order")
    sections: dict[str, list[T]] = {}
    title = ""
    for name, item in items.items():
        title = titles_by_first_name.get(name, title)
        sections.setdefault(title, []).append(item)
    return sections
