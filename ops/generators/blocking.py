"""Writes the blocking classes from the async ones.

The generator starts at ``Client`` and follows the return types of its methods. So a new class, method or
argument of the async client appears in the blocking client without a change here.
"""

from __future__ import annotations

import ast
import builtins
import re
import sys
import textwrap
from collections.abc import Iterator
from copy import deepcopy
from itertools import groupby
from pathlib import Path
from typing import Final, Generic

from quorate.ops.generators.model import (
    ROOT,
    Class,
    Method,
    Module,
    Parameter,
    Unsupported,
    Variable,
    class_of,
    is_ours,
    is_private,
    lineage,
)
from quorate.ops.generators.source_text import WIDTH, import_line, method, overload, source
from quorate.primitives.public import home
from quorate.primitives.registry import TYPES
from quorate.router.blocking import remote, transacting
from quorate.router.client.client import Client

HEAD: Final = '''\
"""The blocking classes. Do not edit: ``make generated`` writes them from the async ones."""
# mypy: disable-error-code="no-any-return"

from __future__ import annotations
'''
TAIL: Final = 'publish(*(globals()[name] for name in __all__), module="quorate.blocking")\n'
_HIDDEN: Final = {
    "ClientBase",
    "CounterOf",
    "MapOf",
    "Openers",
    "Remote",
    "SortedMapOf",
    "Transacting",
    "TypedOpeners",
    "ValueOf",
    "_Managing",
}
ITERATORS: Final = ("AsyncIterator", "AsyncGenerator", "AsyncIterable")
BLOCKS: Final = ("AbstractAsyncContextManager", "AsyncContextManager")
CALLS: Final = ("Awaitable", "Coroutine")
_BY_HAND: Final = {
    name: module.__name__
    for module in (transacting, remote)
    for name, kind in vars(module).items()
    if isinstance(kind, type) and home(kind) == module.__name__
}
"""Maps the name of each handwritten blocking class to its module."""
_HANDLES: Final = frozenset(found.handle for found in TYPES)


def files() -> dict[Path, str]:
    return {ROOT / "router" / "blocking" / "handles_generated.py": Writer().text()}


def is_async(kind: object) -> bool:
    """Whether a class has public async methods, so that it needs a blocking counterpart."""
    return (
        isinstance(kind, type)
        and is_ours(kind)
        and any(
            (one.is_async or _class_name(one.returns) in ITERATORS)
            and (not one.name.startswith("_") or one.name == "__anext__")
            for base in lineage(kind)
            for one in base.methods
        )
    )


def is_by_hand(kind: type) -> bool:
    """Whether the blocking counterpart of a class is handwritten instead of generated."""
    return kind.__name__ in _BY_HAND


