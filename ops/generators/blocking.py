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
    is_private,
    is_quorate_class,
    lineage,
)
from quorate.ops.generators.source_text import WIDTH, import_line, method, overload, source
from quorate.primitives.public import defining_module_of
from quorate.primitives.registry import TYPES
from quorate.router.blocking import remote, serving, transacting
from quorate.router.client.client import Client

HEAD: Final = '''\
"""The blocking classes. Do not edit: ``make generated`` writes them from the async ones."""
# mypy: disable-error-code="no-any-return, overload-cannot-match, misc"

from __future__ import annotations
'''
TAIL: Final = 'publish(*(globals()[name] for name in __all__), module="quorate.blocking")\n'
_UNEXPORTED: Final = {
    "ClientBase",
    "CounterOf",
    "MapOf",
    "Openers",
    "Remote",
    "Serving",
    "SortedMapOf",
    "Transacting",
    "TypedOpeners",
    "ValueOf",
    "_Managing",
}
ITERATOR_TYPES: Final = ("AsyncIterator", "AsyncGenerator", "AsyncIterable")
CONTEXT_MANAGER_TYPES: Final = ("AbstractAsyncContextManager", "AsyncContextManager")
AWAITABLE_TYPES: Final = ("Awaitable", "Coroutine")
_HANDWRITTEN: Final = {
    name: module.__name__
    for module in (serving, transacting, remote)
    for name, kind in vars(module).items()
    if isinstance(kind, type) and defining_module_of(kind) == module.__name__
}
"""Maps the name of each handwritten blocking class to its module."""
_HANDLES: Final = frozenset(type_info.handle for type_info in TYPES)


def files() -> dict[Path, str]:
    return {ROOT / "router" / "blocking" / "handles_generated.py": Writer().text()}


def is_async(kind: object) -> bool:
    """Whether a class has public async methods, so that it needs a blocking counterpart."""
    return (
        isinstance(kind, type)
        and is_quorate_class(kind)
        and any(
            (member.is_async or _class_name(member.returns) in ITERATOR_TYPES)
            and (not member.name.startswith("_") or member.name == "__anext__")
            for base in lineage(kind)
            for member in base.methods
        )
    )


def is_handwritten(kind: type) -> bool:
    """Whether the blocking counterpart of a class is handwritten instead of generated."""
    return kind.__name__ in _HANDWRITTEN


