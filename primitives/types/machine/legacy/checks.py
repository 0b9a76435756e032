"""Checks the source of users' state machines for non-deterministic code, before ``loading.py`` loads them."""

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
"""Modules whose results depend on the clock, on randomness or on the host."""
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
"""Matches a ``strptime`` format that depends neither on the host's locale nor on its time zone names."""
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
"""Math functions whose results differ in their last digits between CPUs and C libraries."""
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
"""Exceptions that ``except Exception`` does not catch, so raising one would end the node's process."""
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
"""Built-in functions whose result exposes the iteration order of a set."""
_INTERNAL: Final = frozenset(("_context", "_reads", "_view"))
"""The private attribute names of ``StateMachine``. A user's subclass may redefine one by accident."""


def imports(tree: ast.Module, package: str = "") -> dict[str, str]:
    """Maps each name that a module imports to its full dotted name. ``package`` is the module's package, for
    relative imports."""
    full_names: dict[str, str] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                top_package = alias.name.partition(".")[0]
                full_names[alias.asname or top_package] = alias.name if alias.asname else top_package
        elif isinstance(node, ast.ImportFrom):
            parent_parts = package.split(".")[: package.count(".") + 2 - node.level] if node.level else []
            for alias in node.names:
                full_names[alias.asname or alias.name] = ".".join(
                    filter(None, (*parent_parts, node.module, alias.name))
                )
    return full_names


def meaning_of(imported: dict[str, str], node: ast.expr) -> str:
    """Resolves an imported name or attribute to its full dotted name, such as ``time.monotonic``. Returns an
    empty string for other expressions."""
    if isinstance(node, ast.Name):
        return imported.get(node.id, "")
    if isinstance(node, ast.Attribute) and (left := meaning_of(imported, node.value)):
        return f"{left}.{node.attr}"
    return ""


