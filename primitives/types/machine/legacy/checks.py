"""Searches the source of users' machines for what would break determinism, before ``loading.py``
loads them."""

from __future__ import annotations

import ast
import re
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from quorate.primitives.types.machine.base import INHERITED

Definition = ast.ClassDef | ast.FunctionDef

_MODULES: Final = frozenset(
    (
        "anyio",
        "asyncio",
        "datetime",
        "gc",
        "http",
        "inspect",
        "io",
        "locale",
        "multiprocessing",
        "os",
        "pathlib",
        "platform",
        "random",
        "requests",
        "secrets",
        "select",
        "shutil",
        "signal",
        "socket",
        "subprocess",
        "sys",
        "tempfile",
        "threading",
        "time",
        "trio",
        "urllib",
        "uuid",
        "weakref",
    )
)
"""Their results depend on the clock, on randomness or on the host."""
_HARMLESS: Final = frozenset(
    (
        "datetime.UTC",
        "datetime.date.fromisoformat",
        "datetime.datetime.fromisoformat",
        "datetime.timedelta",
        "datetime.timezone",
        "uuid.UUID",
        "uuid.uuid5",
    )
)
_PARSERS: Final = frozenset(("datetime.datetime.strptime", "time.strptime"))
_NUMERIC_FORMAT: Final = re.compile(r"([^%]|%[dfGHIjmMSuUVwWyYz%])*")
"""A format of ``strptime`` that needs neither the host's locale nor the names of its time zone."""
_ROUNDED: Final = frozenset(
    f"math.{name}"
    for name in (
        "acos",
        "acosh",
        "asin",
        "asinh",
        "atan",
        "atan2",
        "atanh",
        "cbrt",
        "cos",
        "cosh",
        "erf",
        "erfc",
        "exp",
        "exp2",
        "expm1",
        "gamma",
        "lgamma",
        "log",
        "log10",
        "log1p",
        "log2",
        "pow",
        "sin",
        "sinh",
        "tan",
        "tanh",
    )
)
"""Their last digits differ between CPUs and C libraries."""
_BUILTINS: Final = frozenset(
    (
        "__import__",
        "breakpoint",
        "compile",
        "eval",
        "exec",
        "exit",
        "globals",
        "hash",
        "id",
        "input",
        "locals",
        "open",
        "quit",
        "vars",
    )
)
_ENDINGS: Final = frozenset(("BaseException", "GeneratorExit", "KeyboardInterrupt", "SystemExit"))
"""These end a program unless it catches them."""
_CONTAINERS: Final = frozenset(
    ("Counter", "OrderedDict", "bytearray", "defaultdict", "deque", "dict", "list", "set")
)
_CHANGING: Final = frozenset(
    (
        "add",
        "append",
        "appendleft",
        "clear",
        "discard",
        "extend",
        "extendleft",
        "insert",
        "pop",
        "popitem",
        "popleft",
        "remove",
        "reverse",
        "setdefault",
        "sort",
        "update",
    )
)
"""Methods that change a list, dict or set."""
_ORDERING: Final = frozenset(("enumerate", "iter", "list", "map", "reversed", "tuple", "zip"))
"""These keep the order of a set."""
_INTERNAL: Final = frozenset(("_context", "_reads", "_view"))
"""The names that ``StateMachine`` uses itself, and that a subclass may choose by accident."""


def imports(tree: ast.Module, package: str = "") -> dict[str, str]:
    """By name in the module, which is in ``package``: what it stands for."""
    found: dict[str, str] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for one in node.names:
                first = one.name.partition(".")[0]
                found[one.asname or first] = one.name if one.asname else first
        elif isinstance(node, ast.ImportFrom):
            above = package.split(".")[: package.count(".") + 2 - node.level] if node.level else []
            for one in node.names:
                found[one.asname or one.name] = ".".join(filter(None, (*above, node.module, one.name)))
    return found


def meaning_of(imported: dict[str, str], node: ast.expr) -> str:
    """Resolves a dotted name, such as ``time.monotonic``; empty for other expressions."""
    if isinstance(node, ast.Name):
        return imported.get(node.id, "")
    if isinstance(node, ast.Attribute) and (left := meaning_of(imported, node.value)):
        return f"{left}.{node.attr}"
    return ""