class Writer:
    """Writes the blocking classes."""

    def __init__(self) -> None:
        self.classes: Final[dict[str, str]] = {}
        """The text of each class by its name, bases first."""
        self._pending: Final[list[type]] = [Client]
        self._imports: Final[set[tuple[str, str]]] = {("quorate.primitives.public", "publish")}
        self._used_handwritten: Final = {"Transaction"}

    def text(self) -> str:
        while self._pending:
            self._write_class(self._pending.pop(0))
        self._imports.update((_HANDWRITTEN[name], name) for name in self._used_handwritten)
        by_module: dict[str, list[str]] = {}
        for module, name in self._imports:
            by_module.setdefault(module, []).append(name)
        lines: list[str] = []
        for _, modules in groupby(sorted(sorted(by_module), key=_import_section), key=_import_section):
            lines += [*(import_line(module, by_module[module]) for module in modules), ""]
        names = sorted({*self.classes, *self._used_handwritten} - _UNEXPORTED)
        quoted_names = textwrap.fill(
            ", ".join(f'"{name}"' for name in names),
            WIDTH - 4,
            initial_indent="    ",
            subsequent_indent="    ",
        )
        all_declaration = f"__all__ = [\n{quoted_names},\n]\n"
        return "\n".join([HEAD, *lines, all_declaration, "", "\n\n".join([*self.classes.values(), TAIL])])

    # --- Classes --------------------------------------------------------------------------------------

    def _write_class(self, kind: type) -> None:
        if kind.__name__ in self.classes or is_handwritten(kind):
            return
        bases = self._bases(kind)
        class_model = class_of(kind)
        if kind is Client:
            bases.append(self._use_handwritten("ClientBase"))
        elif class_model.name in ("Map", "SortedMap", "Value"):
            bases.append(self._use_handwritten(f"{class_model.name}Of") + "[V]")
        elif class_model.name == "Counter":
            bases.append(self._use_handwritten("CounterOf"))
        elif class_model.name in ("WorkQueue", "Membership", "Registration"):
            bases.insert(0, self._use_handwritten("Serving"))
        parts = [
            f"class {class_model.name}({', '.join(bases)}):\n"
            f"{_translate_docstring(class_model.doc, 4, class_model.module)}"
        ]
        for member in _members(class_model):
            try:
                parts.append(self._format_member(class_model.module, member))
            except Unsupported as error:
                raise Unsupported(f"{class_model.name}.{member.name}: {error}") from None
        self.classes[class_model.name] = "".join(parts)

    def _bases(self, kind: type) -> list[str]:
        """Returns the base classes for the blocking version of ``kind``. If a base has public members, this
        also generates that base. If a base has none, this skips it and uses the base's parents."""
        base_names: list[str] = []
        module = class_of(kind).module
        for base, node in zip(kind.__bases__, class_of(kind).bases or [ast.Name("object")], strict=False):
            if base is Generic:
                base_names.append(self._translate_type(node, module))
            elif not is_quorate_class(base):
                continue
            elif is_handwritten(base):
                # The base's type argument is a class, so generate that class first.
                if isinstance(node, ast.Subscript):
                    self._write_class(module.resolve(_class_name(node.slice)))
                base_names.append(self._translate_type(node, module))
            elif _members(class_of(base)):
                self._write_class(base)
                base_names.append(
                    self._translate_type(node, module) if isinstance(node, ast.Subscript) else base.__name__
                )
            else:
                base_names += [name for name in self._bases(base) if name not in base_names]
        return base_names or [self._use_handwritten("Remote")]

    def _use_handwritten(self, name: str) -> str:
        self._used_handwritten.add(name)
        return name

    # --- Members --------------------------------------------------------------------------------------

    def _format_member(self, module: Module, member: Variable | Method) -> str:
        if isinstance(member, Method) and "property" not in member.decorators:
            return self._format_method(module, member)
        returns = member.returns if isinstance(member, Method) else member.annotation
        if returns is None:
            raise Unsupported("the attribute needs an annotation")
        name = member.name
        body = (
            f'self._part("{name}")'
            if self._has_blocking_class(returns, module)
            else f"self._resolve().{name}"
        )
        head = f"\n    @property\n    def {name}(self) -> {self._translate_type(returns, module)}:\n"
        return f"{head}{_translate_docstring(member.doc, 8, module)}        return {body}\n"

    def _format_method(self, module: Module, model: Method) -> str:
        name, returns = {"__aiter__": "__iter__"}.get(model.name, model.name), model.returns
        outer = ast.unparse(returns.value) if isinstance(returns, ast.Subscript) else ""
        inner = returns.slice if isinstance(returns, ast.Subscript) else returns
        first_argument = inner.elts[0] if isinstance(inner, ast.Tuple) else inner
        if model.decorators == ["overload"]:
            self._imports.add(("typing", "overload"))
            return_type, has_parameter_spec = (
                self._translate_type(returns, module),
                _has_parameter_spec(model),
            )
            parameters, _ = self._signature(module, model, waits=model.is_async and not has_parameter_spec)
            text = overload(name, parameters, return_type)
            if has_parameter_spec:  # It admits no further keyword, so a call with a timeout is checked less.
                method_name = model.parameters[1].name
                loose = [f"{method_name}: Callable[..., {return_type}]", "/", "*arguments: Any"]
                keywords = ["timeout: Duration", "**keywords: Any"]
                text += overload(name, ["self", *loose, *keywords], return_type)
            return text
        if model.decorators:
            raise Unsupported(f"the decorator {model.decorators[0]} is unknown")
        waits = True
        if outer in ITERATOR_TYPES:
            helper, return_type = (
                "_iterate",
                f"{self._use_handwritten('Items')}[{self._translate_type(first_argument, module)}]",
            )
        elif outer in CONTEXT_MANAGER_TYPES:
            helper, return_type = (
                "_enter",
                f"{self._use_handwritten('Entering')}[{self._translate_type(first_argument, module)}]",
            )
        elif model.is_async or outer in AWAITABLE_TYPES:
            result = inner.elts[-1] if outer in AWAITABLE_TYPES and isinstance(inner, ast.Tuple) else inner
            result = result if outer in AWAITABLE_TYPES else returns
            helper = (
                "_obtain"
                if self._has_blocking_class(_element_type(result, "list") or result, module)
                else "_call"
            )
            return_type = self._translate_type(result, module)
            if model.parameters[-1].name == "keywords":
                helper = "_call_machine"
            elif any(
                "Callable[" in ast.unparse(one.annotation) for one in model.parameters if one.annotation
            ):
                helper = "_serve" if name == "serve" else "_call_here"
        elif self._has_blocking_class(returns, module):
            waits = hasattr(module.resolve(_class_name(returns)), "__anext__")
            helper, return_type = "_iterate" if waits else "_open", self._translate_type(returns, module)
        else:
            waits, helper, return_type = False, "_perform", self._translate_type(returns, module)
        waits = waits and not name.startswith("__")
        parameters, arguments = self._signature(module, model, waits=waits)
        timeout_argument = [] if helper in ("_open", "_perform") else ["timeout" if waits else "None"]
        body = (
            f"self.{helper}({', '.join([*timeout_argument, source(ast.Constant(model.name)), *arguments])})"
        )
        return method(
            name, parameters, return_type, _translate_docstring(model.doc, 8, module), f"return {body}"
        )

    def _signature(self, module: Module, model: Method, *, waits: bool) -> tuple[list[str], list[str]]:
        """Returns the parameters of the blocking method, and the arguments that it forwards to the async
        method."""
        positional = [self._format_parameter(module, model.parameters[0])]
        star, keywords, rest, arguments = "*", [], [], []
        for parameter in model.parameters[1:]:
            declaration = self._format_parameter(module, parameter)
            if parameter.kind == "positional":
                positional.append(declaration)
                arguments.append(self._forwarded_argument(module, parameter))
            elif parameter.kind == "keyword":
                if parameter.name == "timeout":
                    raise Unsupported("the blocking method has an argument `timeout` of its own")
                keywords.append(declaration)
                arguments.append(f"{parameter.name}={self._forwarded_argument(module, parameter)}")
            else:
                arguments.append(parameter.kind + parameter.name)
                if parameter.kind == "*":
                    star += declaration
                else:
                    rest.append(f"**{declaration}")
        if waits:
            self._imports.add(("quorate.primitives.wire.durations", "Duration"))
            is_shared = model.parameters[-1].name == "keywords" and not model.decorators
            default = self._translate_name("OMITTED", module) if is_shared else "None"
            keywords.append(f"timeout: Duration | None = {default}")
        if model.node.args.posonlyargs:
            positional.insert(len(model.node.args.posonlyargs), "/")
        if keywords or star != "*":
            positional.append(star)
        return [*positional, *keywords, *rest], arguments

    def _forwarded_argument(self, module: Module, parameter: Parameter) -> str:
        """Returns the expression that forwards a parameter. Iterables are copied first, so that the client's
        thread never runs a lazy iterable's code."""
        options = () if parameter.annotation is None else _union_members(parameter.annotation)
        element = next(filter(None, (_element_type(option, "Iterable") for option in options)), None)
        if element is None:
            return parameter.name
        converter_name = "_unwrap_all" if self._has_blocking_class(element, module) else "_copy_iterable"
        return f"self.{converter_name}({parameter.name})"

    def _format_parameter(self, module: Module, parameter: Parameter) -> str:
        declaration = (
            parameter.name
            if parameter.annotation is None
            else f"{parameter.name}: {self._translate_type(parameter.annotation, module)}"
        )
        return (
            declaration
            if parameter.default is None
            else f"{declaration} = {self._translate_type(parameter.default, module)}"
        )

    # --- Names ----------------------------------------------------------------------------------------

    def _has_blocking_class(self, node: ast.expr, module: Module) -> bool:
        """Whether a type, ignoring ``| None``, is an async class that has a blocking counterpart."""
        parts = [_class_name(part) for part in _union_members(node)]
        async_flags = [is_async(module.resolve(part)) for part in parts if part != "None"]
        if any(async_flags) and len(async_flags) > 1:
            raise Unsupported(f"of the classes in {ast.unparse(node)} only one may have async methods")
        return any(async_flags)

    def _translate_type(self, node: ast.expr, module: Module) -> str:
        """Returns the source of a type or default value, using the names of the generated module. Records the
        imports that it needs."""

        class Names(ast.NodeTransformer):
            def visit_Name(_, node: ast.Name) -> ast.expr:
                return ast.Name(self._translate_name(node.id, module))

            def visit_Subscript(names, node: ast.Subscript) -> ast.AST:
                """A function that a thread calls returns its result directly."""
                is_awaitable = _class_name(node) == "Awaitable"
                result: ast.AST = names.visit(node.slice) if is_awaitable else names.generic_visit(node)
                return result

        return source(Names().visit(deepcopy(node)))

    def _translate_name(self, name: str, module: Module) -> str:
        if hasattr(builtins, name) and name not in module.imports:
            return name
        target = module.resolve(name)
        if is_async(target):
            if is_handwritten(target):
                return self._use_handwritten(name)
            if target not in self._pending:
                self._pending.append(target)
            return name
        source_module, original = module.origin(name)
        if original in _HANDLES:  # Qualify a type that shares a handle's name, such as codec.Value.
            package, _, last = source_module.rpartition(".")
            self._imports.add((package, last))
            return f"{last}.{original}"
        alias = "" if name == original else f" as {name}"
        self._imports.add((source_module, original + alias))
        return name


