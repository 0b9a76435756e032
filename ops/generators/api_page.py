"""Writes ``docs/reference/api.generated.md``, the reference of the Python API, from the docstrings.

Signatures come from ``inspect``, not from the parsed source in ``model.py``. They therefore show each
default's value, and not the name of an internal constant.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NamedTuple, get_args, get_origin, get_overloads

import quorate
import quorate.blocking
import quorate.testing
from quorate.ops.generators.errors_page import public_errors
from quorate.ops.generators.model import (
    REFERENCE,
    class_of,
    is_private,
    is_quorate_class,
    public_objects,
    read_variables,
)
from quorate.ops.generators.page_text import ROLE, bullets, markdown, slug
from quorate.primitives.registry import TYPES
from quorate.primitives.types.work_queue.handle_failures import DEFAULT_BLOCK_PAUSE, DEFAULT_FAIL_PAUSE
from quorate.router.languages.schema import REMOVED_FIELDS

WIDTH: Final = 100
"""Signatures longer than this are wrapped over several lines."""
HEAD: Final = """\
<!-- `make generated` writes this page from the docstrings. Do not edit. -->
# Python API

This page describes every public class and function. Import `quorate` for asyncio or trio, `quorate.blocking` for
threads, and `quorate.testing` in tests. If you are new to Quorate, start with the [client guide](../use/client.md).

CONTENTS

## How to read the signatures

Signatures are those of asyncio and trio. For threads, leave out `async` and `await`. Each call that waits for the
cluster then takes one more argument: `timeout=`, in seconds.