class Writer:
    """Writes the blocking classes."""

    def __init__(self) -> None:
        self.classes: Final[dict[str, str]] = {}
        """The text of each class by its name, bases first."""
        self._waiting: Final[list[type]] = [Client]
        self._imports: Final[set[tuple[str, str]]] = {("quorate.primitives.public", "publish")}
        self._by_hand: Final = {"Transaction"}

    def text(self) -> str:
        while self._waiting:
            self._write(self._waiting.pop(0))
        self._imports.update((_BY_HAND[name], name) for name in self._by_hand)
        by_module: dict[str, list[str]] = {}
        for module, name in self._imports:
            by_module.setdefault(module, []).append(name)
        lines: list[str] = []
        for _, modules in groupby(sorted(sorted(by_module), key=_section), key=_section):
            lines += [*(import_line(module, by_module[module]) for module in modules), ""]
        names = sorted({*self.classes, *self._by_hand} - _HIDDEN)
        listed = textwrap.fill(
            ", ".join(f'"{name}"' for name in names),
            WIDTH - 4,
            initial_indent="    ",
            subsequent_indent="    ",
        )
        everything = f"__all__ = [\n{listed},\n]\n"
        return "\n".join([HEAD, *lines, everything, "", "\n\n".join([*self.classes.values(), TAIL])])

    # --- Classes --------------------------------------------------------------------------------------

    def _write(self, kind: type) -> None:
        if kind.__name__ in self.classes or is_by_hand(kind):
            return
        bases = self._bases(kind)
        read = class_of(kind)
        if kind is Client:
            bases.append(self._use("ClientBase"))
        elif read.name in ("Map", "SortedMap", "Value"):
            bases.append(self._use(f"{read.name}Of") + "[V]")
        elif read.name == "Counter":
            bases.append(self._use("CounterOf"))
        parts = [f"class {read.name}({', '.join(bases)}):\n{_docstring(read.doc, 4, read.module)}"]
        for member in _members(read):
            try:
                parts.append(self._member(read.module, member))
            except Unsupported as error:
                raise Unsupported(f"{read.name}.{member.name}: {error}") from None
        self.classes[read.name] = "".join(parts)

    def _bases(self, kind: type) -> list[str]:
        """Returns the base classes of the blocking class. Generates each base that has public members, and
        replaces any other base by its own bases."""
        found: list[str] = []
        module = class_of(kind).module
        for base, node in zip(kind.__bases__, class_of(kind).bases or [ast.Name("object")], strict=False):
            if base is Generic:
                found.append(self._type(node, module))
            elif not is_ours(base):
                continue
            elif is_by_hand(base):
                # Its type argument is a class that must be written first.
                if isinstance(node, ast.Subscript):
                    self._write(module.resolve(_class_name(node.slice)))
                found.append(self._type(node, module))
            elif _members(class_of(base)):
                self._write(base)
                found.append(self._type(node, module) if isinstance(node, ast.Subscript) else base.__name__)
            else:
                found += [name for name in self._bases(base) if name not in found]
        return found or [self._use("Remote")]

    def _use(self, name: str) -> str:
        self._by_hand.add(name)
        return name

    # --- Members --------------------------------------------------------------------------------------

    def _member(self, module: Module, member: Variable | Method) -> str:
        if isinstance(member, Method) and "property" not in member.decorators:
            return self._method(module, member)
        returns = member.returns if isinstance(member, Method) else member.annotation
        if returns is None:
            raise Unsupported("the attribute needs an annotation")
        name = member.name
        body = f'self._part("{name}")' if self._is_twin(returns, module) else f"self._find().{name}"
        head = f"\n    @property\n    def {name}(self) -> {self._type(returns, module)}:\n"
        return f"{head}{_docstring(member.doc, 8, module)}        return {body}\n"

    def _method(self, module: Module, read: Method) -> str:
        name, returns = {"__aiter__": "__iter__"}.get(read.name, read.name), read.returns
        outer = ast.unparse(returns.value) if isinstance(returns, ast.Subscript) else ""
        inner = returns.slice if isinstance(returns, ast.Subscript) else returns
        first = inner.elts[0] if isinstance(inner, ast.Tuple) else inner
        if read.decorators == ["overload"]:
            self._imports.add(("typing", "overload"))
            parameters, _ = self._signature(module, read, waits=read.is_async)
            return overload(name, parameters, self._type(returns, module))
        if read.decorators:
            raise Unsupported(f"the decorator {read.decorators[0]} is unknown")
        waits = True
        if outer in ITERATORS:
            how, returned = "_iterate", f"{self._use('Items')}[{self._type(first, module)}]"
        elif outer in BLOCKS:
            how, returned = "_enter", f"{self._use('Entering')}[{self._type(first, module)}]"
        elif read.is_async or outer in CALLS:
            result = inner.elts[-1] if outer in CALLS and isinstance(inner, ast.Tuple) else inner
            result = result if outer in CALLS else returns
            how = "_obtain" if self._is_twin(_element(result, "list") or result, module) else "_call"
            returned = self._type(result, module)
            if any("Callable[" in ast.unparse(one.annotation) for one in read.parameters if one.annotation):
                how = "_call_here"
        elif self._is_twin(returns, module):
            waits = hasattr(module.resolve(_class_name(returns)), "__anext__")
            how, returned = "_iterate" if waits else "_open", self._type(returns, module)
        else:
            waits, how, returned = False, "_perform", self._type(returns, module)
        waits = waits and not name.startswith("__")
        parameters, arguments = self._signature(module, read, waits=waits)
        limit = [] if how in ("_open", "_perform") else ["timeout" if waits else "None"]
        body = f"self.{how}({', '.join([*limit, source(ast.Constant(read.name)), *arguments])})"
        return method(name, parameters, returned, _docstring(read.doc, 8, module), f"return {body}")

    def _signature(self, module: Module, read: Method, *, waits: bool) -> tuple[list[str], list[str]]:
        """Returns the parameters of the blocking method, and the arguments that it forwards to the async
        method."""
        positional = [self._parameter(module, read.parameters[0])]
        star, keywords, rest, arguments = "*", [], [], []
        for one in read.parameters[1:]:
            shown = self._parameter(module, one)
            if one.kind == "positional":
                positional.append(shown)
                arguments.append(self._passed(module, one))
            elif one.kind == "keyword":
                if one.name == "timeout":
                    raise Unsupported("the blocking method has an argument `timeout` of its own")
                keywords.append(shown)
                arguments.append(f"{one.name}={self._passed(module, one)}")
            else:
                arguments.append(one.kind + one.name)
                if one.kind == "*":
                    star += shown
                else:
                    rest.append(f"**{shown}")
        if waits:
            self._imports.add(("quorate.primitives.wire.durations", "Duration"))
            keywords.append("timeout: Duration | None = None")
        if keywords or star != "*":
            positional.append(star)
        return [*positional, *keywords, *rest], arguments

    def _passed(self, module: Module, one: Parameter) -> str:
        """Returns the expression that forwards a parameter. Iterables are copied first, so that the client's
        thread never runs a lazy iterable's code."""
        options = () if one.annotation is None else _options(one.annotation)
        element = next(filter(None, (_element(option, "Iterable") for option in options)), None)
        if element is None:
            return one.name
        return f"self.{'_inners' if self._is_twin(element, module) else '_copied'}({one.name})"

    def _parameter(self, module: Module, one: Parameter) -> str:
        shown = one.name if one.annotation is None else f"{one.name}: {self._type(one.annotation, module)}"
        return shown if one.default is None else f"{shown} = {self._type(one.default, module)}"

    # --- Names ----------------------------------------------------------------------------------------

    def _is_twin(self, node: ast.expr, module: Module) -> bool:
        """Whether a type, ignoring ``| None``, is an async class that has a blocking counterpart."""
        parts = [_class_name(part) for part in _options(node)]
        twins = [is_async(module.resolve(part)) for part in parts if part != "None"]
        if any(twins) and len(twins) > 1:
            raise Unsupported(f"of the classes in {ast.unparse(node)} only one may have async methods")
        return any(twins)

    def _type(self, node: ast.expr, module: Module) -> str:
        """Returns the source of a type or default value, using the names of the generated module. Records the
        imports that it needs."""

        class Names(ast.NodeTransformer):
            def visit_Name(_, node: ast.Name) -> ast.expr:
                return ast.Name(self._name(node.id, module))

        return source(Names().visit(deepcopy(node)))

    def _name(self, name: str, module: Module) -> str:
        if hasattr(builtins, name) and name not in module.imports:
            return name
        found = module.resolve(name)
        if is_async(found):
            if is_by_hand(found):
                return self._use(name)
            if found not in self._waiting:
                self._waiting.append(found)
            return name
        where, original = module.origin(name)
        if original in _HANDLES:  # Qualify a type that shares a handle's name, such as codec.Value.
            package, _, last = where.rpartition(".")
            self._imports.add((package, last))
            return f"{last}.{original}"
        alias = "" if name == original else f" as {name}"
        self._imports.add((where, original + alias))
        return name