def _has_parameter_spec(model: Method) -> bool:
    last = model.parameters[-1].annotation
    return last is not None and ast.unparse(last).endswith(".kwargs")


def _import_section(module: str) -> int:
    """Sort key of an import: 0 for the standard library, 1 for other packages, 2 for Quorate."""
    package = module.partition(".")[0]
    return 0 if package in sys.stdlib_module_names else 2 if package == "quorate" else 1


def _union_members(node: ast.expr) -> Iterator[ast.expr]:
    """Yields each member of a union type such as ``A | B``."""
    if isinstance(node, ast.BinOp):
        yield from _union_members(node.left)
        yield from _union_members(node.right)
    else:
        yield node


def _class_name(node: ast.expr) -> str:
    """The name of a type without its parameters: ``Task`` for ``Task[V]``."""
    return ast.unparse(node.value if isinstance(node, ast.Subscript) else node)


def _members(class_model: Class) -> list[Variable | Method]:
    """The attributes, properties and methods that users see."""
    methods = (one for one in class_model.methods if not one.name.startswith("_") or one.name == "__aiter__")
    return [*class_model.attributes, *(one for one in methods if not is_private(one.doc))]


def _element_type(node: ast.expr | None, container: str) -> ast.expr | None:
    """Returns ``T`` if ``node`` is the type ``container[T]``, and None otherwise."""
    return node.slice if isinstance(node, ast.Subscript) and ast.unparse(node.value) == container else None


