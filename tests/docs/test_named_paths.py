"""What the pages name exists: files, folders, modules, methods, `make` targets. And each fault and each
benchmarked system is described beside its code."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from quorate.bench.load.runs import registry
from quorate.bench.verify.processes.faults import REGISTRY
from quorate.bench.verify.processes.planning import FAULT_NAMES
from quorate.bench.verify.world import faults

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
FOLDERS = (
    "bench",
    "docs",
    "examples",
    "ops",
    "primitives",
    "quorate",
    "raftgroup",
    "router",
    "shards",
    "tests",
)
CODE = re.compile(r"^```.*?^```|`[^`\n]+`", re.MULTILINE | re.DOTALL)
PATH = re.compile(rf"(?<![\w./-])(?:{'|'.join(FOLDERS)})/[\w./-]*")
SOURCE = re.compile(r"(?<![\w./-])\w+\.py\b")
MODULE = re.compile(r"-m ((?:quorate|bench|tests)[\w.]*)")
TARGET = re.compile(r"\bmake ([a-z][a-z-]*)")
SOURCES = {path.name for folder in FOLDERS for path in (ROOT / folder).rglob("*.py")}
CREATED = re.compile(r"<!-- file: (\S+) -->")
"""A file that the page has its reader write."""
MEMBER = re.compile(r"`([A-Z][a-z]\w+)\.(\w+)`")


def missing(text: str) -> set[str]:
    """What the code on a page names and the repository lacks."""
    code = "\n".join(CODE.findall(text))
    created = {*CREATED.findall(text), "first.py"}
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE))
    named = (name.removeprefix("quorate.") for name in MODULE.findall(code) if not name.endswith(".NAME"))
    modules = [name.replace(".", "/") for name in named]
    return {
        *(path for path in set(PATH.findall(code)) - created if not (ROOT / path.rstrip(".")).exists()),
        *(set(SOURCE.findall(code)) - SOURCES - created),
        *(name for name in modules if not ((ROOT / name).is_dir() or (ROOT / f"{name}.py").exists())),
        *(f"make {target}" for target in TARGET.findall(code) if target not in targets),
    }


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_what_a_page_names_is_in_the_repository(page: Path) -> None:
    assert missing(page.read_text(encoding="utf-8")) == set()


def missing_members(text: str) -> set[str]:
    """Each ``Class.member`` on a page for which no file has both the class and the member."""
    paths = [path for folder in FOLDERS if folder != "tests" for path in (ROOT / folder).rglob("*.py")]
    sources = [path.read_text(encoding="utf-8") for path in paths]
    return {
        f"{name}.{member}"
        for name, member in MEMBER.findall(text)
        if not any(
            re.search(rf"^class {name}\b", source, re.MULTILINE)
            and re.search(rf"(def |self\.){member}\b", source)
            for source in sources
            if f"class {name}" in source
        )
    }


def test_the_methods_that_the_architecture_names_exist() -> None:
    assert (
        missing_members((ROOT / "docs" / "develop" / "architecture.md").read_text(encoding="utf-8")) == set()
    )
    assert missing_members("`Engine.round` `Engine.gone` `Gone.round`") == {"Engine.gone", "Gone.round"}


def test_a_wrong_name_is_noticed() -> None:
    text = "`shards/gone.py` `gone.py` `make gone` `python -m bench.gone`\n`shards/logs.py` make sense"
    assert missing(text) == {"shards/gone.py", "gone.py", "make gone", "bench/gone"}


def test_every_kind_of_fault_is_described() -> None:
    assert [name for name in faults.KINDS if f"``{name}``" not in faults.__doc__] == []
    assert [name for name in FAULT_NAMES if not REGISTRY[name].__doc__] == []


def test_every_system_that_can_be_measured_is_described() -> None:
    assert [name for name in registry.SUBJECTS if f"``{name}``" not in registry.__doc__] == []
