"""mypy and pyright, in strict mode, accept an ordinary use of every public method, in every style."""

from __future__ import annotations

import ast
import inspect
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import quorate
import quorate.blocking
import quorate.testing
from quorate.ops.generators.model import is_private
from quorate.primitives.public import defining_module_of
from tests.helpers.devprocess import ROOT

USES = Path(__file__).with_name("uses")
CHECKERS = {
    "mypy": ["mypy", "--strict", "--cache-dir", str(ROOT / ".mypy_cache" / "uses"), "."],
    "pyright": ["pyright", "--pythonpath", sys.executable],
}


def for_threads(text: str) -> str:
    """The same program with the blocking client."""

    def twin(match: re.Match[str]) -> str:
        return f"quorate.blocking.{match[1]}" if hasattr(quorate.blocking, match[1]) else match[0]

    text = re.sub(r"\b(async|await) ", "", re.sub(r"\bquorate\.(\w+)", twin, text))
    return text.replace("import quorate\n", "import quorate\nimport quorate.blocking\n")


def programs() -> dict[str, str]:
    texts = {path.name: path.read_text(encoding="utf-8") for path in USES.glob("*.py")}
    return texts | {"blocking_calls.py": for_threads(texts["calls.py"])}


def used(text: str) -> Iterator[Any]:
    """The functions that a program uses: those of modules, and of variables whose class is declared."""
    names = {"quorate": quorate, "Seats": quorate.StateMachine}
    for function in ast.walk(ast.parse(text)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        nodes = list(ast.walk(function))
        declared = [(node.arg, node.annotation) for node in nodes if isinstance(node, ast.arg)]
        declared += [
            (ast.unparse(node.target), node.annotation) for node in nodes if isinstance(node, ast.AnnAssign)
        ]
        classes = {name: ast.unparse(kind).partition("[")[0] for name, kind in declared if kind is not None}
        for node in nodes:
            if isinstance(node, ast.Attribute):
                owner = ast.unparse(node.value)
                owner = classes.get(owner, owner)
                if re.fullmatch(r"quorate(\.\w+)*|Seats", owner):
                    yield inspect.getattr_static(eval(owner, names), node.attr, None)


def public(module: ModuleType) -> Iterator[tuple[str, Any]]:
    """The module's functions, and the methods of its classes."""
    for name in getattr(module, "__all__", None) or dir(module):
        thing = getattr(module, name)
        if inspect.isfunction(thing) and not name.startswith("_"):
            yield name, thing
        elif inspect.isclass(thing):
            for base in thing.__mro__:
                for method, found in (
                    vars(base).items() if defining_module_of(base).startswith("quorate.") else ()
                ):
                    is_shown = not method.startswith("_") and not is_private(found.__doc__)
                    if is_shown and inspect.isroutine(found):
                        yield f"{base.__name__}.{method}", found


@pytest.mark.interpreted  # Compiled methods have no docstrings, which say what is private.
def test_the_programs_use_every_public_method() -> None:
    wanted = {
        thing: f"{module.__name__}.{name}"
        for module in (quorate, quorate.blocking, quorate.testing)
        for name, thing in public(module)
    }
    found = {id(thing) for text in programs().values() for thing in used(text)}
    missing = sorted(name for thing, name in wanted.items() if id(thing) not in found)
    assert not missing, f"in {USES.relative_to(ROOT)}, use on a variable whose class is declared: {missing}"


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("checker", CHECKERS)
def test_a_strict_checker_accepts_ordinary_uses_and_finds_mistakes(checker: str, tmp_path: Path) -> None:
    for name, text in programs().items():
        (tmp_path / name).write_text(text, encoding="utf-8")
    settings = {"typeCheckingMode": "strict", "reportUnnecessaryTypeIgnoreComment": True}
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings))
    environment = os.environ | {
        "PYTHONPATH": str(ROOT),
        "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1",  # Else it asks for a newer release.
    }
    command = [sys.executable, "-m", *CHECKERS[checker]]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
