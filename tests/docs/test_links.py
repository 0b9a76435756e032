"""Links of pages, and those in sources and deployed files, lead to a page and a heading that exist."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")), *sorted((ROOT / "bench").glob("*.md"))]
LINK = re.compile(r"\]\(([^)\s:]*?)(?:#([^)\s]+))?\)")
CODE = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
NAMED = re.compile(r"\bdocs/([a-z/.-]+\.md)(?:#([a-z0-9-]+))?")
"""How sources and deployed files name a page."""
SOURCES = [
    path
    for folder in ("ops", "shards", "router", "raftgroup", "primitives", "bench")
    for path in sorted((ROOT / folder).rglob("*"))
    if path.suffix in (".py", ".yaml", ".service", ".json")
]


@cache
def anchors(page: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub makes them."""
    found: set[str] = set()
    for heading in re.findall(r"^#+ (.+)$", CODE.sub("", page.read_text(encoding="utf-8")), re.MULTILINE):
        name = again = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        number = 0
        while again in found:
            number += 1
            again = f"{name}-{number}"
        found.add(again)
    return found


def broken(page: Path, text: str) -> list[str]:
    """The links of a page's text that lead nowhere."""
    found = []
    for target, anchor in LINK.findall(CODE.sub("", text)):
        goal = (page.parent / target).resolve() if target else page
        if not goal.exists() or (anchor and goal.suffix == ".md" and anchor not in anchors(goal)):
            found.append(f"{target}#{anchor}" if anchor else target)
    return found


@pytest.mark.parametrize("page", PAGES, ids=lambda page: f"{page.parent.name}/{page.name}")
def test_every_link_of_a_page_leads_to_a_heading(page: Path) -> None:
    assert broken(page, page.read_text(encoding="utf-8")) == []


def test_a_wrong_link_is_noticed() -> None:
    text = "[a](gone.md) [b](cli.md#gone) [c](#gone) [d](cli.md#values)"
    assert broken(ROOT / "docs" / "cli.md", text) == ["gone.md", "cli.md#gone", "#gone"]


def test_pages_that_sources_name_exist() -> None:
    for path in SOURCES:
        for name, anchor in NAMED.findall(path.read_text(encoding="utf-8")):
            page = ROOT / "docs" / name
            assert page.exists(), f"{path} names {page}"
            assert not anchor or anchor in anchors(page), f"{path} names {name}#{anchor}"
