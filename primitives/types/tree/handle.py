"""The client API of trees."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Final, Generic, Never, overload

from typing_extensions import TypeForm

from quorate.primitives.errors import Code, QuorateError, Retry
from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, ReadLevel, check_revision
from quorate.primitives.handles.holding import BoundEntries
from quorate.primitives.handles.many import BulkWrite, PartitionScan
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.ranges import Bounds, Items, Ranges
from quorate.primitives.handles.updates import prepare_update
from quorate.primitives.handles.values import PLAIN, UNTYPED, Codec, D, V, codec_of
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import Watch, WatchedHandle
from quorate.primitives.public import publish
from quorate.primitives.replicated.entries import HEADER
from quorate.primitives.types.map.handle import Entry, entry_of_row, value_of_row
from quorate.primitives.types.tree.machine import (
    DEPTH_MAX,
    HAS_CHILDREN,
    PARENT_SESSION_BOUND,
    TOP,
    Flag,
    Op,
    QueryOp,
    TreeMachine,
    subtree_end,
)
from quorate.primitives.wire.codec import encode_key, read_key
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.unreadable import Unreadable


class NoParent(QuorateError):
    """A node of a tree cannot be created, because its parent does not exist or is bound to a session."""

    retry = Retry.SAFE


class HasChildren(QuorateError):
    """A node of a tree has children, so it was not removed. Remove them first, or remove it recursively."""

    retry = Retry.SAFE


def _encode_path(path: str) -> bytes:
    """Validates a path and encodes it as a key. ``/`` is the root of the tree."""
    if not isinstance(path, str):
        raise TypeError(f"a path is a str, not {type(path).__name__}")
    names = path[1:].split("/") if path != "/" else []
    if path[:1] != "/" or not all(names) or "\0" in path or "." in names or ".." in names:
        raise ValueError(f"{path!r} is no path: expected names with / before each, as in '/config/db'")
    if len(names) > DEPTH_MAX:
        raise ValueError(f"a path of {len(names)} names; expected {DEPTH_MAX} at most")
    return encode_key("".join([f"{name}\0" for name in names]))


def _encode_node_path(path: str) -> bytes:
    encoded_path = _encode_path(path)
    if encoded_path == TOP:
        raise ValueError("the top of a tree has no value and always exists: name a node, as in '/config'")
    return encoded_path


def _decode_path(key: bytes) -> Any:
    names = read_key(key)
    return names if isinstance(names, Unreadable) else "/" + names[:-1].replace("\0", "/")


def _make_event_shape(codec: Codec) -> EventShape:
    return EventShape(
        value=codec.read,
        key=_decode_path,
        page=QueryOp.PAGE,
        row=lambda key, row: (value_of_row(codec, row), HEADER.unpack_from(row)[0]),
    )


class Tree(WatchedHandle, Generic[V]):
    """Nodes by path, such as ``/config/db``, each with a value and any number of children.

    A path has up to 100 names and 1 KiB in UTF-8, with a slash before each name. A name is any text without
    slashes or zero bytes, except ``.`` and ``..``. The root, ``/``, always exists and has no value. A tree
    accepts the same values as a map.

    A node made with ``session=True`` lives as long as this client's session, and cannot have children. With
    ``sequential=True`` the cluster adds a new number to the name. Programs written for ZooKeeper build locks
    and elections from these two options; Quorate has dedicated types for both.

    The whole tree is in one Raft group, so calls take effect one after the other. The cost of a call does not
    depend on the node's depth.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            tree = client.tree("documented tree")
            await tree.clear()
            await tree.create("/config/db/port", 5432, recursive=True)
            assert await tree.get("/config/db/port") == 5432
            assert [name async for name in tree.children("/config")] == ["db"]
            worker = await tree.create("/config/worker-", sequential=True, session=True)
            assert worker.startswith("/config/worker-0")  # and a number
            assert await tree.remove("/config", recursive=True)

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = TreeMachine.TYPE
    NAME = TreeMachine.NAME
    EVENTS = _make_event_shape(PLAIN)
    _shape = staticmethod(_make_event_shape)

    __slots__ = ("_session_nodes",)

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        codec = codec_of(type, or_none=True)  # The cluster creates missing parents with None.
        super().__init__(port, namespace, name, partitions=0, read=read, codec=codec)
        self._session_nodes: Final = BoundEntries()

    @single_request(WRITE)
    async def create(
        self,
        path: str,
        value: V | None = None,
        *,
        recursive: bool = False,
        session: bool = False,
        sequential: bool = False,
    ) -> str | None:
        """Creates a node and returns its path, or None if it exists.

        - ``recursive`` also creates missing ancestors, with the value None. Otherwise NoParent is raised if
          the parent does not exist.
        - ``session``: the node is removed when this client's session ends. The call raises SessionLost if the
          lease is lost meanwhile. If the call is cancelled, the node is removed again.
        - ``sequential`` adds a number of 16 digits to the path, so that the node is always new. Numbers only
          grow in a tree, and are never used again; some may be skipped."""
        flags = Flag.RECURSIVE * recursive | Flag.SESSION * session | Flag.SEQUENTIAL * sequential
        answer = await self._create(path, value, flags)
        if answer is None:
            return None
        if session:
            self._session_nodes.keep(answer.result, self._port.lease(self._ref), answer.revision)
        created_path: str = _decode_path(answer.result)
        return created_path

    async def _create(self, path: str, value: V | None, flags: int) -> Answer | None:
        """Sends a CREATE command and returns its answer, or None if the node already exists. Raises
        NoParent."""
        answer = await self._port.command(
            self._ref,
            Op.CREATE,
            [_encode_node_path(path), flags],
            self._codec.encode(value),
            deferred=flags & Flag.SESSION != 0,
        )
        if answer.code == Code.OK:
            return answer
        if answer.result:
            parent_path = path.rpartition("/")[0]
            if answer.result == PARENT_SESSION_BOUND:
                raise NoParent(f"a node above {path!r} ends with a session, and has no children")
            raise NoParent(f"{parent_path!r} does not exist: create it first, or use recursive=True")
        return None

    async def put(self, path: str, value: V, *, recursive: bool = False) -> int:
        """Sets the value of a node, and returns the value's revision. Creates the node if it does not exist.
        ``recursive`` is as for :meth:`create`. An existing node that is bound to a session stays bound to it.

        The change is atomic. Creating a node takes two requests: the call first tries to set the node, and
        then creates it. If another client creates the node in between, the call starts over."""
        refuse_in_transaction(self._port, "it tries two commands: use create() or set()")
        while True:
            revision = await self.set(path, value)
            if revision is not None:
                return revision
            created = await self._create(path, value, Flag.RECURSIVE * recursive)
            if created is not None:
                return created.revision

    @overload
    async def get(
        self: Tree[Never], path: str, default: Any = None, *, read: ReadLevel | None = None
    ) -> Any: ...
    @overload
    async def get(self, path: str, default: None = None, *, read: ReadLevel | None = None) -> V | None: ...
    @overload
    async def get(self, path: str, default: D, *, read: ReadLevel | None = None) -> V | D: ...
    @single_request(READ)
    async def get(self, path: str, default: Any = None, *, read: ReadLevel | None = None) -> Any:
        """Returns the value of a node, or ``default`` if there is none. Raises Unreadable if the stored bytes
        are not a valid value."""
        entry = await self.entry(path, read=read)
        if entry is None:
            return default
        if isinstance(entry.value, Unreadable):
            what = f"the value of {path!r} in the tree {self.name!r}"
            raise entry.value.named(what, "set another value, or remove the node")
        return entry.value

    @single_request(READ)
    async def entry(self, path: str, *, read: ReadLevel | None = None) -> Entry[V] | None:
        """Returns the value of a node with its revisions, or None if there is no such node."""
        answer = await self._port.query(
            self._ref, QueryOp.GET, [_encode_node_path(path)], read=read or self._read
        )
        return None if answer is None or answer.code != Code.OK else entry_of_row(self._codec, answer.result)

    @single_request(READ)
    async def contains(self, path: str, *, read: ReadLevel | None = None) -> bool:
        """Returns whether the node exists."""
        return await self.entry(path, read=read) is not None

    @single_request(WRITE)
    async def set(self, path: str, value: V, *, revision: int | None = None) -> int | None:
        """Sets the value of an existing node and returns its new revision. If ``revision`` is given, the
        value is set only if it still has that revision. Returns None if nothing was changed. A node that is
        bound to a session stays bound to it. In Python, with ``type=`` and ``revision``, the value keeps the
        stored fields that your class does not declare."""
        flags, expected = (0, 0) if revision is None else (Flag.IF_REVISION, check_revision(revision))
        args = [_encode_node_path(path), flags, expected]
        read = partial(self._port.query, self._ref, QueryOp.GET, args[:1])
        value = await prepare_update(self, value, expected, read)
        answer = await self._port.command(self._ref, Op.SET, args, self._codec.encode(value))
        return answer.revision if answer.code == Code.OK else None

    async def remove(self, path: str, *, recursive: bool = False, revision: int | None = None) -> bool:
        """Removes a node, and returns whether it did. If ``revision`` is given, the node is removed only if
        its value still has that revision.

        ``recursive`` also removes all descendants. Without it, HasChildren is raised if the node has
        children. Up to 150 nodes disappear atomically; a larger subtree is removed in batches, children
        first, so that no node is ever without its parent. If the removal of a large subtree fails or is
        cancelled, some nodes may have been removed."""
        encoded_path = _encode_node_path(path)
        flags, expected = (0, 0) if revision is None else (Flag.IF_REVISION, check_revision(revision))
        args = [encoded_path, flags | Flag.RECURSIVE * recursive, expected]
        with BulkWrite(self._port) as bulk:
            answer = await bulk.send(self._port.command(self._ref, Op.REMOVE, args))
            if answer.code != Code.OK:
                if answer.result == HAS_CHILDREN:
                    raise HasChildren(f"{path!r} has children: remove them first, or use recursive=True")
                return False
            while answer.code == Code.OK and answer.result:
                answer = await bulk.send(self._port.command(self._ref, Op.REMOVE, args))
        if answer.code != Code.OK:  # Another client removed the rest, or set the node's value.
            return False
        for key in [key for key in self._session_nodes if key.startswith(encoded_path)]:
            self._session_nodes.drop(key, answer.revision)
        return True

    def children(self, path: str = "/", *, read: ReadLevel | None = None) -> AsyncIterator[str]:
        """Iterates over the names of the direct children of ``path``, in order, with ``async for``. Each page
        of up to 1,000 names is read atomically. Yields nothing if the node does not exist."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.CHILDREN,
            lambda key, _: _decode_path(key).rpartition("/")[2],
            values=False,
            read=read or self._read,
            given=(_encode_path(path),),
        )

    def nodes(self, path: str = "/", *, read: ReadLevel | None = None) -> AsyncIterator[tuple[str, V]]:
        """Iterates over the paths and values of a node and all nodes below it: each node before its children,
        and children in order. Each page of up to 1,000 nodes and 256 KiB is read atomically."""
        encoded_path = _encode_path(path)
        bounds = Bounds(encoded_path, subtree_end(encoded_path)) if encoded_path != TOP else Bounds()
        return Items(
            Ranges(
                self._port,
                self._ref,
                lambda key, row: (_decode_path(key), value_of_row(self._codec, row)),
                bounds,
                values=True,
                limit=None,
                reverse=False,
                read=read or self._read,
            )
        )

    async def size(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of nodes."""
        answer = await self._port.query(self._ref, QueryOp.SIZE, [], read=read or self._read)
        return 0 if answer is None else int(U64.unpack(answer.result)[0])

    async def clear(self) -> None:
        """Removes all nodes at once."""
        await self._port.command(self._ref, Op.CLEAR, [])

    def watch(
        self,
        path: str = "/",
        *,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches a node and all nodes below it; see :class:`~quorate.Watch`. An event's key is the path of
        the changed node. Each removed node has an event of its own, except when the whole tree is cleared.

        ``initial`` first lists the existing nodes as ``listed`` events. The other options are those of a
        map's :meth:`~quorate.primitives.handles.watching.KeyedHandle.watch`."""
        return self._watch(
            prefix=_encode_path(path),
            position=position,
            initial=initial,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(HasChildren, NoParent, Tree)
