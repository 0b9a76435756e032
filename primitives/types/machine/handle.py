"""The client API of user-defined state machines."""
# mypy takes a ParamSpec to cover the options of a call, although it matches later overloads.
# mypy: disable-error-code="overload-cannot-match"

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Any, Concatenate, overload

from quorate.primitives.errors import CallMismatch, UpgradeNeeded
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, ReadLevel
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import Watch, WatchedHandle
from quorate.primitives.levels import LEVEL_OF_TYPED_CALLS
from quorate.primitives.public import publish
from quorate.primitives.types.machine.base import StateMachine as StateMachine
from quorate.primitives.types.machine.base import command as command
from quorate.primitives.types.machine.base import query as query
from quorate.primitives.types.machine.handle_calls import OMITTED, P, Returned, prepare_call, takes_keyword
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.types.machine.state import StateTable as StateTable
from quorate.primitives.types.machine.state import StateValue as StateValue
from quorate.primitives.types.machine.values import Checks
from quorate.primitives.types.machine.versions import check_declared
from quorate.primitives.wire.codec import Key, Value, encode_key, read_key, read_value
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64


@dataclass(frozen=True, slots=True)
class FailedCall:
    """A timer or a ``session_ended`` call that has failed. The failed call changed nothing."""

    id: int
    """The call's id within its state machine. Pass it to ``retry`` or ``drop``."""
    method: str
    arguments: list[Value]
    unix_ms: int
    """The time of the failure, in Unix milliseconds. Use it to find the error in the nodes' logs."""


def decode_failed_call(key: bytes, row: bytes) -> FailedCall:
    """Decodes one row of the answer to the FAILED query."""
    method, *arguments = read_value(row[U64.size :])
    return FailedCall(U64.unpack(key)[0], method, arguments, U64.unpack_from(row)[0])


def check_id(id: object) -> int:
    """Returns ``id`` if it is a valid id for a failed call, and otherwise raises TypeError or ValueError."""
    if type(id) is not int:
        raise TypeError(f"id is the int in FailedCall.id, not {id!r}")
    if not 0 <= id <= INT_MAX:
        raise ValueError(f"id is from 0 to {INT_MAX}, not {id}")
    return id