class Search:
    """Checks one module for state machine code whose result may differ between replicas."""

    def __init__(self, path: Path, module: str, searches: dict[Path, Search] | None = None) -> None:
        """Parses the module. ``searches`` maps the path of each project module to its :class:`Search`. The
        new instance adds itself to that dict."""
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
        """Yields (line number, message) for each violation of the determinism rules."""
        for root in self._reached(self._machines()):
            yield from self._within(root)
        for node in (node for machine_class in self._machines() for node in machine_class.body):
            if isinstance(node, ast.FunctionDef) and node.name == "__init__" and _takes_only_self(node.args):
                yield node.lineno, "a machine is made anew for each call: instead of __init__, declare tables"

    def doubts(self) -> Iterator[tuple[Path, int, str]]:
        """Yields (path, line number, message) for each warning about code that might make replicas differ.
        Also checks the code that this module uses from the project's other modules."""
        checked = set(self._reached(self._machines()))
        to_visit: list[tuple[Search, Definition]]
        to_visit = [(self, one) for one in self._classes.values() if self._is_machine(one)]
        seen: set[Definition] = set()
        for search, class_node in {
            ancestor
            for machine in self._classes.values()
            if self._is_machine(machine)
            for ancestor in self._lineage(machine)
        }:
            yield from ((search._path, line, text) for line, text in _internal_names(class_node))
        while to_visit:
            search, start = to_visit.pop()
            for root in search._reached([start]):
                if root in seen:
                    continue
                seen.add(root)
                findings = [*search._forgotten(root), *search._replaced(root), *_roots_of_numbers(root)]
                if root not in checked:
                    findings += search._within(root)
                yield from ((search._path, line, text) for line, text in findings)
                for node in ast.walk(root):
                    if isinstance(node, (ast.Attribute, ast.Name)):
                        to_visit += search._definitions(search._meaning(node))

    def _machines(self) -> list[ast.ClassDef]:
        """Returns this module's state machine classes, without following base classes into other modules."""
        return [node for node in self._classes.values() if self._derives(node)]

    def _derives(self, node: ast.ClassDef) -> bool:
        """Whether a class derives from ``StateMachine``, directly or through classes of this module."""
        for base in node.bases:
            local = self._local_base(base)
            if local is not None and self._derives(local):
                return True
            if self._meaning(base).endswith(".StateMachine"):
                return True
        return False

    def _is_machine(self, node: ast.ClassDef) -> bool:
        """Whether a class derives from ``StateMachine``, possibly through base classes in other modules of
        the project."""
        return self._derives(node) or any(
            isinstance(definition, ast.ClassDef) and search._is_machine(definition)
            for base in node.bases
            for search, definition in self._bases(base)
        )

    def _local_base(self, base: ast.expr) -> ast.ClassDef | None:
        """Returns the class in this module that the base class expression ``base`` names, or None. The class
        must be defined before ``base``, because a class may have the same name as its imported base."""
        local = self._classes.get(name_of(base))
        return local if local is not None and (local.end_lineno or 0) < base.lineno else None

    def _bases(self, base: ast.expr) -> list[tuple[Search, Definition]]:
        """Resolves a base class expression. Returns a list with the :class:`Search` of the defining module
        and the definition, or an empty list if the base is not in the project."""
        local = self._local_base(base)
        return self._definitions(self._meaning(base)) if local is None else [(self, local)]

    def _meaning(self, node: ast.expr) -> str:
        """Returns the full dotted name of an imported name or attribute, or an empty string."""
        return meaning_of(self._imported, node)

    def _reached(self, roots: Iterable[Definition]) -> Iterator[Definition]:
        """Yields ``roots``, and every class or function of this module that they use directly or
        indirectly."""
        to_visit = list(roots)
        seen = {node.name for node in to_visit}
        while to_visit:
            root = to_visit.pop()
            yield root
            for node in ast.walk(root):
                if isinstance(node, ast.Name) and node.id not in seen:
                    seen.add(node.id)
                    definition = self._functions.get(node.id) or self._classes.get(node.id)
                    if definition is not None:
                        to_visit.append(definition)

    def _definitions(self, full_name: str) -> list[tuple[Search, Definition]]:
        """Looks up a full dotted name in the project's other modules. Returns a list with one pair: the
        :class:`Search` of the defining module, and the class or function definition. Returns an empty list if
        the name is not found."""
        module, _, name = full_name.rpartition(".")
        path = _project_file(module, self._module) if module else None
        if path is None:
            return []
        search = self._searches.get(path) or Search(path, module, self._searches)
        definition = search._functions.get(name) or search._classes.get(name)
        if definition is not None:
            return [] if search is self else [(search, definition)]
        origin = search._imported.get(name, "")
        return [] if origin in ("", full_name) else search._definitions(origin)

    def _lineage(self, node: ast.ClassDef) -> Iterator[tuple[Search, ast.ClassDef]]:
        """Yields a class and all its base classes in the project, each with the :class:`Search` of its
        module."""
        yield self, node
        for base in node.bases:
            for search, definition in self._bases(base):
                if isinstance(definition, ast.ClassDef):
                    yield from search._lineage(definition)

    def _replaced(self, root: Definition) -> Iterator[tuple[int, str]]:
        """Yields a warning for each method or table that shadows a name of ``StateMachine``. A class that
        also refers to the original, as in ``super().emit``, overrides it on purpose and gets no warning."""
        if not (isinstance(root, ast.ClassDef) and self._is_machine(root)):
            return
        source = ast.unparse(root)
        for node in root.body:
            for name in INHERITED.intersection(_stored([node])):
                if f"super().{name}" not in source and f"StateMachine.{name}" not in source:
                    text = f"{root.name}.{name} replaces quorate.StateMachine.{name}, also in self.{name}"
                    yield node.lineno, f"{text}: rename it, or write super().{name} for the original"

    def _forgotten(self, root: Definition) -> Iterator[tuple[int, str]]:
        """Yields a warning for each write to state outside the tables. Such state is lost after the call or
        at a restart."""
        remedy = "keep what must last in a quorate.StateTable"
        shared_containers = frozenset(_containers(self.tree.body))
        if isinstance(root, ast.ClassDef) and self._is_machine(root):
            body = [node for _, class_node in self._lineage(root) for node in class_node.body]
            tables = frozenset(f"self.{name}" for name in _containers(body, frozenset(("StateTable",))))
            constants = {name_of(one) for node in body for one in _targets(node)}
            assignments = (one for one in ast.walk(root) if not _updates_table(one, tables))
            for target in (target for node in assignments for target in _targets(node)):
                if (
                    isinstance(target, ast.Attribute)
                    and name_of(target.value) == "self"
                    and target.attr in constants
                ):
                    yield target.lineno, f"self.{target.attr} is forgotten after the call: {remedy}"
            shared_containers |= {
                f"{owner}.{name}" for owner in ("cls", "self", root.name) for name in _containers(body)
            }
        for target in _changes(root, shared_containers):
            text = f"{ast.unparse(target)} is forgotten when the node restarts, and then replicas differ"
            yield target.lineno, f"{text}: {remedy}"

    def _within(self, node: ast.AST, local_names: frozenset[str] = frozenset()) -> Iterator[tuple[int, str]]:
        """Yields (line number, message) for each problem in ``node`` and its children. ``local_names`` holds
        the variables of the enclosing functions, which may shadow built-in functions or modules."""
        local_names |= _variables(node)
        if isinstance(node, ast.FunctionDef) and node.name == "__hash__":
            local_names |= {
                "hash"
            }  # Inside __hash__, hash() is safe: it only places the object in sets and dicts.
        if _root(node) not in local_names | self._defined:
            text = self._problem(node)
            if text:
                yield getattr(node, "lineno", 0), text
                return
            if isinstance(node, ast.Attribute) and self._meaning(node):
                return
        for part in _evaluated(node):
            if not (
                part is getattr(node, "func", None)
                and (self._names_zone(node) or self._parses_numbers(node, local_names))
            ):
                yield from self._within(part, local_names)

    def _names_zone(self, node: ast.AST) -> bool:
        """Whether ``node`` calls ``datetime.fromtimestamp`` with a time zone. Without one, that function uses
        the host's zone."""
        return (
            isinstance(node, ast.Call)
            and self._meaning(node.func) == "datetime.datetime.fromtimestamp"
            and (len(node.args) == 2 or any(one.arg == "tz" for one in node.keywords))
        )

    def _parses_numbers(self, node: ast.AST, local_names: frozenset[str]) -> bool:
        """Whether ``node`` calls ``strptime`` with a purely numeric format, given as a literal or as a module
        constant."""
        if not (isinstance(node, ast.Call) and self._meaning(node.func) in _PARSERS and len(node.args) == 2):
            return False
        format_node: ast.expr | None = node.args[1]
        name = name_of(node.args[1])
        if name not in local_names and list(_stored(self.tree.body)).count(name) == 1:
            for statement in self.tree.body:
                if isinstance(statement, (ast.AnnAssign, ast.Assign)) and name in map(
                    name_of, _targets(statement)
                ):
                    format_node = statement.value
        return (
            isinstance(format_node, ast.Constant)
            and _NUMERIC_FORMAT.fullmatch(str(format_node.value)) is not None
        )

    def _problem(self, node: ast.AST) -> str:
        """Returns a message if ``node`` itself breaks a determinism rule, and otherwise an empty string."""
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
            full_name = self._meaning(node)
            module, dot, _ = full_name.partition(".")
            if full_name in _PARSERS:
                return (
                    f"{full_name} reads names, such as %b and %Z, by the host's locale and time zone: "
                    'write a format of numbers, such as "%d.%m.%Y %z", '
                    "in the call or in a constant of this module"
                )
            if full_name in _ROUNDED:
                return f"{full_name} differs in its last digits between CPUs: use integers"
            if dot and module in _MODULES and not _is_harmless(full_name):
                remedy = "pass what it gives as an argument of the command"
                if module in ("datetime", "time"):
                    remedy = (
                        "use self.unix_ms; self.now_ms is the replicated time of timers, and starts near 0"
                    )
                return f"{full_name} differs between replicas: {remedy}"
        return ""


