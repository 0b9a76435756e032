"""Hashes the source that a version of a user's state machine can run. The result is the version's *seal*. A
changed seal can stop a node from starting (``shards/replica/system/seals.py``), but never affects the result
of a call.

A seal has a hash for each top-level name of the project that the class reaches. That hash covers the
statements that bind or change the name. If the name holds a container, any module may have filled it. So the
hash also covers the container's contents after the import, and the code that those contents refer to
(``contents.py``). For a library, only the imported name is hashed, not its code.

Clusters store seals, so the same source must have the same seal in every release. That is why this file and
``syntax.py`` share no code with ``checks.py``, whose rules may change.
"""

from __future__ import annotations

import ast
import hashlib
import sys
from collections.abc import Iterator
from importlib import import_module
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import Final

from quorate.primitives.types.machine.legacy import syntax
from quorate.primitives.types.machine.legacy.contents import Contents
from quorate.primitives.types.machine.legacy.syntax import Dotted
from quorate.primitives.types.machine.project import project_spec

_READ: Final[dict[str, tuple[ModuleSpec, ast.Module]]] = {}
"""Caches each module's spec and syntax tree by module name. Python imports a module only once, so a later
edit of the file must be ignored."""


class LostAssert(Exception):
    """Raised when ``python -O`` has removed an ``assert`` that the class can reach. The argument is the name
    of the top-level definition that contains the ``assert``."""


def seal_of(machine_class: type, module: ModuleType, tree: ast.Module) -> dict[str, str]:
    """Computes a class's seal: a hash for each qualified name that the class reaches, plus the name of its
    module under the key ``""``. ``tree`` is the source of ``module``. Raises :class:`LostAssert`."""
    names = [name for name, one in vars(module).items() if one is machine_class]
    project = _Project(machine_class, module, tree)
    to_visit: list[tuple[str, Dotted]]
    to_visit = [(module.__name__, (machine_class.__name__ if machine_class.__name__ in names else names[0],))]
    seen = set(to_visit)
    while to_visit:
        new_names = set(project.visit(*to_visit.pop())) - seen
        seen |= new_names
        to_visit += new_names
    if sys.flags.optimize and project.asserting:
        raise LostAssert(min(project.asserting))
    return {"": module.__name__, **project.hashes()}


class _Source:
    """Maps each top-level name of a module to the statements that bind or change it."""

    def __init__(self, tree: ast.Module, package: str, machines: set[str]) -> None:
        self.package: Final = package
        self.statements: Final[dict[str, list[ast.stmt]]] = {}
        body = syntax.essence(tree, machines)
        self.body: Final = body
        functions = {one.name: one for one in body if isinstance(one, ast.FunctionDef)}
        modules = syntax.bound(one for one in body if isinstance(one, ast.Import))
        for statement in body:
            for name in syntax.bound([statement]) | syntax.changed(statement, functions, modules):
                self.statements.setdefault(name, []).append(statement)
        self.stars: Final = [
            target[:-1]
            for statement in self.statements.pop("*", [])
            for name, target in syntax.imported(statement, package)
            if name == "*"
        ]