- `Key` stands for `str | bytes | int`.
- `Value` stands for anything that [can be stored](../use/client.md#names-keys-and-values).
- `V` is the type that a handle was [opened with](../use/typed-values.md), or else `Value`.
- `retry_in=DEFAULT` stands for leaving the argument out. That pause
  [grows after ten attempts](../use/queues.md#retries-and-dead-letters). Passing a number turns that off.

## Three styles

Names, arguments, results and errors are the same in all styles. Here is one program in each of them.

### With asyncio

```python
async with quorate.connect() as client:
    users = client.map("users")
    await users.put("alice", 3)
    async with asyncio.TaskGroup() as tasks:  # a call in the background
        tasks.create_task(users.get("alice"))
    async with asyncio.timeout(60):  # raises TimeoutError
        await users.get("alice")
    async with client.lock("nightly"):
        names = [name async for name in users.keys()]
    async with users.watch(initial=True) as events:
        async for event in events:
            print(event.value)
            break
```

- If a background call fails, the task group raises an exception group. Catch it with `except* quorate.QuorateError`.
- If the lock is lost, its block is cancelled and raises :class:`SessionLost`.
- A forked child process calls `quorate.connect` itself.

### With trio

```python
async with quorate.connect() as client:
    users = client.map("users")
    await users.put("alice", 3)
    async with trio.open_nursery() as nursery:  # a call in the background
        nursery.start_soon(users.get, "alice")
    with trio.fail_after(60):  # raises trio.TooSlowError
        await users.get("alice")
    async with client.lock("nightly"):
        names = [name async for name in users.keys()]
    async with users.watch(initial=True) as events:
        async for event in events:
            print(event.value)
            break
```

- A failed background call and a lost lock behave as with asyncio.
- A process that was forked inside `trio.run` cannot run an event loop, so it uses `quorate.blocking`.

### With threads

```python
with quorate.blocking.connect() as client:
    users = client.map("users")
    users.put("alice", 3)
    future = client.submit(users.get, "alice")  # a call in the background
    future.result()
    users.get("alice", timeout=60)  # raises TimeoutError
    with client.lock("nightly"):
        names = list(users.keys())
    with users.watch(initial=True) as events:
        for event in events:
            print(event.value)
            break
```

- If a background call fails, `future.result()` raises its error.
- If the lock is lost, its block keeps running. `grant.lost` becomes true, a function given to `grant.on_lost` is
  called, and leaving the block raises :class:`SessionLost`.
- A forked child process gets its own session with its first call.
"""  # noqa: E501
ERRORS: Final = """\
Quorate's errors derive from :class:`QuorateError`, whose attribute `retry` is a :class:`Retry`. The
[reference of errors](errors.generated.md) says what each one means, and what to do about it."""
BLOCKING: Final = """\
The client for [threads](../use/threads.md) has the classes and methods above. This section lists only what it
adds."""
TESTING: Final = """\
A real cluster for tests. The [testing guide](../use/testing.md) has examples, and describes the fixtures for
pytest."""

_PARAMETER_SEPARATOR: Final = re.compile(r", (?=\*|\w+[:=])")
"""Matches the commas between parameters, but not the commas inside their types."""


def files() -> dict[Path, str]:
    return {REFERENCE / "api.generated.md": Page().text()}


class Unquoted(str):
    """A string whose ``repr`` has no quotes, so that a formatted signature shows it as code."""

    __repr__ = str.__str__


# --- Reading the sources ------------------------------------------------------------------------------


def documented_fields(kind: type) -> Iterator[tuple[str, str]]:
    """Yields (declaration, docstring) for each documented public field of a class, then (name, docstring) for
    each attribute."""
    for field in class_of(kind).fields:
        if field.doc and not field.name.startswith("_"):
            yield ast.unparse(field.node).replace("'", '"'), field.doc
    yield from ((one.name, one.doc) for one in class_of(kind).attributes)


def constant_doc(name: str, value: object) -> str:
    """Returns the docstring below a constant, found in the module that defines the constant's class."""
    kind: type = type(value)
    return next(one.doc for one in read_variables(class_of(kind).module.body) if one.name == name)


def format_default(value: object) -> object:
    """Returns a parameter's default in the form that a signature should show."""
    if type(value) is object:
        return Unquoted("...")
    if value is DEFAULT_BLOCK_PAUSE or value is DEFAULT_FAIL_PAUSE:
        # These are compared by identity. A caller who passes an equal number gets no back-off.
        return Unquoted("DEFAULT")
    if value is ...:
        return Unquoted("...")
    return Unquoted("LINEARIZABLE") if value is quorate.LINEARIZABLE else value


def format_signature(name: str, function: Callable[..., Any]) -> str:
    """Formats the signature of a function or method, with ``await`` if it is async. Long signatures are
    wrapped."""
    signature = inspect.signature(function)
    overloads = [inspect.signature(one) for one in get_overloads(function)]
    # Skip the first overload, which is for handles without `type=`.
    if overloads and "Never" in str(overloads[0]):
        signature = overloads[1].replace(parameters=list(signature.parameters.values()))
    parameters = [
        declared.replace(annotation=Unquoted(declared.annotation), default=format_default(declared.default))
        for declared in signature.parameters.values()
        if declared.name not in ("self", "cls")
    ]
    signature = signature.replace(
        parameters=parameters, return_annotation=Unquoted(signature.return_annotation)
    )
    text = f"{'await ' if inspect.iscoroutinefunction(function) else ''}{name}{signature}"
    text = text.replace("'", '"').replace("codec.", "")
    if len(text) <= WIDTH:
        return text
    head, _, rest = text.partition("(")
    parameter_text, _, return_type = rest.rpartition(") -> ")
    lines = [""]
    for parameter in _PARAMETER_SEPARATOR.split(parameter_text):
        if len(lines[-1]) + len(parameter) > WIDTH - 8:
            lines.append("")
        lines[-1] += f"{parameter}, "
    return "\n".join([f"{head}(", *(f"    {line.rstrip()}" for line in lines), f") -> {return_type}"])


class Member(NamedTuple):
    """A field, attribute, property or method of a class."""

    name: str
    origin: Any
    """Identifies the member's definition. All classes that inherit the member have the same origin."""
    declaration: str
    text: str
    is_method: bool


@cache
def members(kind: type) -> tuple[Member, ...]:
    """Returns the documented public members of a class."""
    return tuple(
        member
        for member in all_members(kind)
        if member.text and not member.name.startswith("_") and not is_private(member.text)
    )


def all_members(kind: type) -> Iterator[Member]:
    """Yields all members of a class, including internal ones."""
    type_arguments = {
        parameter.__name__: argument.__name__
        for base in getattr(kind, "__orig_bases__", ())
        if (origin := get_origin(base)) is not None
        for parameter, argument in zip(getattr(origin, "__parameters__", ()), get_args(base), strict=False)
    }
    for base in kind.__mro__:
        if is_quorate_class(base):
            for declaration, text in documented_fields(base):
                name = declaration.partition(":")[0].partition(" ")[0]
                yield Member(name, (base, name), declaration, text, is_method=False)
    for name in dict.fromkeys(name for base in kind.__mro__ for name in vars(base)):
        definitions = [vars(base)[name] for base in kind.__mro__ if name in vars(base)]
        definition = definitions[0]
        if inspect.isfunction(definition) and is_private(definition.__doc__ or ""):
            definition = definitions[-1]  # Document the public base method, not its internal override.
        member = getattr(definition, "__func__", definition)
        text = inspect.getdoc(member) or ""
        if isinstance(member, property):
            yield Member(name, member, name, text, is_method=False)
        elif inspect.isfunction(member) and member.__module__ != "collections.abc":
            declaration = format_signature(name, member)
            for parameter, argument in type_arguments.items():
                declaration = re.sub(rf"\b{parameter}\b", argument, declaration)
            yield Member(name, member, declaration, text, is_method=True)


# --- Writing the page ---------------------------------------------------------------------------------


class Page:
    """Builds the API reference page."""

    def __init__(self) -> None:
        self._parts: Final[list[tuple[str, str]]] = []
        """The page's paragraphs as (prefix, text). The prefix qualifies the names in that section, such as
        ``testing.``."""
        self._prefix = ""
        self._contents: Final[list[str]] = []
        self._anchors: Final[dict[str, str]] = {}
        self._errors: Final = public_errors()
        """The public errors, which are documented on a separate page."""
        self._described_in: Final[dict[Any, str]] = {}
        """Maps each member's origin to the first class whose section describes the member. Other classes that
        inherit the member link to that section."""

    def text(self) -> str:
        types = [type_info.handle for type_info in TYPES]
        nodes = ["embedded", "Replica", "ReplicaConfig"]
        client = [
            "connect",
            "Client",
            "Session",
            "Together",
            "Transaction",
            "StepResult",
            "step",
            "run_in_thread",
        ]
        rest = sorted(set(quorate.__all__) - {*types, *nodes, *client, *self._errors})
        self._write_section("The client", quorate, client)
        self._write_section("Primitives", quorate, types)
        self._write_section("What calls take and return", quorate, rest)
        self._write_section("Nodes inside a program", quorate, nodes)
        self._write_section("Errors", quorate, [], ERRORS)
        self._write_section("quorate.blocking", quorate.blocking, blocking_names(), BLOCKING)
        testing = sorted(quorate.testing.__all__, key=str.swapcase)
        self._write_section("quorate.testing", quorate.testing, testing, TESTING)
        parts = [("", HEAD.strip().replace("CONTENTS", bullets(self._contents))), *self._parts]
        return "\n\n".join(self._resolve_references(prefix, part) for prefix, part in parts) + "\n"

    def _write(self, *parts: str) -> None:
        self._parts.extend((self._prefix, part) for part in parts if part)

    def _write_section(self, title: str, module: ModuleType, names: Iterable[str], text: str = "") -> None:
        self._prefix = "" if module is quorate else f"{module.__name__.removeprefix('quorate.')}."
        self._write(f"## {title}", text)
        links = []
        for name in names:
            links.append(f"[`{name}`](#{self._write_heading(self._prefix + name)})")
            self._write_entry(self._prefix + name, getattr(module, name), is_twin=module is quorate.blocking)
        link_list = f": {', '.join(links)}" if links else ""
        self._contents.append(f"**[{title}](#{slug(title)})**{link_list}")

    def _write_heading(self, name: str) -> str:
        """Writes a heading and returns its anchor."""
        anchor = slug(name)
        if anchor in self._anchors.values():
            anchor += "-1"
        self._anchors[name] = anchor
        self._write(f"### {name}")
        return anchor

    def _write_entry(self, name: str, value: Any, *, is_twin: bool) -> None:
        if inspect.isfunction(value):
            self._write(code(format_signature(name.rpartition(".")[2], value)), markdown(value.__doc__ or ""))
        elif not inspect.isclass(value):
            self._write(markdown(constant_doc(name, value)))
        else:
            self._write(markdown(value.__doc__ or ""))
            self._write_members(name, value, shared_members(value) if is_twin else set())

    def _write_members(self, name: str, kind: type, shared: set[str]) -> None:
        inherited: dict[str, list[str]] = {}
        values, methods = [], []
        for member in members(kind):
            if member.name in shared or (kind.__name__, member.name) in REMOVED_FIELDS:
                continue
            if member.origin in self._described_in:
                inherited.setdefault(self._described_in[member.origin], []).append(f"`{member.name}`")
                continue
            self._described_in[member.origin] = name
            if member.is_method or "\n\n" in member.text:
                methods += [code(member.declaration), markdown(member.text)]
            else:
                values.append(f"- `{member.declaration}`: {one_line_markdown(member.text)}")
        self._write("\n".join(values), *methods)
        for owner, member_names in inherited.items():
            self._write(f"As for :class:`{owner}`: {', '.join(member_names)}.")

    def _resolve_references(self, prefix: str, text: str) -> str:
        """Replaces each cross-reference with a link to its heading, or with inline code if it has no
        heading."""

        def link(match: re.Match[str]) -> str:
            name = match[2].rpartition(".")[2] if match[1] else match[2].removeprefix("quorate.")
            if name in self._errors:
                return f"[`{name}`](errors.generated.md#{slug(name)})"
            if prefix and match[2] == f"quorate.{name}" and prefix + name in self._anchors:
                # A fully qualified name refers to the class in `quorate`, even if this section has one of the
                # same name.
                return f"[`{match[2]}`](#{self._anchors[name]})"
            anchor = self._anchors.get(prefix + name, self._anchors.get(name))
            return f"`{name}`" if anchor is None else f"[`{name}`](#{anchor})"

        return ROLE.sub(link, text)


@cache
def async_classes() -> dict[str, type]:
    """The classes of ``quorate`` and their bases, by name."""
    classes = filter(inspect.isclass, public_objects().values())
    return {base.__name__: base for kind in classes for base in kind.__mro__}


def shared_members(kind: type) -> set[str]:
    """Returns the names of the members that need no description under the blocking class ``kind``. These are
    the members of its async counterpart, and of its public blocking base classes."""
    # The blocking class `Items` replaces several async iterator classes, not just the async `Items`. So list
    # all its members.
    async_class = object if kind is quorate.blocking.Items else async_classes().get(kind.__name__, object)
    bases = [base for base in kind.__mro__[1:] if hasattr(quorate.blocking, base.__name__)]
    return {member.name for one in (async_class, *bases) for member in members(one)}


def blocking_names() -> list[str]:
    """Returns the names in ``quorate.blocking`` that need their own entry: all functions, and each class that
    has more members than its async counterpart."""
    exports = {name: getattr(quorate.blocking, name) for name in dir(quorate.blocking) if name[0] != "_"}
    functions = [name for name, value in exports.items() if inspect.isfunction(value)]
    classes = [name for name, value in exports.items() if inspect.isclass(value)]
    return functions + [
        name
        for name in classes
        if {member.name for member in members(exports[name])} - shared_members(exports[name])
    ]


def code(text: str) -> str:
    """Wraps ``text`` in a Markdown code block for Python."""
    return f"```python\n{text}\n```"


def one_line_markdown(docstring: str | None) -> str:
    """Converts a docstring to Markdown on a single line."""
    return " ".join(markdown(docstring or "").split())
