"""``quorate tree``: a hierarchy of nodes that are addressed by path.

```console
$ quorate tree create site /db/port 5432 --recursive
/db/port
$ quorate tree create site /db/port 1; echo "exit code $?"
exit code 4
$ quorate tree items site -w simple
/db	null
/db/port	5432
$ quorate tree remove site /db; echo "exit code $?"
quorate: '/db' has children: remove them first, or use --recursive
exit code 1
$ quorate tree remove site /db --recursive
```

## tree watch

The key of an event is a path.
"""

from __future__ import annotations

from typing import Annotated, Final

from quorate.ops.cli.arguments import Condition, Flag, Positive, Revision, ValueArgument
from quorate.ops.cli.exits import CONDITION, NOT_FOUND
from quorate.ops.cli.output import Answer, Rows, answer_with, first, met
from quorate.ops.cli.values import show
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands, declare_contents
from quorate.primitives.types.tree.handle import Tree

commands: Final = Commands(Tree, helps={"path": "The node."})
app: Final = commands.app


@commands.create
async def create(
    tree: Tree,
    path: str,
    value: ValueArgument = None,
    /,
    *,
    recursive: Flag = False,
    sequential: Flag = False,
) -> Answer:
    """Create a node, and print its path.

    Exit code 4: the node already exists.

    Parameters
    ----------
    path
        The node, with a slash before each name: /config/db.
    value
        JSON if it parses as JSON, else text; - reads standard input, @FILE reads a file. Default: null.
    recursive
        Also create missing parent nodes.
    sequential
        Append an increasing sequence number to the path.
    """
    created_path = await tree.create(path, value, recursive=recursive, sequential=sequential)
    return Answer(
        {"path": path, "created": created_path}, created_path, code=CONDITION if created_path is None else 0
    )


@commands.query
async def get(tree: Tree, path: str, /) -> Answer | None:
    """Print the value of a node.

    Exit code 3: there is no such node.
    """
    entry = await tree.entry(path)
    if entry is None:
        return None
    record = {"path": path, "value": entry.value, "revision": entry.revision, "created": entry.created}
    return Answer(record, show(entry.value))


@commands.change
async def set_(
    tree: Tree,
    path: str,
    value: ValueArgument,
    /,
    *,
    if_revision: Annotated[Revision | None, Condition] = None,
) -> Answer:
    """Set the value of an existing node, and print its revision.

    Exit code 4: there is no such node, or it has another revision.

    Parameters
    ----------
    if_revision
        Only if the node's value has this revision.
    """
    revision = await tree.set(path, value, revision=if_revision)
    revision_text = None if revision is None else str(revision)
    return Answer(
        {"path": path, "revision": revision}, revision_text, code=CONDITION if revision is None else 0
    )


@commands.create
async def put(tree: Tree, path: str, value: ValueArgument, /, *, recursive: Flag = False) -> Answer:
    """Set the value of a node, or create the node, and print the value's revision.

    Parameters
    ----------
    recursive
        Also create missing parent nodes.
    """
    return answer_with(path=path, revision=await tree.put(path, value, recursive=recursive))


@commands.change
async def remove(tree: Tree, path: str, /, *, recursive: Flag = False) -> Answer:
    """Remove a node.

    Exit code 3: there is no such node.

    Parameters
    ----------
    recursive
        Also remove all nodes below.
    """
    was_removed = await tree.remove(path, recursive=recursive)
    return met({"path": path}, was_removed, as_="removed", otherwise=NOT_FOUND)


@commands.query
async def children(tree: Tree, path: str = "/", /, *, limit: Positive | None = None) -> Rows:
    """List the names of a node's direct children."""
    return Rows(("name",), ({"name": name} async for name in first(tree.children(path), limit)))


@commands.query
async def items(tree: Tree, path: str = "/", /, *, limit: Positive | None = None) -> Rows:
    """List a node and all nodes below it, with their values."""
    rows = ({"path": node_path, "value": value} async for node_path, value in first(tree.nodes(path), limit))
    return Rows(("path", "value"), rows)


declare_contents(commands, "nodes")
declare_watch(commands, has_paths=True)