class Search:
    """Searches a module for code of machines whose result may differ between replicas."""

    def __init__(self, path: Path, module: str, searches: dict[Path, Search] | None = None) -> None:
        """``searches``: those of the project's other modules so far."""
        self.tree: Final = ast.parse(path.read_bytes(), str(path))
        self._path: Final = path
        self._module: Final = module
        self._searches: Final = {} if searches is None else searches
        self._searches[path] = self
        package = module if path.name == "__init__.py" else module.rpartition(".")[0]
        self._imported: Final = imports(self.tree, package)
        body = self.tree.body
        self._functions: Final = {node.name: node for node in body if isinstance(node, ast.FunctionDef)}
        self._classes: Final = {node.name: node for node in body if isinstance(node, ast.ClassDef)}
        self._defined: Final = frozenset(_stored(body)) - self._imported.keys()

    def problems(self) -> Iterator[tuple[int, str]]:
        """Each line with a problem, and its description."""
        for root in self._reached(self._machines()):
            yield from self._within(root)
        for node in (node for kind in self._machines() for node in kind.body):
            if isinstance(node, ast.FunctionDef) and node.name == "__init__" and _takes_only_self(node.args):
                yield node.lineno, "a machine is made anew for each call: instead of __init__, declare tables"

    def doubts(self) -> Iterator[tuple[Path, int, str]]:
        """Each line, also in the project's other modules, that may make replicas differ, but need not."""
        checked = set(self._reached(self._machines()))
        waiting: list[tuple[Search, Definition]]
        waiting = [(self, one) for one in self._classes.values() if self._is_machine(one)]
        seen: set[Definition] = set()
        for search, kind in {
            one
            for machine in self._classes.values()
            if self._is_machine(machine)
            for one in self._lineage(machine)
        }:
            yield from ((search._path, line, text) for line, text in _internal_names(kind))
        while waiting:
            search, start = waiting.pop()
            for root in search._reached([start]):
                if root in seen:
                    continue
                seen.add(root)
                found = [*search._forgotten(root), *search._replaced(root), *_roots_of_numbers(root)]
                if root not in checked:
                    found += search._within(root)
                yield from ((search._path, line, text) for line, text in found)
                for node in ast.walk(root):
                    if isinstance(node, (ast.Attribute, ast.Name)):
                        waiting += search._definitions(search._meaning(node))

    def _machines(self) -> list[ast.ClassDef]:
        return [node for node in self._classes.values() if self._derives(node)]

    def _derives(self, node: ast.ClassDef) -> bool:
        for base in node.bases:
            local = self._local_base(base)
            if local is not None and self._derives(local):
                return True
            if self._meaning(base).endswith(".StateMachine"):
                return True
        return False

    def _is_machine(self, node: ast.ClassDef) -> bool:
        """Like :meth:`_derives`, but the class between may be in another module of the project."""
        return self._derives(node) or any(
            isinstance(one, ast.ClassDef) and search._is_machine(one)
            for base in node.bases
            for search, one in self._bases(base)
        )

    def _local_base(self, base: ast.expr) -> ast.ClassDef | None:
        """The class of this module that a base names. A class may have the name of its imported base."""
        local = self._classes.get(name_of(base))
        return local if local is not None and (local.end_lineno or 0) < base.lineno else None

    def _bases(self, base: ast.expr) -> list[tuple[Search, Definition]]:
        local = self._local_base(base)
        return self._definitions(self._meaning(base)) if local is None else [(self, local)]

    def _meaning(self, node: ast.expr) -> str:
        return meaning_of(self._imported, node)

    def _reached(self, roots: Iterable[Definition]) -> Iterator[Definition]:
        """These classes and functions, and those of the module that they use."""
        waiting = list(roots)
        seen = {node.name for node in waiting}
        while waiting:
            root = waiting.pop()
            yield root
            for node in ast.walk(root):
                if isinstance(node, ast.Name) and node.id not in seen:
                    seen.add(node.id)
                    used = self._functions.get(node.id) or self._classes.get(node.id)
                    if used is not None:
                        waiting.append(used)

    def _definitions(self, meaning: str) -> list[tuple[Search, Definition]]:
        """The class or function of another module of the project that an imported name stands for; nothing if
        it is none."""
        module, _, name = meaning.rpartition(".")
        path = _project_file(module, self._module) if module else None
        if path is None:
            return []
        search = self._searches.get(path) or Search(path, module, self._searches)
        found = search._functions.get(name) or search._classes.get(name)
        if found is not None:
            return [] if search is self else [(search, found)]
        origin = search._imported.get(name, "")
        return [] if origin in ("", meaning) else search._definitions(origin)

    def _lineage(self, node: ast.ClassDef) -> Iterator[tuple[Search, ast.ClassDef]]:
        """A class and its base classes in the project."""
        yield self, node
        for base in node.bases:
            for search, one in self._bases(base):
                if isinstance(one, ast.ClassDef):
                    yield from search._lineage(one)

    def _replaced(self, root: Definition) -> Iterator[tuple[int, str]]:
        """Each method or table that hides a name of ``StateMachine``, unless the class shows that it
        knows."""
        if not (isinstance(root, ast.ClassDef) and self._is_machine(root)):
            return
        source = ast.unparse(root)
        for node in root.body:
            for name in INHERITED.intersection(_stored([node])):
                if f"super().{name}" not in source and f"StateMachine.{name}" not in source:
                    text = f"{root.name}.{name} replaces quorate.StateMachine.{name}, also in self.{name}"
                    yield node.lineno, f"{text}: rename it, or write super().{name} for the original"

    def _forgotten(self, root: Definition) -> Iterator[tuple[int, str]]:
        """Each line that changes something which does not last."""
        remedy = "keep what must last in a quorate.StateTable"
        lasting = frozenset(_containers(self.tree.body))
        if isinstance(root, ast.ClassDef) and self._is_machine(root):
            body = [node for _, kind in self._lineage(root) for node in kind.body]
            tables = frozenset(f"self.{name}" for name in _containers(body, frozenset(("StateTable",))))
            constants = {name_of(one) for node in body for one in _targets(node)}
            assignments = (one for one in ast.walk(root) if not _updates_table(one, tables))
            for one in (one for node in assignments for one in _targets(node)):
                if isinstance(one, ast.Attribute) and name_of(one.value) == "self" and one.attr in constants:
                    yield one.lineno, f"self.{one.attr} is forgotten after the call: {remedy}"
            lasting |= {
                f"{owner}.{name}" for owner in ("cls", "self", root.name) for name in _containers(body)
            }
        for one in _changes(root, lasting):
            text = f"{ast.unparse(one)} is forgotten when the node restarts, and then replicas differ"
            yield one.lineno, f"{text}: {remedy}"

    def _within(self, node: ast.AST, known: frozenset[str] = frozenset()) -> Iterator[tuple[int, str]]:
        """The problems in a part of a function or class. ``known``: the variables of the functions around it,
        which may have the names of built-in functions or modules."""
        known |= _variables(node)
        if isinstance(node, ast.FunctionDef) and node.name == "__hash__":
            known |= {"hash"}  # It only places the object in sets and dicts.
        if _root(node) not in known | self._defined:
            text = self._problem(node)
            if text:
                yield getattr(node, "lineno", 0), text
                return
            if isinstance(node, ast.Attribute) and self._meaning(node):
                return
        for part in _evaluated(node):
            if not (
                part is getattr(node, "func", None)
                and (self._names_zone(node) or self._parses_numbers(node, known))
            ):
                yield from self._within(part, known)

    def _names_zone(self, node: ast.AST) -> bool:
        """Whether this is ``datetime.fromtimestamp`` with a time zone. Without one it uses the host's."""
        return (
            isinstance(node, ast.Call)
            and self._meaning(node.func) == "datetime.datetime.fromtimestamp"
            and (len(node.args) == 2 or any(one.arg == "tz" for one in node.keywords))
        )

    def _parses_numbers(self, node: ast.AST, known: frozenset[str]) -> bool:
        """Whether this is ``strptime`` with a numeric format, in the call or in a constant of the module."""
        if not (isinstance(node, ast.Call) and self._meaning(node.func) in _PARSERS and len(node.args) == 2):
            return False
        given: ast.expr | None = node.args[1]
        name = name_of(node.args[1])
        if name not in known and list(_stored(self.tree.body)).count(name) == 1:
            for one in self.tree.body:
                if isinstance(one, (ast.AnnAssign, ast.Assign)) and name in map(name_of, _targets(one)):
                    given = one.value
        return isinstance(given, ast.Constant) and _NUMERIC_FORMAT.fullmatch(str(given.value)) is not None

    def _problem(self, node: ast.AST) -> str:
        if isinstance(node, ast.Global):
            return f"the state of a machine is in its tables, not in the global {node.names[0]}"
        if isinstance(node, ast.Raise) and _error(node) in _ENDINGS:
            return f"{_error(node)} is for ending programs: raise quorate.CommandRefused"
        if isinstance(node, (ast.AsyncFunctionDef, ast.Await)):
            return "a machine cannot wait: its methods are plain functions"
        if isinstance(node, ast.Call) and name_of(node.func) in _ORDERING and any(map(_is_set, node.args)):
            return "the order of a set differs between replicas: use sorted(...)"
        if name_of(node) in _BUILTINS and name_of(node) not in self._imported and _is_read(node):
            return f"{name_of(node)}() differs between replicas, or reaches outside of the machine"
        if isinstance(node, (ast.Name, ast.Attribute)):
            meaning = self._meaning(node)
            module, dot, _ = meaning.partition(".")
            if meaning in _PARSERS:
                return (
                    f"{meaning} reads names, such as %b and %Z, by the host's locale and time zone: write a "
                    'format of numbers, such as "%d.%m.%Y %z", in the call or in a constant of this module'
                )
            if meaning in _ROUNDED:
                return f"{meaning} differs in its last digits between CPUs: use integers"
            if dot and module in _MODULES and not _is_harmless(meaning):
                remedy = "pass what it gives as an argument of the command"
                if module in ("datetime", "time"):
                    remedy = (
                        "use self.unix_ms; self.now_ms is the replicated time of timers, and starts near 0"
                    )
                return f"{meaning} differs between replicas: {remedy}"
        return ""