# --- Docstrings --------------------------------------------------------------------------------------

_DOC_REPLACEMENTS: Final = (
    # A thread's `with` block cannot be cancelled, so the blocking docs say how the thread notices a lost
    # lock.
    (
        r"the block is cancelled and SessionLost raised",
        "``grant.lost`` is true then, and leaving the block raises SessionLost",
    ),
    (r"The block is cancelled if", "``term.lost`` becomes true if"),
    (r"which raises SessionLost, or if", "and leaving the block raises SessionLost, or if"),
    (r" In a cancelled block that may take up to a second.", ""),
    (r" Wrap it in ``contextlib.aclosing`` if you leave the loop early.", ""),
    # The remaining entries only remove async syntax and event loop terms.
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
_TASK_REPLACEMENT_COUNT: Final = 2
"""The number of entries at the end of ``_DOC_REPLACEMENTS`` that turn "task" (as in an asyncio task) into
"thread"."""
_WORK_QUEUE_MODULES: Final = "quorate.primitives.types.work_queue.handle"
"""The prefix of the work queue's client modules. In their docstrings, "task" means a queued job, so the
generator must not change that word to "thread"."""


def _translate_docstring(text: str, indent: int, module: Module) -> str:
    """Rewrites a docstring from the async client's ``module`` for the blocking client, and returns it as
    indented source."""
    for pattern, replacement in (
        _DOC_REPLACEMENTS[:-_TASK_REPLACEMENT_COUNT]
        if module.name.startswith(_WORK_QUEUE_MODULES)
        else _DOC_REPLACEMENTS
    ):
        text = re.sub(pattern.replace(" ", r"\s+"), replacement, text)
    if module.name.startswith(_WORK_QUEUE_MODULES):
        text = text.replace("``grant.lost``", "``task.lost``")
    text = textwrap.indent(f'"""{_rewrap(text, WIDTH - indent)}', " " * indent)
    end = '"""' if "\n" not in text and len(text) + 3 <= WIDTH else f'\n{" " * indent}"""'
    return f"{text}{end}\n"


def _rewrap(text: str, width: int) -> str:
    """Rewraps each paragraph that has a line longer than ``width``. Leaves code blocks unchanged."""
    paragraphs = text.split("\n\n")
    for index, paragraph in enumerate(paragraphs):
        is_code = "```" in paragraph
        if not is_code and any(len(line) > width - 3 * (index == 0) for line in paragraph.split("\n")):
            paragraphs[index] = textwrap.fill(" ".join(paragraph.split()), width - 4)
    return "\n\n".join(paragraphs)