_SCOPES: Final = (ast.AsyncFunctionDef, ast.FunctionDef, ast.Lambda)
_COMPREHENSIONS: Final = (ast.DictComp, ast.GeneratorExp, ast.ListComp, ast.SetComp)


def _variables(node: ast.AST) -> frozenset[str]:
    """Returns the names of the local variables of a function or comprehension, or an empty set for other
    nodes."""
    if isinstance(node, _COMPREHENSIONS):
        return frozenset(_stored([one.target for one in node.generators]))
    if not isinstance(node, _SCOPES):
        return frozenset()
    arguments = {one.arg for one in ast.walk(node.args) if isinstance(one, ast.arg)}
    body = [node.body] if isinstance(node, ast.Lambda) else node.body
    global_names = {name for one in ast.walk(node) if isinstance(one, ast.Global) for name in one.names}
    return frozenset(arguments.union(_stored(body)) - global_names)


def _stored(parts: Iterable[ast.AST]) -> Iterator[str]:
    """Yields the names that these statements or targets bind, except names local to nested functions, classes
    and comprehensions."""
    for node in parts:
        if isinstance(node, (ast.AsyncFunctionDef, ast.ClassDef, ast.FunctionDef)):
            yield node.name
        elif isinstance(node, ast.Name):
            if not _is_read(node):
                yield node.id
        elif not isinstance(node, (ast.Lambda, *_COMPREHENSIONS)):
            name = getattr(node, "name", None)  # The name bound by ``except ... as`` or by a match pattern.
            if isinstance(name, str) and not isinstance(node, ast.alias):
                yield name
            yield from _stored(ast.iter_child_nodes(node))