_SCOPES: Final = (ast.AsyncFunctionDef, ast.FunctionDef, ast.Lambda)
_COMPREHENSIONS: Final = (ast.DictComp, ast.GeneratorExp, ast.ListComp, ast.SetComp)


def _variables(node: ast.AST) -> frozenset[str]:
    """The variables that a function or comprehension has of its own; none for other nodes."""
    if isinstance(node, _COMPREHENSIONS):
        return frozenset(_stored([one.target for one in node.generators]))
    if not isinstance(node, _SCOPES):
        return frozenset()
    arguments = {one.arg for one in ast.walk(node.args) if isinstance(one, ast.arg)}
    body = [node.body] if isinstance(node, ast.Lambda) else node.body
    shared = {name for one in ast.walk(node) if isinstance(one, ast.Global) for name in one.names}
    return frozenset(arguments.union(_stored(body)) - shared)


def _stored(parts: Iterable[ast.AST]) -> Iterator[str]:
    """The names that statements or targets set, without those of functions and comprehensions in them."""
    for node in parts:
        if isinstance(node, (ast.AsyncFunctionDef, ast.ClassDef, ast.FunctionDef)):
            yield node.name
        elif isinstance(node, ast.Name):
            if not _is_read(node):
                yield node.id
        elif not isinstance(node, (ast.Lambda, *_COMPREHENSIONS)):
            name = getattr(node, "name", None)  # of an error, or in a pattern
            if isinstance(name, str) and not isinstance(node, ast.alias):
                yield name
            yield from _stored(ast.iter_child_nodes(node))


