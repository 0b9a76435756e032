"""What `make fast` compiles: the synchronous core, all of which mypyc must take."""

from __future__ import annotations

import ast
import runpy
from collections.abc import Callable
from importlib.machinery import ExtensionFileLoader
from importlib.util import find_spec
from pathlib import Path

import pytest

from quorate.primitives.replicated import machine
from tests.compiled import IS_COMPILED

ROOT = Path(__file__).parents[2]


def _modules() -> list[str]:
    listed: Callable[[], list[str]] = runpy.run_path(str(ROOT / "setup.py"))["compiled_modules"]
    return sorted(listed())


def test_the_core_is_among_what_is_compiled_and_what_has_tasks_is_not() -> None:
    modules = _modules()
    for path in (
        "raftgroup/replica.py",
        "primitives/host/applier.py",
        "primitives/replicated/machine.py",
        "router/session/core.py",
        "shards/engine/engine.py",
    ):
        assert f"quorate/{path}" in modules
    for path in ("shards/node/driver.py", "router/client/client.py", "primitives/types/lock/handle.py"):
        assert f"quorate/{path}" not in modules


def test_every_module_that_stays_interpreted_exists() -> None:
    """After a move, mypyc would otherwise compile it silently."""
    exempt = runpy.run_path(str(ROOT / "setup.py"))["INTERPRETED"]
    assert [path for path in exempt if not (ROOT / path).exists()] == []


@pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled wheel")
def test_the_wheel_has_all_of_it_compiled_and_lets_machines_be_written_outside() -> None:
    for path in _modules():
        spec = find_spec(path.removesuffix(".py").replace("/", "."))
        assert spec is not None and isinstance(spec.loader, ExtensionFileLoader), path
    for base in (machine.Machine, machine.Context, machine.View, machine.Table, machine.TableView):
        derived = type("Derived", (base,), {})  # A compiled class that does not permit this raises here,
        assert isinstance(derived.__new__(derived), base)  # or here.


def _names_of_errors(function: ast.FunctionDef) -> dict[str, set[str]]:
    """By name: the types that handlers in the function's own body give it to."""
    found: dict[str, set[str]] = {}
    waiting: list[ast.AST] = list(function.body)
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.FunctionDef | ast.Lambda | ast.ClassDef):
            continue
        if isinstance(node, ast.ExceptHandler) and node.name is not None and node.type is not None:
            found.setdefault(node.name, set()).add(ast.unparse(node.type))
        waiting.extend(ast.iter_child_nodes(node))
    return found


def test_no_function_that_is_compiled_gives_one_name_to_errors_of_two_types() -> None:
    """mypyc gives the name the first type: any other error would end in a TypeError, not in its handler."""
    alike = [
        f"{path}: {function.name}: {name}"
        for path in _modules()
        for function in ast.walk(ast.parse((ROOT / path).read_text(encoding="utf-8")))
        if isinstance(function, ast.FunctionDef)
        for name, types in _names_of_errors(function).items()
        if len(types) > 1
    ]
    assert alike == []


def test_no_compiled_state_machine_keeps_a_generator_expression() -> None:
    """mypyc makes a list of it. Each page of a listing would read all later rows, and only on the wheel."""
    keeping = {
        path
        for path in _modules()
        if path.startswith("quorate/primitives/")
        if path.endswith("/machine.py") or "/machine_" in path or "/replicated/" in path
        for node in ast.walk(ast.parse((ROOT / path).read_text(encoding="utf-8")))
        if isinstance(node, ast.Return)
        or (isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name))
        or (isinstance(node, ast.Call) and ast.unparse(node.func).startswith(("encode_", "islice")))
        for child in ast.iter_child_nodes(node)
        if isinstance(child, ast.GeneratorExp)
    }
    assert keeping == set()