def _evaluated(node: ast.AST) -> Iterator[ast.AST]:
    """Iterates over a node's children, except its type annotations."""
    annotation_nodes = (getattr(node, "annotation", None), getattr(node, "returns", None))
    return (part for part in ast.iter_child_nodes(node) if part not in annotation_nodes)


def _root(node: ast.AST) -> str:
    """Returns the first part of a dotted name, such as ``a`` for ``a.b.c``."""
    while isinstance(node, ast.Attribute):
        node = node.value
    return name_of(node)


def _is_read(node: ast.AST) -> bool:
    return isinstance(getattr(node, "ctx", None), ast.Load)


def _targets(node: ast.AST) -> list[ast.expr]:
    """Returns the targets of an assignment statement, or an empty list for other nodes."""
    if isinstance(node, ast.Assign):
        return node.targets
    return [node.target] if isinstance(node, (ast.AnnAssign, ast.AugAssign)) else []


def _containers(body: Iterable[ast.stmt], kinds: frozenset[str] = _CONTAINERS) -> Iterator[str]:
    """Yields each name that ``body``, a module or class body, binds to a container. ``kinds`` holds the names
    of the container types, such as ``list`` and ``dict``."""
    for node in body:
        if isinstance(node, (ast.AnnAssign, ast.Assign)) and _is_container(node.value, kinds):
            yield from filter(None, map(name_of, _targets(node)))


def _is_container(node: ast.expr | None, kinds: frozenset[str] = _CONTAINERS) -> bool:
    if isinstance(node, ast.Call):
        return ast.unparse(node.func).rpartition(".")[2] in kinds
    if kinds is not _CONTAINERS:
        return False
    return isinstance(node, (ast.Dict, ast.DictComp, ast.List, ast.ListComp, ast.Set, ast.SetComp))


def _changes(node: ast.AST, container_names: frozenset[str]) -> Iterator[ast.expr]:
    """Searches ``node`` for code that mutates a container named in ``container_names``, or a mutable default
    argument. Yields the container's expression for each mutation."""
    container_names -= _variables(node)
    if isinstance(node, _SCOPES):
        names = [one.arg for one in (*node.args.posonlyargs, *node.args.args)]
        defaults: list[tuple[str, ast.expr | None]]
        defaults = [*zip(reversed(names), reversed(node.args.defaults), strict=False)]
        defaults += zip((one.arg for one in node.args.kwonlyargs), node.args.kw_defaults, strict=True)
        container_names |= {name for name, value in defaults if _is_container(value)}
    targets = node.targets if isinstance(node, ast.Delete) else _targets(node)
    changed = [one.value for one in targets if isinstance(one, ast.Subscript)]
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in _CHANGING:
        changed = [node.func.value]
    for container in changed:
        if ast.unparse(container) in container_names:
            yield container
    for part in ast.iter_child_nodes(node):
        yield from _changes(part, container_names)


