"""The snapshot of the public names and signatures, ``public_api.txt``. To record additions, run::

    .venv/bin/python -m tests.compat.public_api

It refuses to record a change that would break programs. ``docs/reference/compatibility.md`` has the promise.

The snapshot has each member without an underscore, and each constructor, even if the manual omits it.
Programs can reach those, so new plumbing on a public class needs an underscore. Annotations are not recorded:
``tests/packaging/test_type_checkers.py`` checks them by their use.
"""

from __future__ import annotations

import ast
import inspect
import sys
import textwrap
from collections.abc import Iterator
from importlib import import_module
from inspect import Parameter
from pathlib import Path
from typing import Any, Final

import quorate

FILE: Final = Path(__file__).with_suffix(".txt")
COMMAND: Final = ".venv/bin/python -m tests.compat.public_api"
MODULES: Final = (
    "quorate",
    "quorate.blocking",
    "quorate.testing",
    "quorate.celery",
    "quorate.django",
    "quorate.apscheduler",
)
PROTOCOLS: Final = frozenset(
    f"__{name}__"
    for name in (
        "aenter",
        "aexit",
        "aiter",
        "anext",
        "await",
        "bytes",
        "call",
        "contains",
        "delitem",
        "enter",
        "exit",
        "getitem",
        "iter",
        "len",
        "next",
        "setitem",
    )
)
"""Special methods that programs use through syntax, so that only their presence matters."""
COMPILED: Final = "compiled"
"""Stands for a function without a signature."""
Api = dict[str, str]
"""By dotted name: ``attribute``, ``class(BASES)``, ``def(PARAMETERS)`` or ``async def(PARAMETERS)``."""


def recorded() -> Api:
    """The snapshot."""
    lines = FILE.read_text(encoding="utf-8").splitlines()
    return dict(line.split(" ", 1) for line in lines if not line.startswith("#"))


def describe(module_name: str) -> Api:
    """What a public module has now."""
    module = import_module(module_name)
    names = getattr(module, "__all__", None) or [
        name for name in dir(module) if name[0] != "_" and is_ours(getattr(module, name))
    ]
    exported = {name: getattr(module, name) for name in names}
    found: Api = {}
    for name, thing in exported.items():
        path = f"{module_name}.{name}"
        if inspect.isclass(thing):
            bases = (
                base.__name__
                for base in thing.__mro__[1:-1]
                if base.__module__ == "builtins" or exported.get(base.__name__) is base
            )
            found[path] = f"class({', '.join(bases)})"
            found |= {f"{path}.{member}": text for member, text in members(thing).items()}
        else:
            found[path] = signature(thing) if inspect.isroutine(thing) else "attribute"
    return found


def is_ours(thing: Any) -> bool:
    return getattr(thing, "__module__", "").partition(".")[0] == "quorate"


def members(kind: type) -> Api:
    """Includes inherited members, so that a method may move to a base class."""
    found: Api = {}
    for base in filter(is_ours, reversed(kind.__mro__)):
        for name in (*inspect.get_annotations(base), *instance_attributes(base)):
            found.setdefault(name, "attribute")
        for name, member in vars(base).items():
            function = getattr(member, "__func__", member)
            if name in PROTOCOLS or not inspect.isroutine(function):
                found[name] = "attribute"
            elif name == "__new__":
                if issubclass(kind, tuple):  # The constructor of a named tuple.
                    found[name] = signature(function, skip=True)
            elif name[0] != "_" or name == "__init__":
                found[name] = signature(function, skip=not isinstance(member, staticmethod))
    kept = PROTOCOLS | {"__init__", "__new__"}
    return {name: text for name, text in found.items() if name[0] != "_" or name in kept}


def instance_attributes(kind: type) -> list[str]:
    """The attributes that ``__init__`` sets. A class without slots does not show them."""
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(vars(kind)["__init__"])))
    except KeyError, OSError, TypeError:  # It is inherited, made by dataclasses, or compiled.
        return []
    used = (node for node in ast.walk(tree) if isinstance(node, ast.Attribute))
    return [one.attr for one in used if isinstance(one.ctx, ast.Store) and ast.unparse(one.value) == "self"]


class Shown(str):
    __repr__ = str.__str__


def signature(function: Any, *, skip: bool = False) -> str:
    """With ``skip``, it lacks the first parameter, ``self`` or ``cls``."""
    if not inspect.isfunction(inspect.unwrap(function)):
        return COMPILED
    parameters = [
        one.replace(annotation=one.empty, default=default(one.default))
        for one in inspect.signature(function).parameters.values()
    ]
    return f"{'async ' * inspect.iscoroutinefunction(function)}def{inspect.Signature(parameters[skip:])}"


def default(value: Any) -> Any:
    """Keeps the defaults whose text is the same in each process and each version of Python."""
    if value is quorate.LINEARIZABLE:
        return Shown("LINEARIZABLE")
    is_plain = value is None or type(value) in (bool, int, float, str, bytes) or value == ()
    return value if is_plain or value is Parameter.empty else Shown("...")


def breaks(before: Api, now: Api) -> Iterator[str]:
    """Yields each change that could break a program."""
    for name, text in before.items():
        if name not in now:
            yield f"{name} is gone"
        elif not is_compatible(text, now[name]):
            yield f"{name} was {text}, and is {now[name]}"


def is_compatible(before: str, now: str) -> bool:
    """Whether each use that was valid before still is, and means the same."""
    if now in (before, COMPILED):
        return True
    (kind, _, old), (kind_now, _, new) = before.partition("("), now.partition("(")
    if kind != kind_now:
        return False
    if kind == "class":
        return {*old[:-1].split(", ")} <= {"", *new[:-1].split(", ")}
    return accepts_the_same_calls(parse(old[:-1]), parse(new[:-1]))


def parse(parameters: str) -> list[Parameter]:
    function = eval(f"lambda {parameters}: None", {"LINEARIZABLE": "LINEARIZABLE", "inf": float("inf")})
    return [*inspect.signature(function).parameters.values()]


def accepts_the_same_calls(old: list[Parameter], new: list[Parameter]) -> bool:
    added = list(new)
    for place, one in enumerate(old):
        if one.kind is one.VAR_KEYWORD:
            matches = [other for other in added if other.kind is one.kind]
        elif one.kind is one.KEYWORD_ONLY:
            matches = [other for other in added if other.kind in (one.kind, one.POSITIONAL_OR_KEYWORD)]
        else:
            matches = [other for other in new[place : place + 1] if other.kind is one.kind]
        if one.kind in (one.KEYWORD_ONLY, one.POSITIONAL_OR_KEYWORD):
            matches = [other for other in matches if other.name == one.name]
        if not matches or (one.default is not one.empty and one.default != matches[0].default):
            return False
        added.remove(matches[0])
    required = (one for one in added if one.default is one.empty)
    return all(one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD) for one in required)


def main() -> None:
    now = {name: text for module in MODULES for name, text in sorted(describe(module).items())}
    if COMPILED in now.values():
        sys.exit("the compiled wheel lacks signatures; run this on the sources")
    if broken := "\n".join(breaks(recorded(), now)):
        sys.exit(f"{broken}\nPrograms rely on these. If one was never released, delete its line in {FILE}.")
    lines = [f"# To record additions: {COMMAND}", *(f"{name} {text}" for name, text in now.items())]
    FILE.write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