class Machine(WatchedHandle):
    """A replicated state machine of your own class; see :class:`StateMachine`.

    ``kind`` is the class or its name. A plain name means version 1; ``"Seats:2"`` selects version 2. The
    nodes must have loaded the class: ``quorate serve --machine MODULE``. The first command creates the
    machine. If ``kind`` has a higher version than the machine, the first command upgrades it, provided that
    all nodes have loaded that version. Without ``kind``, calls use the machine's current class and version.

    In Python, the handle's ``auto_upgrade=True`` applies to every :meth:`ask`.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    command takes effect exactly once, however often the client has to send it. ``CommandRefused`` has the
    reason that the machine gave. Its subclass ``CallMismatch`` says that the class lacks the method, or that
    the arguments do not fit. ``read`` sets the consistency level of a query; the default is the handle's.
    """

    TYPE = MachineMachine.TYPE
    NAME = MachineMachine.NAME
    SETTING = "kind"
    EVENTS = EventShape(key=read_key, value=read_value)

    __slots__ = ("_auto_upgrade", "_checks", "_class", "_kind", "_version")

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        kind: type | str | None = None,
        auto_upgrade: bool = False,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        if auto_upgrade and kind is None:
            raise ValueError("auto_upgrade needs the new version: open the state machine with kind")
        self._auto_upgrade = auto_upgrade
        self._checks: int = Checks.NONE
        self._kind = kind if isinstance(kind, type) else None
        self._class = ""
        self._version = 0
        if isinstance(kind, type) and issubclass(kind, StateMachine):
            check_declared(kind)
            self._class, self._version = kind.NAME, kind.VERSION
        elif isinstance(kind, str):
            self._class, _, version = kind.partition(":")
            if version and not version.isdecimal():
                raise ValueError(f"kind is a class's name, or NAME:VERSION, not {kind!r}")
            self._version = int(version or 1)
        elif kind is not None:
            raise TypeError(f"kind is a class derived from quorate.StateMachine, or its name, not {kind!r}")
        config = self._class.encode() if self._class else None
        super().__init__(port, namespace, name, partitions=0, config=config, read=read)

    @overload
    async def call(
        self, command: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    async def call(self, command: str, /, *arguments: Value, **keywords: Value) -> Any: ...
    @single_request(WRITE)
    async def call(self, command: Callable[..., Any] | str, /, *arguments: Value, **keywords: Any) -> Any:
        """Runs the command with this name, and returns its result.

        In Python, pass the method itself, as in ``call(Seats.reserve, "A1", who="ann")``. Type checkers then
        check the arguments, and the result has its annotated type. With a name, the result is plain. An
        argument or result that would not come back equal is refused, and the call changes nothing."""
        callee, body = prepare_call(self._kind, command, arguments, keywords, self._checks)
        answer = await self._port.command(self._ref, Op.CALL, [self._class, self._version, callee.name], body)
        return callee.read_result(answer.result)

    @overload
    async def ask(
        self, query: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    async def ask(
        self, query: Callable[..., Returned], /, *arguments: Any, read: ReadLevel, **keywords: Any
    ) -> Returned: ...
    @overload
    async def ask(
        self,
        query: str,
        /,
        *arguments: Value,
        read: ReadLevel | None = None,
        auto_upgrade: bool = False,
        **keywords: Value,
    ) -> Any: ...
    @single_request(READ)  # type: ignore[misc]  # A method's own parameter `read` may have any type.
    async def ask(
        self,
        query: Callable[..., Any] | str,
        /,
        *arguments: Value,
        read: ReadLevel | None = OMITTED,
        auto_upgrade: bool = False,
        **keywords: Any,
    ) -> Any:
        """Returns the result of the query with this name. Before the machine's first command, the query runs
        on empty tables; without ``kind``, the result is then None. Raises UpgradeNeeded if the machine runs
        an older version than ``kind``. With ``auto_upgrade``, the call upgrades the machine instead of
        raising, which needs the right to write.

        In Python, pass the method itself, as for :meth:`call`. If it has a parameter with the name of an
        option, such as ``read``, it gets that keyword."""
        level = self._read
        if read is not OMITTED:
            if takes_keyword(self._kind, query, "read", len(arguments)):
                keywords["read"] = read
            else:
                level = read or level
        callee, body = prepare_call(self._kind, query, arguments, keywords, self._checks)
        port, args = self._port, [self._class, self._version, callee.name]
        try:
            answer = await port.query(self._ref, QueryOp.ASK, args, body, read=level)
        except UpgradeNeeded:
            if not (auto_upgrade or self._auto_upgrade):
                raise
            await self.upgrade()
            # A weaker read could come from a replica that has not applied the upgrade yet.
            answer = await port.query(self._ref, QueryOp.ASK, args, body, read=LINEARIZABLE)
        if answer is None:
            if isinstance(query, str) and not (self._class and port._feature_level() >= LEVEL_OF_TYPED_CALLS):
                return None
            if not self._class:
                raise CallMismatch(f"{self!r} has had no command, so it has no class: open it with kind")
            answer = await port._ask_new(self._ref, args, body)
        return callee.read_result(answer.result)

    def _check_arguments(self) -> None:
        """Has the nodes check the plain arguments of calls by name, if they can. The shell only guesses their
        types. The client must be connected."""
        if self._port._feature_level() >= LEVEL_OF_TYPED_CALLS:
            self._checks = Checks.ARGUMENTS

    async def upgrade(self) -> int:
        """Converts the machine to the version of ``kind``, as the handle's next command would. Returns the
        version that the machine runs now, which may be later than ``kind``."""
        if not self._class:
            raise ValueError("an upgrade needs the new version: open the state machine with kind")
        answer = await self._port.command(self._ref, Op.UPGRADE, [self._class, self._version])
        return int(read_value(answer.result))

    async def version(self, *, read: ReadLevel | None = None) -> int:
        """Returns the version that the machine runs, or 0 before its first command."""
        answer = await self._port.query(self._ref, QueryOp.VERSION, [], read=read or self._read)
        return 0 if answer is None else int(read_value(answer.result))

    def failed(self, *, read: ReadLevel | None = None) -> AsyncIterator[FailedCall]:
        """Iterates over the timers and hooks that have failed, the oldest first. Like :meth:`retry` and
        :meth:`drop`, it needs the right ``admin``."""
        return PartitionScan(
            self._port, self._ref, QueryOp.FAILED, decode_failed_call, values=True, read=read or self._read
        )

    @single_request(WRITE)
    async def retry(self, id: int) -> bool:
        """Upgrades the machine to the version of ``kind`` if necessary, and then runs a failed timer or hook
        again. Returns False if no failed call has this id. If the call fails again, it stays in the list of
        failed calls, and this method raises its error."""
        answer = await self._port.command(self._ref, Op.RETRY, [self._class, self._version, check_id(id)])
        return bool(read_value(answer.result))

    async def drop(self, id: int) -> bool:
        """Removes a failed timer or hook without running it. Returns False if no failed call has this id."""
        answer = await self._port.command(self._ref, Op.DROP, [self._class, 0, check_id(id)])
        return bool(read_value(answer.result))

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        position: Position | None = None,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch:
        """Watches what the machine emits from now on: ``async with machine.watch() as events``. All events
        are of the kind ``put``. The options are those of :meth:`Map.watch`."""
        return self._watch(
            key=None if key is None else encode_key(key),
            prefix=None if prefix is None else encode_key(prefix),
            position=position,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(FailedCall, Machine)
