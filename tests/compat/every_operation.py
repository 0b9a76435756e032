"""Uses every type, operation and option through today's client, as the descriptions of the operations tell.

So a new operation is used without a change here.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from quorate import Client, QuorateError, SessionLost, UpgradeNeeded
from quorate.primitives.errors import Code
from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.types.machine.machine import MachineMachine
from quorate.primitives.wire.operations import Operation
from quorate.primitives.wire.records import Type, encode_answer
from tests.compat.any_arguments import Arguments
from tests.helpers.waiting import GUARD_S

WAIT_S: Final = 0.03
"""How long a call may wait whose reply is deferred."""
TYPES: Final = tuple(type_ for type_ in OPERATIONS if type_ > Type.SYSTEM and type_ != MachineMachine.TYPE)
"""Machines of users need their modules on each node."""


class EveryOperation:
    """Uses of every operation. ``executed`` names those that a cluster has executed and not refused."""

    def __init__(self, client: Client, seed: int) -> None:
        self._client: Final = client
        self._seed: Final = seed
        self.executed: Final[set[str]] = set()
        self.errors: Final[dict[str, str]] = {}
        """The last refusal of each operation."""

    async def use(self) -> None:
        """Uses each operation with each option, the types side by side."""
        async with trio.open_nursery() as nursery:
            for type_ in TYPES:
                nursery.start_soon(self._use_type, type_)

    async def _use_type(self, type_: int) -> None:
        described = OPERATIONS[type_]
        arguments = Arguments(random.Random(f"{self._seed} {type_}"))
        config = (3).to_bytes(8, "big") if described.has_capacity else None
        for partitions in (0, 2) if described.partitioned else (0,):
            for kept in (True, False):
                is_new = not kept or described.level > LEVEL_MIN
                name = f"{NAMES[type_]} {partitions}" + (f" {self._seed}" if is_new else "")
                ref = Reference("", name, type_, partitions, config)
                if not await self._try(f"{NAMES[type_]} CREATE", self._create, ref):
                    return
                for op, operation in described.commands.items():
                    for args, body in arguments.each_option(operation):
                        if not await self._call(ref, op, operation, args, body, arguments):
                            break  # The cluster does not have it yet. Clients try for a while.
                if not kept:
                    await self._try(f"{NAMES[type_]} DELETE", self._delete, ref)

    async def _create(self, ref: Reference) -> None:
        await self._client.spread(ref, [], create=True)

    async def _delete(self, ref: Reference) -> None:
        """A deletion waits for holders. The client must know, as from a handle, that it may be one."""
        for number in range(32 if ref.partitions else 1):  # Keys of both partitions.
            with suppress(SessionLost):  # It has written nothing there.
                self._client.lease(ref, key=bytes([number])).hold()
        await self._client.delete(ref)

    async def _call(
        self,
        ref: Reference,
        op: int,
        operation: Operation,
        args: list[object],
        body: bytes,
        arguments: Arguments,
    ) -> bool:
        """Returns False if the cluster's level is too low."""
        key = args[operation.key_index] if ref.partitions and 0 <= operation.key_index < len(args) else None
        if operation.key_step and ref.partitions:
            return True  # The keys belong to several partitions.
        name = f"{NAMES[ref.type]} {operation.name}"

        async def call() -> None:
            answer = await self._client.command(
                ref, op, args, body, key=key if isinstance(key, bytes) else None, deferred=operation.deferred
            )
            arguments.learn(encode_answer(answer.code, answer.revision, answer.result))
            if answer.code in (Code.OK, Code.CONDITION):
                self.executed.add(name)

        if operation.deferred:
            with trio.move_on_after(WAIT_S) as scope:
                await self._try(name, call)
            if scope.cancelled_caught:
                self.executed.add(name)
            return True
        return await self._try(name, call)

    async def _try(self, name: str, call: Callable[..., Awaitable[object]], *args: object) -> bool:
        is_known = True
        with trio.move_on_after(GUARD_S) as scope:
            try:
                await call(*args)
            except QuorateError as error:
                self.errors[name] = f"{type(error).__name__}: {error}"
                is_known = not isinstance(error, UpgradeNeeded)
        assert not scope.cancelled_caught, f"{name} has no answer after {GUARD_S} s"
        return is_known