def _evaluated(node: ast.AST) -> Iterator[ast.AST]:
    """The parts of a node that run, so without annotations."""
    hidden = (getattr(node, "annotation", None), getattr(node, "returns", None))
    return (part for part in ast.iter_child_nodes(node) if part not in hidden)


def _root(node: ast.AST) -> str:
    """The name that a dotted name begins with."""
    while isinstance(node, ast.Attribute):
        node = node.value
    return name_of(node)


def _is_read(node: ast.AST) -> bool:
    return isinstance(getattr(node, "ctx", None), ast.Load)


def _targets(node: ast.AST) -> list[ast.expr]:
    if isinstance(node, ast.Assign):
        return node.targets
    return [node.target] if isinstance(node, (ast.AnnAssign, ast.AugAssign)) else []


def _containers(body: Iterable[ast.stmt], kinds: frozenset[str] = _CONTAINERS) -> Iterator[str]:
    """The names that a module or class gives to lists, dicts and the like."""
    for node in body:
        if isinstance(node, (ast.AnnAssign, ast.Assign)) and _is_container(node.value, kinds):
            yield from filter(None, map(name_of, _targets(node)))


def _is_container(node: ast.expr | None, kinds: frozenset[str] = _CONTAINERS) -> bool:
    if isinstance(node, ast.Call):
        return ast.unparse(node.func).rpartition(".")[2] in kinds
    if kinds is not _CONTAINERS:
        return False
    return isinstance(node, (ast.Dict, ast.DictComp, ast.List, ast.ListComp, ast.Set, ast.SetComp))


