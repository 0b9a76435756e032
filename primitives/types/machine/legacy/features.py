"""Detects whether the timers and hooks of a user's state machine use features that need feature level 14.

Below that level, these features raise an error. A command's caller sees the error, but a failed timer is lost
for good. So the leader refuses to start a state machine with such a class until the level is raised.
"""

from __future__ import annotations

import ast
import inspect

from quorate.primitives.types.machine.base import StateMachine, StateTable
from quorate.primitives.types.machine.tables import DictRows, Rows
from quorate.primitives.types.machine.unversioned.branches import definition, sources_of


def new_feature(machine_class: type[StateMachine]) -> str:
    """Finds the first feature of level 14 that the class's timers or hooks use. Returns the feature and the
    method that uses it, such as ``self.unix_ms in Seats.free``. Returns an empty string if they use no such
    feature."""
    sources = sources_of(machine_class)
    methods: dict[str, list[ast.AST]] = {}
    for base in machine_class.__mro__:
        for name, member in vars(base).items():
            if inspect.isfunction(member):
                methods.setdefault(name, []).extend(ast.walk(definition(member, sources) or ast.Pass()))
    features = set() if "unix_ms" in methods else {"self.unix_ms"}
    for table, _ in inspect.getmembers_static(machine_class, lambda one: isinstance(one, StateTable)):
        features |= {f"self.{table}.{name}" for name in set(dir(DictRows)) - set(dir(Rows))}
        features |= {f"{function}(self.{table})" for function in ("len", "reversed")}
    background_methods = ["session_ended"]
    for node in (node for nodes in methods.values() for node in nodes):
        match node:
            case ast.Call(func=ast.Attribute(attr="after"), args=[_, ast.Attribute(attr=name), *_]):
                background_methods.append(name)
            case ast.Attribute(attr="unix_ms", ctx=ast.Store()):
                features.discard("self.unix_ms")
    while background_methods:
        name = background_methods.pop()
        for node in methods.pop(name, []):
            if isinstance(node, (ast.Attribute, ast.Call)) and ast.unparse(node) in features:
                return f"{ast.unparse(node)} in {machine_class.__name__}.{name}"
            if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "self":
                background_methods.append(node.attr)
    return ""
