"""Loads users' state machines for a node that may have to apply log entries below feature level 16.

A machine's module is recompiled here, with a counter in each loop and function; see
``legacy/rewriting.py``. Before that, ``legacy/checks.py`` searches the state machines' methods, and the
functions that they use, for non-deterministic code.
"""

from __future__ import annotations

import ast
import sys
import warnings
from collections.abc import Iterable
from copy import deepcopy
from importlib import import_module
from importlib.util import find_spec
from inspect import getmembers_static
from pathlib import Path
from types import ModuleType
from typing import Final

from quorate.primitives.types.machine.base import ALLOWS_RENAMING, StateMachine, StateTable
from quorate.primitives.types.machine.constants import find_constants
from quorate.primitives.types.machine.legacy import steps
from quorate.primitives.types.machine.legacy.checks import Search
from quorate.primitives.types.machine.legacy.features import new_feature
from quorate.primitives.types.machine.legacy.rewriting import counting
from quorate.primitives.types.machine.legacy.seals import LostAssert, seal_of
from quorate.primitives.types.machine.loading import (
    CLASSES,
    OLD_CLASSES,
    SOURCES,
    BadMachine,
    check_lineage,
    check_name,
    check_unique,
    classes_in,
    is_machine,
    machine_name,
    make_import_error,
    make_missing_module_error,
)
from quorate.primitives.types.machine.project import project_spec
from quorate.primitives.types.machine.versions import is_declared

NEW_FEATURES: Final[dict[tuple[str, int], str]] = {}
"""Maps (class name, version) to a description of a level 14 feature that the class's timers or hooks use. The
description is empty if they use none. See ``features.py``."""
SEALS: Final[dict[tuple[str, int], dict[str, str]]] = {}
"""Maps (class name, version) to the class's seal, the hashes of its code that reveal an edit. The seal is
empty for a class without ``version=``. See ``legacy/seals.py``."""
SEAL_BYTES_MAX: Final = 48 * 1024
"""The size limit of a seal, which must fit into one setting stored by Raft group 0."""


class OldRule(BadMachine):
    """Raised when a class breaks a rule that applies only below feature level 16."""


def load_copy(name: str) -> list[str]:
    """Compiles a private copy of the module ``name``, and registers its state machines for every feature
    level. Returns their names. Raises :class:`BadMachine`."""
    check_name(name)
    module, tree = _compiled(name)
    classes = classes_in(module)
    for machine_class in classes:
        if is_declared(machine_class) and machine_class.VERSION > 1:
            _check_module(machine_class)
        _check_tables(machine_class)
        check_unique(machine_class)
        key = (machine_name(machine_class), machine_class.VERSION)
        SEALS[key] = _seal(machine_class, module, tree) if is_declared(machine_class) else {}
        CLASSES[key] = OLD_CLASSES[key] = machine_class
        NEW_FEATURES[key] = "" if is_declared(machine_class) else new_feature(machine_class)
    for machine_class in classes:
        check_lineage(machine_class, classes)
        find_constants(machine_class)
    return sorted({machine_name(kind) for kind in classes})


def forget(imported: Iterable[str], home: str) -> None:
    """Undoes the import of the module ``home``, so that :func:`load_copy` can run. Unloads each module in
    ``imported`` that belongs to the project. Older releases never imported ``home``, and the private copy
    must see the same ``sys.modules`` as under those releases. For example, pydantic looks up field types in
    ``sys.modules``."""
    for name in [one for one in imported if one in sys.modules and project_spec(one, home)]:
        package, _, attribute = name.rpartition(".")
        module, names = sys.modules.pop(name), getattr(sys.modules.get(package), "__dict__", {})
        if names.get(attribute) is module:
            del names[attribute]


def _check_tables(machine_class: type[StateMachine]) -> None:
    for name, table in getmembers_static(machine_class, lambda one: isinstance(one, StateTable)):
        if table._codec is not None:
            raise OldRule(f"the table {machine_class.__name__}.{name} has type=")


def _check_module(machine_class: type[StateMachine]) -> None:
    """Raises :class:`OldRule` if the previous version of a class with ``version=`` is defined in another
    module. The inherited methods would then run without the instrumentation that keeps replicas identical."""
    for base in machine_class.__bases__:
        if (
            is_machine(base)
            and machine_name(base) == machine_name(machine_class)
            and base.__module__ != machine_class.__module__
        ):
            raise OldRule(
                f"{machine_class.__name__} is in {machine_class.__module__}, "
                f"but its previous version is in {base.__module__}: move it there, "
                "since nodes check only the methods in a class's own module"
            )


def _seal(machine_class: type[StateMachine], module: ModuleType, tree: ast.Module) -> dict[str, str]:
    """Computes the seal of a class. Raises :class:`OldRule` if that fails or the seal is too large."""
    try:
        seal = seal_of(machine_class, module, tree)
    except LostAssert as error:
        raise OldRule(
            f"{error} uses assert or __debug__, so {machine_class.__name__} would have other results "
            "on this node: start it without PYTHONOPTIMIZE and python -O"
        ) from None
    except Exception as error:  # Sealing imports the project's modules, which may raise anything.
        raise OldRule(f"{machine_class.__name__} uses a module that cannot be imported: {error!r}") from error
    if len(ascii(seal)) > SEAL_BYTES_MAX:
        raise OldRule(
            f"{machine_class.__name__} reaches {len(seal) - 1} top-level names of its project, "
            "too many to check for edits: let it use fewer, or install some modules as a library"
        )
    return seal


def _compiled(name: str) -> tuple[ModuleType, ast.Module]:
    """Compiles and runs a private copy of a module, with step counters in its loops and functions. Returns
    the copy and the syntax tree of the original source."""
    try:
        package = name.rpartition(".")[0]
        if package:
            import_module(package)
        spec = find_spec(name)
    except ImportError as error:
        raise BadMachine(f"the module {name} cannot be imported: {error}") from error
    if spec is None or spec.origin is None or not spec.origin.endswith(".py"):
        raise make_missing_module_error(name)
    path = Path(spec.origin)
    tree = _parsed(path, name)
    module = ModuleType(name)
    module.__file__, module.__package__, module.__spec__ = str(path), package, spec
    vars(module)["__steps__"] = steps
    steps.begin()  # Reset the step counters, since the module may call its own functions at import.
    code = compile(counting(deepcopy(tree)), str(path), "exec", dont_inherit=True)
    # Dataclasses look their module up in sys.modules.
    is_new = sys.modules.setdefault(name, module) is module
    token = ALLOWS_RENAMING.set(True)
    try:
        exec(code, vars(module))
    except Exception as error:
        raise make_import_error(name, error) from error
    finally:
        ALLOWS_RENAMING.reset(token)
        if is_new:
            del sys.modules[name]
    return module, tree


def _parsed(path: Path, module: str) -> ast.Module:
    """Parses a module and returns its syntax tree. Raises :class:`BadMachine` if its code is not
    deterministic."""
    try:
        search = Search(path, module)
    except (SyntaxError, ValueError) as error:
        line = f", line {error.lineno}" if isinstance(error, SyntaxError) else ""
        raise BadMachine(f"{path}{line}: {getattr(error, 'msg', error)}") from error
    problems = sorted(search.problems())
    if problems:
        line_number, text = problems[0]
        more = f" ({len(problems) - 1} more)" if len(problems) > 1 else ""
        raise OldRule(f"{path}, line {line_number}: {text}{more}")
    for source_path, line_number, text in sorted(search.doubts()):
        warnings.warn_explicit(text, UserWarning, str(source_path), line_number)
    SOURCES.add(str(path))
    return search.tree
