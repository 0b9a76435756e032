"""Archives the tests of a release that use only the public API and the command line.

The archive also has the release's test helpers, manual and examples, but no package ``quorate``. After a
release, run this in a checkout of it::

    .venv/bin/python -m tests.compat.former_tests COMMIT

A test file is public if it starts real nodes, and neither it nor its helpers name anything internal, apart
from the code that starts servers and commands.

The tests get the changelog's upgrade steps, and two allowances for additions. ``quorate cluster upgrade``
prints today's feature level, and the release's API page need not describe new names.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator, Mapping
from fnmatch import fnmatch
from functools import cache
from io import BytesIO
from pathlib import Path
from typing import Final

import quorate
from tests.compat.former import PACKAGES, ROOT, get_name

CONTENTS: Final = (
    "CHANGELOG.md",
    "README.md",
    "pyproject.toml",
    "docs",
    "examples",
    "ops/deploy/prometheus",
    "ops/deploy/systemd",
    "tests",
    ":!docs/images",
)
LEFT_OUT: Final = (
    "compat",
    "fixtures",
    "fuzz",
    "kubernetes",
    "languages",
    "packaging",
    "runner",
    "scenarios",
)
"""Folders of ``tests`` that need the release's sources, or other releases."""
LAUNCHERS: Final = (
    "quorate.ops.cli.app",
    "quorate.ops.testing.plugin",
    "quorate.bench.harness",
    "quorate.bench.verify.postgres",
    "tests.helpers.loaded_command",
    "tests.helpers.progress",
)
"""Internal names that tests may use, since they only run the command line or start servers."""
_INTERNAL: Final = re.compile(r"\bquorate\.(?:ops|bench|shards|router|raftgroup|primitives)\.[\w.]+")
_LEFT_OUT_MODULE: Final = re.compile(rf"tests\.(?:{'|'.join(LEFT_OUT)})(?:\.\w+)*")


def archive_of(release: str) -> Path:
    return ROOT / "tests" / "fixtures" / f"tests_{get_name(release)}.tar.xz"


def is_test_file(path: str) -> bool:
    return fnmatch(path, "tests/*/test_*.py")


def _names(source: str) -> Iterator[str]:
    """The dotted names that a module imports, or has in strings to patch or run them."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield from _INTERNAL.findall(node.value)
            if _LEFT_OUT_MODULE.fullmatch(node.value):  # For `python -m`.
                yield node.value


def _is_allowed(name: str) -> bool:
    if name.startswith("tests."):
        return name.split(".")[1] not in LEFT_OUT
    if not (_INTERNAL.match(name) or name.startswith("quorate._")):
        return True
    return name.rpartition(".")[2] in quorate.__all__  # A public name, from the module that defines it.


def public_tests(sources: Mapping[str, str]) -> set[str]:
    """The test files that start real nodes and name nothing internal, not even through a helper."""

    @cache
    def names(path: str) -> set[str]:
        return {name for name in _names(sources[path]) if not name.startswith(LAUNCHERS)}

    def is_public(path: str, seen: set[str]) -> bool:
        seen.add(path)
        modules = {module for name in names(path) for module in (name, name.rpartition(".")[0])}
        helpers = {f"{module.replace('.', '/')}.py" for module in modules} & sources.keys()
        return all(map(_is_allowed, names(path))) and all(is_public(one, seen) for one in helpers - seen)

    with_nodes = (path for path, text in sources.items() if is_test_file(path) and "mark.cluster" in text)
    return {path for path in with_nodes if is_public(path, set())}


def add_tests(commit: str) -> set[str]:
    """Writes the archive, and returns its test files."""
    # The tests read these modules as text, for the runnable blocks in their docstrings.
    search = ["git", "grep", "-l", "^ *<!-- runnable -->$", commit, "--", *PACKAGES]
    documented = subprocess.check_output(search, cwd=ROOT, text=True).replace(f"{commit}:", "").split()
    command = [
        "git",
        "archive",
        commit,
        *CONTENTS,
        *documented,
        *(f":!tests/{folder}" for folder in LEFT_OUT),
    ]
    with tarfile.open(fileobj=BytesIO(subprocess.check_output(command, cwd=ROOT))) as source:
        files = {member: source.extractfile(member).read() for member in source if member.isfile()}
    chosen = public_tests(
        {one.name: data.decode() for one, data in files.items() if one.name.endswith(".py")}
    )
    with tarfile.open(archive_of(commit), "w:xz") as archive:
        for member, data in files.items():
            if member.name in chosen or not is_test_file(member.name):
                archive.addfile(member, BytesIO(data))
    return chosen


if __name__ == "__main__":
    print(*sorted(add_tests(sys.argv[1])), sep="\n")