def _section(module: str) -> int:
    """Sort key of an import: 0 for the standard library, 1 for other packages, 2 for Quorate."""
    package = module.partition(".")[0]
    return 0 if package in sys.stdlib_module_names else 2 if package == "quorate" else 1


def _options(node: ast.expr) -> Iterator[ast.expr]:
    """Yields each member of a union type such as ``A | B``."""
    if isinstance(node, ast.BinOp):
        yield from _options(node.left)
        yield from _options(node.right)
    else:
        yield node


def _class_name(node: ast.expr) -> str:
    """The name of a type without its parameters: ``Task`` for ``Task[V]``."""
    return ast.unparse(node.value if isinstance(node, ast.Subscript) else node)


def _members(read: Class) -> list[Variable | Method]:
    """The attributes, properties and methods that users see."""
    methods = (one for one in read.methods if not one.name.startswith("_") or one.name == "__aiter__")
    return [*read.attributes, *(one for one in methods if not is_private(one.doc))]


def _element(node: ast.expr | None, container: str) -> ast.expr | None:
    """The ``T`` of ``container[T]``; None for other types."""
    return node.slice if isinstance(node, ast.Subscript) and ast.unparse(node.value) == container else None


# --- Docstrings --------------------------------------------------------------------------------------

_WORDS: Final = (
    # A thread's `with` block cannot be cancelled, so describe how a loss shows instead.
    (
        r"the block is cancelled and SessionLost raised",
        "``grant.lost`` is true then, and leaving the block raises SessionLost",
    ),
    (r"The block is cancelled if", "``term.lost`` becomes true if"),
    (r"which raises SessionLost, or if", "and leaving the block raises SessionLost, or if"),
    (r" In a cancelled block that may take up to a second.", ""),
    (r" Wrap it in ``contextlib.aclosing`` if you leave the loop early.", ""),
    # The rest only removes async syntax and event loop terms.
    (r"\ban ``async with``", "a ``with``"),
    (r"\basync (with|for)\b", r"\1"),
    (r"\bawait ", ""),
    (r"\basync def\b", "def"),
    (r"import asyncio, quorate", "import quorate.blocking"),
    (r"quorate\.connect", "quorate.blocking.connect"),
    (r"asyncio\.run\((\w+)\(\)\).*", r"\1()"),
    (r"\btasks of (one|its) event loop\b", "threads"),
    (r":class:`~[\w.]+\.(\w+)`", r":class:`\1`"),
    (r"\b(a|one|the) task\b", r"\1 thread"),
    (r"\btasks\b", "threads"),
)
_TASK_WORDS: Final = 2
"""How many entries at the end of ``_WORDS`` replace "task", in the event loop's sense, with "thread"."""
_OWN_TASKS: Final = "quorate.primitives.types.work_queue.handle"
"""In this module's docstrings, "task" means a work queue's task, so it must not become "thread"."""


def _docstring(text: str, indent: int, module: Module) -> str:
    """Rewrites a docstring from the async client's ``module`` for the blocking client, and returns it as
    indented source."""
    for pattern, word in _WORDS[:-_TASK_WORDS] if module.name == _OWN_TASKS else _WORDS:
        text = re.sub(pattern.replace(" ", r"\s+"), word, text)
    if module.name == _OWN_TASKS:
        text = text.replace("``grant.lost``", "``task.lost``")
    text = textwrap.indent(f'"""{_refilled(text, WIDTH - indent)}', " " * indent)
    end = '"""' if "\n" not in text and len(text) + 3 <= WIDTH else f'\n{" " * indent}"""'
    return f"{text}{end}\n"


def _refilled(text: str, width: int) -> str:
    """Wraps again each paragraph that the replacements have made wider than ``width``."""
    paragraphs = text.split("\n\n")
    for at, paragraph in enumerate(paragraphs):
        is_code = "```" in paragraph
        if not is_code and any(len(line) > width - 3 * (at == 0) for line in paragraph.split("\n")):
            paragraphs[at] = textwrap.fill(" ".join(paragraph.split()), width - 4)
    return "\n\n".join(paragraphs)