class _Project:
    """Follows names through the modules of a class's project, and collects their hashes."""

    def __init__(self, machine_class: type, module: ModuleType, tree: ast.Module) -> None:
        self.asserting: Final[set[str]] = set()
        self._forms: Final[dict[str, list[str]]] = {}
        self._held: Final[dict[str, set[str]]] = {}
        self._kind: Final = machine_class
        self._module: Final = module
        self._sources: Final[dict[str, _Source | None]] = {}
        self._add(module.__name__, tree, module.__spec__.parent if module.__spec__ else "")

    def hashes(self) -> dict[str, str]:
        """Returns the hash of each visited name."""
        texts = {name: "\n".join([*forms, *sorted(self._held[name])]) for name, forms in self._forms.items()}
        return {name: hashlib.sha256(texts[name].encode()).hexdigest()[:12] for name in sorted(texts)}

    def visit(self, module: str, dotted: Dotted) -> Iterator[tuple[str, Dotted]]:
        """Adds the top-level name ``dotted[0]`` of ``module`` to the seal. Yields a (module, dotted name)
        pair for each name that its definition refers to. The caller must visit those too."""
        source = self._source(module)
        if source is None:
            return
        # Import the module now. Otherwise an import inside a method would read the file later, perhaps after
        # a deployment has changed it.
        module_object = self._module if module == self._module.__name__ else import_module(module)
        if not dotted:  # The module itself is a value, as in getattr(rules, name).
            yield from ((module, (name,)) for name in source.statements)
            return
        name, rest = dotted[0], dotted[1:]
        statements = source.statements.get(name, [])
        targets = [(*star, name) for star in source.stars if _offers(".".join(star), name)]
        forms = []
        name_parts = (*module.split("."), name)
        key = ".".join(name_parts)
        for statement in statements:
            imported = list(syntax.imported(statement, source.package))
            if not isinstance(statement, (ast.ClassDef, ast.FunctionDef)):
                targets += [target for alias, target in imported if alias == name]
            if not isinstance(statement, (ast.Import, ast.ImportFrom)):
                forms.append(syntax.form(statement))
                yield from self._used(key, module, source, statement)
        self._held.setdefault(key, set())
        if forms:
            yield from self._visit_value(key, vars(module_object).get(name), rest, statements)
        if source.package == module and self._source(key) is not None:
            # After `from .tax import tax`, the package's name stands for the function as well as the module.
            submodule_targets = [one for one in targets if one[: len(name_parts)] == name_parts]
            yield from ((key, one[len(name_parts) :] + rest) for one in submodule_targets)
            if rest or not submodule_targets:
                yield key, rest
            targets = [one for one in targets if one not in submodule_targets]
        yield from ((one[0], one[1:] + rest) for one in targets)
        forms += dict.fromkeys(".".join(one) for one in targets)
        if forms:
            self._forms[key] = forms

    def _used(
        self, key: str, module: str, source: _Source, statement: ast.stmt
    ) -> Iterator[tuple[str, Dotted]]:
        """Yields the (module, dotted name) pairs that ``statement`` reads. The statement belongs to the
        top-level name ``key``. If ``python -O`` would change the statement, ``key`` is added to
        ``asserting``."""
        if any(map(syntax.is_optimized_away, ast.walk(statement))):
            self.asserting.add(key)
        imported = list(syntax.imported(statement, source.package))
        for dotted_name, is_global in syntax.used(statement):
            if is_global:
                yield module, dotted_name
            yield from (
                (target[0], target[1:] + dotted_name[1:])
                for alias, target in imported
                if alias == dotted_name[0]
            )

    def _visit_value(
        self, key: str, value: object, rest: Dotted, statements: list[ast.stmt]
    ) -> Iterator[tuple[str, Dotted]]:
        """Adds the run-time contents of ``value`` to the hash of ``key``. Yields the names of the code that
        those contents refer to."""
        contents, content_texts = Contents(self._module.__name__, self._is_project), self._held[key]
        content_texts.update(contents.held(key, value, rest))
        if isinstance(value, type):
            body = [part for one in statements if isinstance(one, ast.ClassDef) for part in one.body]
            for name in syntax.bound(body):
                content_texts.update(name + one for one in contents.held(name, vars(value).get(name)))
        yield from contents.names
        for module, line in contents.lines:
            source = self._source(module)
            assert source is not None
            for statement in source.body:
                if not syntax.has_line(statement, line):
                    continue
                if isinstance(statement, (ast.ClassDef, ast.FunctionDef)):
                    yield module, (statement.name,)
                # The statement may bind no name, like register(lambda x: x // 2).
                elif statement not in statements:
                    content_texts.add(syntax.form(statement))
                    yield from self._used(key, module, source, statement)

    def _is_project(self, module: object) -> bool:
        """Whether ``module`` is the name of a module that belongs to the user's project."""
        try:
            return isinstance(module, str) and self._source(module) is not None
        except ModuleNotFoundError:  # A class's __module__ can name a module that does not exist.
            return False

    def _source(self, module: str) -> _Source | None:
        """Returns the parsed statements of a project module, or None if the module is not part of the
        project."""
        if module not in self._sources:
            self._sources[module] = None
            if (spec := project_spec(module, self._kind.__module__)) is not None:
                self._add(module, _tree(spec), spec.parent)
        return self._sources[module]

    def _add(self, module: str, tree: ast.Module, package: str | None) -> None:
        """Indexes a module's syntax tree and caches the result."""
        machines = {one.__name__ for one in self._kind.__mro__ if one.__module__ == module}
        self._sources[module] = _Source(tree, package or "", machines)


def _offers(module: str, name: str) -> bool:
    """Whether ``from module import *`` has bound ``name``."""
    namespace = getattr(sys.modules.get(module), "__dict__", {})
    return name in namespace.get("__all__", () if name.startswith("_") else namespace)


def _tree(spec: ModuleSpec) -> ast.Module:
    """Returns a module's syntax tree, parsing its file only once. The tree is empty if there is no source."""
    if spec.name not in _READ or _READ[spec.name][0] is not spec:
        path = Path(spec.origin or "")
        has_source = path.suffix == ".py" and path.is_file()
        _READ[spec.name] = spec, ast.parse(path.read_bytes() if has_source else b"", str(path))
    return _READ[spec.name][1]
