"""Writes ``handles_generated.py``, the blocking classes, from the async ones, for ``make generated``.

It begins with ``Client`` and follows what its methods return. So a class, a method or an argument that is new
in the async client is new in the blocking one without a line here.
"""

from __future__ import annotations

import ast
import builtins
import re
import sys
import textwrap
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from inspect import getsource
from itertools import groupby
from pathlib import Path
from typing import Any, Final, Generic, NamedTuple

from quorate.primitives.public import home
from quorate.router.blocking import remote
from quorate.router.blocking.source_text import WIDTH, import_line, method, overload, source
from quorate.router.client.client import Client

OUTPUT: Final = Path(__file__).with_name("handles_generated.py")
COMMAND: Final = "make generated"
HEAD: Final = f'''\
"""The blocking classes. Written by ``generator.py`` from the async ones: do not edit, but run

    {COMMAND}
"""
# mypy: disable-error-code="no-any-return"

from __future__ import annotations
'''
TAIL: Final = 'publish(*(globals()[name] for name in __all__), module="quorate.blocking")\n'
_HIDDEN: Final = {"ClientBase", "Openers", "Remote", "Transacting", "TypedOpeners", "_Managing"}
ITERATORS: Final = ("AsyncIterator", "AsyncGenerator", "AsyncIterable")
BLOCKS: Final = ("AbstractAsyncContextManager", "AsyncContextManager")
CALLS: Final = ("Awaitable", "Coroutine")


class Unsupported(Exception):
    """The generator cannot translate a method. The text says which, and why."""


class Module(NamedTuple):
    """A module of the async client."""

    name: str
    tree: ast.Module
    imports: dict[str, tuple[str, str]]
    """By the names that the module uses: the module that each comes from, and its name there."""

    def node(self, kind: type) -> ast.ClassDef:
        """The source of a class."""
        classes = (node for node in self.tree.body if isinstance(node, ast.ClassDef))
        return next(node for node in classes if node.name == kind.__name__)