def _internal_names(class_node: ast.ClassDef) -> Iterator[tuple[int, str]]:
    """Yields a warning for each definition of a name in ``_INTERNAL``. Skips classes with ``version=``, for
    which such a clash already fails at import."""
    if not any(one.arg == "version" for one in class_node.keywords):
        for node in class_node.body:
            for name in _INTERNAL.intersection(_stored([node])):
                text = f"{class_node.name}.{name} clashes with a name that quorate.StateMachine uses itself"
                yield node.lineno, f"{text}, so calls may fail: rename it"


def _updates_table(node: ast.AST, tables: frozenset[str]) -> bool:
    """Whether ``node`` is an augmented assignment to one of ``tables``, such as ``self.bids |= more``."""
    return isinstance(node, ast.AugAssign) and ast.unparse(node.target) in tables


def _roots_of_numbers(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yields a warning for each power with a fractional exponent, such as ``x ** 0.5``."""
    for child in ast.walk(node):
        if isinstance(child, ast.BinOp) and isinstance(child.op, ast.Pow) and _is_fraction(child.right):
            text = f"{ast.unparse(child)} differs in its last digits between CPUs"
            yield child.lineno, f"{text}: use integers, or math.sqrt for a square root"


def _is_fraction(node: ast.expr) -> bool:
    if isinstance(node, ast.UnaryOp):
        return _is_fraction(node.operand)
    if isinstance(node, ast.BinOp):
        return isinstance(node.op, ast.Div)
    return isinstance(node, ast.Constant) and isinstance(node.value, float) and not node.value.is_integer()


def _error(node: ast.Raise) -> str:
    """Returns the name of the exception that a ``raise`` statement raises, or an empty string."""
    error = node.exc.func if isinstance(node.exc, ast.Call) else node.exc
    return "" if error is None else name_of(error)


def _takes_only_self(arguments: ast.arguments) -> bool:
    return len(arguments.posonlyargs + arguments.args) == 1 and arguments.vararg is None


def _project_file(module: str, importer: str) -> Path | None:
    """Returns the source path of ``module`` if it is in the same project as the module ``importer``. Returns
    None for a library, or if there is no source file."""
    top_package = module.partition(".")[0]
    if top_package in sys.stdlib_module_names or top_package == "quorate":
        return None
    try:
        spec = find_spec(top_package)
        if spec is None or (top_package != importer.partition(".")[0] and _is_installed(spec.origin)):
            return None
        spec = find_spec(module)
    # find_spec imports parent packages, which may raise anything. The real import reports it.
    except Exception:
        return None
    return Path(spec.origin) if spec is not None and spec.origin and spec.origin.endswith(".py") else None


def _is_installed(origin: str | None) -> bool:
    return origin is None or any(
        Path(origin).is_relative_to(sysconfig.get_path(kind)) for kind in ("platlib", "purelib", "stdlib")
    )


def name_of(node: ast.AST) -> str:
    """Returns the identifier of a ``Name`` node, or an empty string for any other node."""
    return node.id if isinstance(node, ast.Name) else ""


def _is_set(node: ast.expr) -> bool:
    if isinstance(node, ast.Call):
        return name_of(node.func) in ("set", "frozenset")
    return isinstance(node, (ast.Set, ast.SetComp))


def _is_harmless(full_name: str) -> bool:
    """Whether a dotted name is known to be deterministic. That is the case for each name in ``_HARMLESS``,
    for its attributes, and for its parent modules and classes."""
    return any(f"{one}.".startswith(f"{full_name}.") or full_name.startswith(f"{one}.") for one in _HARMLESS)
