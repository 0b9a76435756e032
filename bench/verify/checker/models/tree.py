"""The model of a tree.

Operations: ``get``, ``contains``, ``create``, ``set``, ``put`` and ``remove``, whose first argument is the
path; ``size()``, ``clear()``.

For short histories: ``children(path)``, ``nodes()``, ``listed()`` → the pairs of path and value in a watch's
initial listing.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    NULL,
    BadResult,
    Effect,
    Model,
    State,
    bool_result,
    change_step,
    freeze,
    listing_effect,
    query_effect,
    require_int,
    revision,
)

Nodes = tuple[tuple[str, str], ...]
"""All nodes of a tree, sorted, as pairs of path and value. The value is canonical JSON text."""


class TreeModel(Model):
    """The model of a tree. A state is (nodes, last known revision)."""

    initial: State = ((), 0)

    def effect(self, call: Call) -> Effect:
        if call.op == "size":
            size = require_int(call, call.result)
            return query_effect(lambda state: len(state[0]) == size)
        if call.op == "clear":
            return Effect(change_step(lambda nodes: (), revision(call)), lazy=False)
        if call.op in ("nodes", "listed"):
            return listing_effect(call, lambda nodes: (f"[{freeze(path)},{value}]" for path, value in nodes))
        path = call.args[0]
        if not isinstance(path, str):
            raise BadResult(call, "its path must be a text")
        if call.op == "children":
            return query_effect(lambda state: _children(state[0], path) == call.result)
        if call.op == "get":
            value = freeze(call.result)
            return query_effect(lambda state: dict(state[0]).get(path, NULL) == value)
        if call.op == "contains":
            is_present = bool_result(call)
            return query_effect(lambda state: (path in dict(state[0])) is is_present)
        recursive = call.op != "set" and call.args[-1] is True
        if call.op == "create":
            value = freeze(call.args[1] if len(call.args) > 1 else None)
            if not call.is_unknown and call.result is None:
                return query_effect(lambda state: path in dict(state[0]))
            create = change_step(lambda held: _create_node(held, path, value, recursive), revision(call))
            # This change is not lazy. If the search postponed it, a recursive call on a descendant could
            # create this node first, without its value.
            return Effect(create, lazy=False)
        if call.op == "put":
            value = freeze(call.args[1])
            put = change_step(lambda held: _put(held, path, value, recursive), revision(call, result=True))
            return Effect(put, lazy=False)
        if call.op == "set":
            value = freeze(call.args[1])
            if not call.is_unknown and call.result is None:
                return query_effect(lambda state: path not in dict(state[0]))
            return Effect(change_step(lambda held: _set(held, path, value), revision(call, result=True)))
        if not call.is_unknown and not bool_result(call):
            return query_effect(lambda state: path not in dict(state[0]))
        return Effect(
            change_step(lambda held: _remove_node(held, path, recursive), revision(call)), lazy=False
        )

    def show(self, state: State) -> str:
        return "{" + ", ".join(f"{path}: {value}" for path, value in state[0]) + "}"


def _children(nodes: Nodes, path: str) -> list[str]:
    parts = (node.rpartition("/") for node, _ in nodes)
    return [name for parent, _, name in parts if parent == path.rstrip("/")]


def _create_node(held: Nodes, path: str, value: str, recursive: bool) -> Nodes | None:
    nodes = dict(held)
    if path in nodes:
        return None
    parent = path.rpartition("/")[0]
    while parent and parent not in nodes:
        if not recursive:
            return None
        nodes[parent] = NULL
        parent = parent.rpartition("/")[0]
    return tuple(sorted({**nodes, path: value}.items()))


def _set(held: Nodes, path: str, value: str) -> Nodes | None:
    nodes = dict(held)
    return tuple(sorted({**nodes, path: value}.items())) if path in nodes else None


def _put(held: Nodes, path: str, value: str, recursive: bool) -> Nodes | None:
    return _set(held, path, value) or _create_node(held, path, value, recursive)


def _remove_node(nodes: Nodes, path: str, recursive: bool) -> Nodes | None:
    remaining = tuple(node for node in nodes if node[0] != path and not node[0].startswith(f"{path}/"))
    is_there = path in dict(nodes)
    return remaining if is_there and (recursive or len(remaining) == len(nodes) - 1) else None


KIND: Final = Kind(
    name="tree",
    operations={
        "get": Shape(1, 1, True),
        "contains": Shape(1, 1, True),
        "create": Shape(1, 3),
        "set": Shape(2, 2),
        "put": Shape(2, 3),
        "remove": Shape(1, 2),
        "size": Shape(0, 0, True),
        "clear": Shape(0, 0),
        "children": Shape(1, 1, True),
        "nodes": Shape(0, 0, True),
        "listed": Shape(0, 0, True),
    },
    model=lambda calls: TreeModel(),
    revisions=frozenset({"set", "put"}),
)