def _changes(node: ast.AST, lasting: frozenset[str]) -> Iterator[ast.expr]:
    """Each place that changes one of the containers ``lasting``."""
    lasting -= _variables(node)
    if isinstance(node, _SCOPES):
        names = [one.arg for one in (*node.args.posonlyargs, *node.args.args)]
        defaults: list[tuple[str, ast.expr | None]]
        defaults = [*zip(reversed(names), reversed(node.args.defaults), strict=False)]
        defaults += zip((one.arg for one in node.args.kwonlyargs), node.args.kw_defaults, strict=True)
        lasting |= {name for name, value in defaults if _is_container(value)}
    targets = node.targets if isinstance(node, ast.Delete) else _targets(node)
    changed = [one.value for one in targets if isinstance(one, ast.Subscript)]
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in _CHANGING:
        changed = [node.func.value]
    for one in changed:
        if ast.unparse(one) in lasting:
            yield one
    for part in ast.iter_child_nodes(node):
        yield from _changes(part, lasting)


def _internal_names(kind: ast.ClassDef) -> Iterator[tuple[int, str]]:
    """Each line that defines one of ``_INTERNAL``. With ``version=``, that is an error at the import."""
    if not any(one.arg == "version" for one in kind.keywords):
        for node in kind.body:
            for name in _INTERNAL.intersection(_stored([node])):
                text = f"{kind.name}.{name} clashes with a name that quorate.StateMachine uses itself"
                yield node.lineno, f"{text}, so calls may fail: rename it"


def _updates_table(node: ast.AST, tables: frozenset[str]) -> bool:
    return isinstance(node, ast.AugAssign) and ast.unparse(node.target) in tables


def _roots_of_numbers(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Each line with a power such as ``x ** 0.5``."""
    for one in ast.walk(node):
        if isinstance(one, ast.BinOp) and isinstance(one.op, ast.Pow) and _is_fraction(one.right):
            text = f"{ast.unparse(one)} differs in its last digits between CPUs"
            yield one.lineno, f"{text}: use integers, or math.sqrt for a square root"


def _is_fraction(node: ast.expr) -> bool:
    if isinstance(node, ast.UnaryOp):
        return _is_fraction(node.operand)
    if isinstance(node, ast.BinOp):
        return isinstance(node.op, ast.Div)
    return isinstance(node, ast.Constant) and isinstance(node.value, float) and not node.value.is_integer()


def _error(node: ast.Raise) -> str:
    """The name of the error that a statement raises."""
    error = node.exc.func if isinstance(node.exc, ast.Call) else node.exc
    return "" if error is None else name_of(error)


def _takes_only_self(arguments: ast.arguments) -> bool:
    return len(arguments.posonlyargs + arguments.args) == 1 and arguments.vararg is None


def _project_file(module: str, user: str) -> Path | None:
    """The source of a module if it belongs to the project of the module ``user``, and not to a library."""
    first = module.partition(".")[0]
    if first in sys.stdlib_module_names or first == "quorate":
        return None
    try:
        spec = find_spec(first)
        if spec is None or (first != user.partition(".")[0] and _is_installed(spec.origin)):
            return None
        spec = find_spec(module)
    except Exception:  # It raises what a package raises, which the module's own import shows.
        return None
    return Path(spec.origin) if spec is not None and spec.origin and spec.origin.endswith(".py") else None


def _is_installed(origin: str | None) -> bool:
    return origin is None or any(
        Path(origin).is_relative_to(sysconfig.get_path(kind)) for kind in ("platlib", "purelib", "stdlib")
    )


def name_of(node: ast.AST) -> str:
    return node.id if isinstance(node, ast.Name) else ""


def _is_set(node: ast.expr) -> bool:
    if isinstance(node, ast.Call):
        return name_of(node.func) in ("set", "frozenset")
    return isinstance(node, (ast.Set, ast.SetComp))


def _is_harmless(meaning: str) -> bool:
    """Whether a name, or one that continues it, gives the same on every replica."""
    return any(f"{one}.".startswith(f"{meaning}.") or meaning.startswith(f"{one}.") for one in _HARMLESS)