@cache
def module_of(thing: Any) -> Module:
    """The module in which a class is defined."""
    module = import_module(home(thing))
    tree = ast.parse(getsource(module))
    imports = {
        alias.asname or alias.name: (node.module or "", alias.name)
        for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    return Module(module.__name__, tree, imports)


def is_async(kind: object) -> bool:
    """Whether a class has public methods that wait, so that it needs a blocking twin."""
    if not isinstance(kind, type) or not home(kind).startswith("quorate."):
        return False
    return any(
        isinstance(node, ast.AsyncFunctionDef) and (not node.name.startswith("_") or node.name == "__anext__")
        for base in kind.__mro__ if home(base).startswith("quorate.")
        for node in module_of(base).node(base).body
    )


def is_by_hand(kind: type) -> bool:
    """Whether ``remote.py`` has the blocking twin of a class."""
    return isinstance(vars(remote).get(kind.__name__), type)


class Writer:
    """Writes the blocking classes."""

    def __init__(self) -> None:
        self.classes: Final[dict[str, str]] = {}
        """The text of each class by its name, bases first."""
        self._waiting: Final[list[type]] = [Client]
        self._imports: Final[set[tuple[str, str]]] = {("quorate.primitives.public", "publish")}
        self._by_hand: Final[set[str]] = set()

    def text(self) -> str:
        """The whole module."""
        while self._waiting:
            self._write(self._waiting.pop(0))
        self._imports.update((remote.__name__, name) for name in self._by_hand)
        by_module: dict[str, list[str]] = {}
        for module, name in self._imports:
            by_module.setdefault(module, []).append(name)
        lines: list[str] = []
        for _, modules in groupby(sorted(sorted(by_module), key=_section), key=_section):
            lines += [*(import_line(module, by_module[module]) for module in modules), ""]
        names = sorted({*self.classes, *self._by_hand} - _HIDDEN)
        listed = textwrap.fill(", ".join(f'"{name}"' for name in names), WIDTH - 4, initial_indent="    ",
                               subsequent_indent="    ")
        everything = f"__all__ = [\n{listed},\n]\n"
        return "\n".join([HEAD, *lines, everything, "", "\n\n".join([*self.classes.values(), TAIL])])

    # --- Classes --------------------------------------------------------------------------------------

    def _write(self, kind: type) -> None:
        if kind.__name__ in self.classes or is_by_hand(kind):
            return
        bases = self._bases(kind)
        module = module_of(kind)
        node = module.node(kind)
        if kind is Client:
            bases.append(self._use("ClientBase"))
        parts = [part for member in members(node) for part in self._member(kind, module, member)]
        text = ast.get_docstring(node) or ""
        head = f"class {kind.__name__}({', '.join(bases)}):\n{_docstring(text, 4, module)}"
        self.classes[kind.__name__] = "".join([head, *parts])

    def _bases(self, kind: type) -> list[str]:
        """The bases of the blocking class. Writes those that have public members, and skips the others."""
        found: list[str] = []
        module = module_of(kind)
        for base, node in zip(kind.__bases__, module.node(kind).bases or [ast.Name("object")], strict=False):
            if base is Generic:
                found.append(self._type(node, module))
            elif base is object or not home(base).startswith("quorate."):
                continue
            elif is_by_hand(base):
                if isinstance(node, ast.Subscript):  # Its parameter is a class, and has to come first.
                    self._write(self._found(_class_name(node.slice), module))
                found.append(self._type(node, module))
            elif any(True for _ in members(module_of(base).node(base))):
                self._write(base)
                found.append(self._type(node, module) if isinstance(node, ast.Subscript) else base.__name__)
            else:
                found += [name for name in self._bases(base) if name not in found]
        return found or [self._use("Remote")]

    def _use(self, name: str) -> str:
        self._by_hand.add(name)
        return name

    # --- Members --------------------------------------------------------------------------------------

    def _member(self, kind: type, module: Module, member: ast.stmt) -> Iterator[str]:
        if isinstance(member, ast.AnnAssign | ast.Assign):
            yield self._attribute(kind, module, member)
        elif isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
            try:
                yield self._method(module, member)
            except Unsupported as error:
                raise Unsupported(f"{kind.__name__}.{member.name}: {error}") from None

    def _attribute(self, kind: type, module: Module, member: ast.AnnAssign | ast.Assign) -> str:
        """A property for an attribute that ``__init__`` sets."""
        target = member.target if isinstance(member, ast.AnnAssign) else member.targets[0]
        assert isinstance(target, ast.Attribute)
        annotation, value = getattr(member, "annotation", None), member.value
        if isinstance(annotation, ast.Subscript) and ast.unparse(annotation.value) == "Final":
            annotation = annotation.slice
        elif annotation is None or ast.unparse(annotation) == "Final":
            creator = next(one for one in module.node(kind).body if getattr(one, "name", "") == "__init__")
            assert isinstance(creator, ast.FunctionDef)
            given = {one.arg: one.annotation for one in (*creator.args.args, *creator.args.kwonlyargs)}
            annotation = given.get(ast.unparse(value)) if value is not None else None
            if isinstance(value, ast.Call):
                annotation = value.func
        if annotation is None:
            raise Unsupported(f"{kind.__name__}.{target.attr} has no type that its text names")
        returned = self._type(annotation, module)
        how = "_part" if self._is_twin(annotation, module) else None
        body = f'self.{how}("{target.attr}")' if how else f"self._find().{target.attr}"
        text = next(text for one, text in attributes(module.node(kind)) if one is member)
        return (f"\n    @property\n    def {target.attr}(self) -> {returned}:\n{_docstring(text, 8, module)}"
                f"        return {body}\n")

    def _method(self, module: Module, node: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
        decorators = [ast.unparse(one) for one in node.decorator_list]
        name = {"__aiter__": "__iter__"}.get(node.name, node.name)
        returns = node.returns or ast.Constant(None)
        outer = ast.unparse(returns.value) if isinstance(returns, ast.Subscript) else ""
        inner = returns.slice if isinstance(returns, ast.Subscript) else returns
        first = inner.elts[0] if isinstance(inner, ast.Tuple) else inner
        text = _docstring(ast.get_docstring(node) or "", 8, module)
        if "property" in decorators:
            is_twin = self._is_twin(returns, module)
            how = f'self._part("{node.name}")' if is_twin else f"self._find().{node.name}"
            return (f"\n    @property\n    def {name}(self) -> {self._type(returns, module)}:\n{text}"
                    f"        return {how}\n")
        if decorators == ["overload"]:
            self._imports.add(("typing", "overload"))
            parameters, _ = self._signature(module, node, waits=isinstance(node, ast.AsyncFunctionDef))
            return overload(name, parameters, self._type(returns, module))
        if decorators:
            raise Unsupported(f"the decorator {decorators[0]} is unknown")
        waits = True
        if outer in ITERATORS:
            how, returned = "_iterate", f"{self._use('Items')}[{self._type(first, module)}]"
        elif outer in BLOCKS:
            how, returned = "_enter", f"{self._use('Entering')}[{self._type(first, module)}]"
        elif isinstance(node, ast.AsyncFunctionDef) or outer in CALLS:
            result = inner.elts[-1] if outer in CALLS and isinstance(inner, ast.Tuple) else inner
            result = result if outer in CALLS else returns
            how = "_obtain" if self._is_twin(_element(result, "list") or result, module) else "_call"
            returned = self._type(result, module)
            if any("Callable[" in ast.unparse(one.annotation) for one in _parameters(node) if one.annotation):
                how = "_call_here"
        elif self._is_twin(returns, module):
            waits = self._is_iterator(returns, module)
            how, returned = "_iterate" if waits else "_open", self._type(returns, module)
        else:
            waits, how, returned = False, "_perform", self._type(returns, module)
        waits = waits and not name.startswith("__")
        parameters, arguments = self._signature(module, node, waits=waits)
        limit = [] if how in ("_open", "_perform") else ["timeout" if waits else "None"]
        body = f"self.{how}({', '.join([*limit, source(ast.Constant(node.name)), *arguments])})"
        return method(name, parameters, returned, text, f"return {body}")

    def _signature(
        self, module: Module, node: ast.FunctionDef | ast.AsyncFunctionDef, *, waits: bool
    ) -> tuple[list[str], list[str]]:
        """The parameters of the blocking method, and the arguments that it passes on."""
        given = node.args
        itself, *positional = [*given.posonlyargs, *given.args]
        parameters, arguments = [self._parameter(module, itself, None)], []
        defaults: list[ast.expr | None] = [None] * (len(positional) - len(given.defaults))
        for one, default in zip(positional, [*defaults, *given.defaults], strict=True):
            parameters.append(self._parameter(module, one, default))
            arguments.append(self._passed(module, one))
        if given.vararg is not None:
            parameters.append(f"*{self._parameter(module, given.vararg, None)}")
            arguments.append(f"*{given.vararg.arg}")
        elif given.kwonlyargs or waits:
            parameters.append("*")
        for one, default in zip(given.kwonlyargs, given.kw_defaults, strict=True):
            if one.arg == "timeout":
                raise Unsupported("the blocking method has an argument `timeout` of its own")
            parameters.append(self._parameter(module, one, default))
            arguments.append(f"{one.arg}={self._passed(module, one)}")
        if waits:
            parameters.append("timeout: float | None = None")
        if given.kwarg is not None:
            parameters.append(f"**{self._parameter(module, given.kwarg, None)}")
            arguments.append(f"**{given.kwarg.arg}")
        return parameters, arguments

    def _passed(self, module: Module, one: ast.arg) -> str:
        """An argument as it is passed on. The client's thread must not run what a lazy iterable does."""
        options = () if one.annotation is None else _options(one.annotation)
        element = next(filter(None, (_element(option, "Iterable") for option in options)), None)
        if element is None:
            return one.arg
        return f"self.{'_inners' if self._is_twin(element, module) else '_copied'}({one.arg})"

    def _parameter(self, module: Module, one: ast.arg, default: ast.expr | None) -> str:
        shown = one.arg if one.annotation is None else f"{one.arg}: {self._type(one.annotation, module)}"
        return shown if default is None else f"{shown} = {self._type(default, module)}"

    # --- Names ----------------------------------------------------------------------------------------

    def _is_twin(self, node: ast.expr, module: Module) -> bool:
        """Whether a type, apart from None, is a class with a blocking twin."""
        parts = [_class_name(part) for part in _options(node)]
        twins = [is_async(self._found(part, module)) for part in parts if part != "None"]
        if any(twins) and len(twins) > 1:
            raise Unsupported(f"of the classes in {ast.unparse(node)} only one may have async methods")
        return any(twins)

    def _is_iterator(self, node: ast.expr, module: Module) -> bool:
        return hasattr(self._found(_class_name(node), module), "__anext__")

    def _found(self, name: str, module: Module) -> Any:
        where, original = module.imports.get(name, (module.name, name))
        return getattr(import_module(where), original, None) if where.startswith("quorate.") else None

    def _type(self, node: ast.expr, module: Module) -> str:
        """A type or default value, with the names of this module. Notes what has to be imported."""

        class Names(ast.NodeTransformer):
            def visit_Name(_, node: ast.Name) -> ast.expr:
                return ast.Name(self._name(node.id, module))

            def visit_Constant(_, node: ast.Constant) -> ast.expr:
                return node

        return source(Names().visit(ast.parse(ast.unparse(node), mode="eval").body))

    def _name(self, name: str, module: Module) -> str:
        if hasattr(builtins, name) and name not in module.imports:
            return name
        found = self._found(name, module)
        if is_async(found):
            if is_by_hand(found):
                return self._use(name)
            if found not in self._waiting:
                self._waiting.append(found)
            return name
        where, original = module.imports.get(name, (module.name, name))
        if original in _twins():  # A type of the same name as a class, such as codec.Value.
            package, _, last = where.rpartition(".")
            self._imports.add((package, last))
            return f"{last}.{original}"
        alias = "" if name == original else f" as {name}"
        self._imports.add((where, original + alias))
        return name


@cache
def _twins() -> frozenset[str]:
    from quorate.primitives.registry import TYPES

    return frozenset(found.handle for found in TYPES)


def _section(module: str) -> int:
    """The place of an import: the standard library, other packages, then Quorate."""
    package = module.partition(".")[0]
    return 0 if package in sys.stdlib_module_names else 2 if package == "quorate" else 1


def _options(node: ast.expr) -> Iterator[ast.expr]:
    """The types of ``A | B``."""
    if isinstance(node, ast.BinOp):
        yield from _options(node.left)
        yield from _options(node.right)
    else:
        yield node


def _class_name(node: ast.expr) -> str:
    """The name of a type without its parameters: ``Task`` for ``Task[V]``."""
    return ast.unparse(node.value if isinstance(node, ast.Subscript) else node)


def is_private(docstring: str | None) -> bool:
    """Whether a docstring ends in the field of Sphinx that hides a public name from users. Such names are for
    other parts of Quorate."""
    return docstring is not None and docstring.rstrip().endswith(":meta private:")


def attributes(node: ast.ClassDef) -> Iterator[tuple[ast.stmt, str]]:
    """Public attributes that ``__init__`` sets, with the texts below them."""
    for function in node.body:
        if isinstance(function, ast.FunctionDef) and function.name == "__init__":
            for one, below in zip(function.body, function.body[1:], strict=False):
                if isinstance(one, ast.AnnAssign | ast.Assign) and isinstance(below, ast.Expr):
                    target = one.target if isinstance(one, ast.AnnAssign) else one.targets[0]
                    if isinstance(target, ast.Attribute) and not target.attr.startswith("_"):
                        yield one, ast.literal_eval(below.value)


def members(node: ast.ClassDef) -> Iterator[ast.stmt]:
    """What users see of a class: documented attributes, properties and methods."""
    yield from (one for one, _ in attributes(node))
    for member in node.body:
        if isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
            is_named = not member.name.startswith("_") or member.name == "__aiter__"
            if is_named and not is_private(ast.get_docstring(member)):
                yield member


def _parameters(node: ast.FunctionDef | ast.AsyncFunctionDef) -> list[ast.arg]:
    return [*node.args.posonlyargs, *node.args.args, *node.args.kwonlyargs]


def _element(node: ast.expr | None, container: str) -> ast.expr | None:
    """The ``T`` of ``container[T]``; None for other types."""
    return node.slice if isinstance(node, ast.Subscript) and ast.unparse(node.value) == container else None


# --- Docstrings --------------------------------------------------------------------------------------

_WORDS: Final = (
    # Nothing can interrupt the block of a thread.
    (r"the block is cancelled and SessionLost raised",
     "``grant.lost`` is true then, and leaving the block raises SessionLost"),
    (r"The block is cancelled if", "``term.lost`` becomes true if"),
    (r"which raises SessionLost, or if", "and leaving the block raises SessionLost, or if"),
    (r" In a cancelled block that may take up to a second.", ""),
    (r" Wrap it in ``contextlib.aclosing`` if you leave the loop early.", ""),
    # Everything else is the same, without an event loop.
    (r"\ban ``async with``", "a ``with``"), (r"\basync (with|for)\b", r"\1"), (r"\bawait ", ""),
    (r"\basync def\b", "def"), (r"import asyncio, quorate", "import quorate.blocking"),
    (r"quorate\.connect", "quorate.blocking.connect"), (r"asyncio\.run\((\w+)\(\)\).*", r"\1()"),
    (r"\btasks of (one|its) event loop\b", "threads"), (r":class:`~[\w.]+\.(\w+)`", r":class:`\1`"),
    (r"\b(a|one|the) task\b", r"\1 thread"), (r"\btasks\b", "threads"),
)
_TASK_WORDS: Final = 2
"""The last of them are about an event loop's tasks."""
_OWN_TASKS: Final = "quorate.primitives.types.work_queue.handle"
"""In this module, tasks are those of a work queue."""


def _docstring(text: str, indent: int, module: Module) -> str:
    """A docstring of the async client's ``module``, for the blocking one."""
    for pattern, word in _WORDS[:-_TASK_WORDS] if module.name == _OWN_TASKS else _WORDS:
        text = re.sub(pattern.replace(" ", r"\s+"), word, text)
    if module.name == _OWN_TASKS:
        text = text.replace("``grant.lost``", "``task.lost``")
    text = textwrap.indent(f'"""{_refilled(text, WIDTH - indent)}', " " * indent)
    end = '"""' if "\n" not in text and len(text) + 3 <= WIDTH else f'\n{" " * indent}"""'
    return f"{text}{end}\n"


def _refilled(text: str, width: int) -> str:
    """Wraps the paragraphs that have grown too wide."""
    paragraphs = text.split("\n\n")
    for at, paragraph in enumerate(paragraphs):
        is_code = "```" in paragraph
        if not is_code and any(len(line) > width - 3 * (at == 0) for line in paragraph.split("\n")):
            paragraphs[at] = textwrap.fill(" ".join(paragraph.split()), width - 4)
    return "\n\n".join(paragraphs)


def main() -> None:
    """Writes the file."""
    OUTPUT.write_text(Writer().text(), encoding="utf-8")


if __name__ == "__main__":
    main()
