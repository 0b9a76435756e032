"""The client's handle for id generators."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from typing import Final

from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, ReadLevel, check_int64
from quorate.primitives.handles.marks import WAIT, single_request
from quorate.primitives.public import publish
from quorate.primitives.types.id_generator.machine import BLOCK_MAX, IdGeneratorMachine, Op, QueryOp
from quorate.primitives.wire.records import U64


def _check_count(n: int, argument_name: str) -> int:
    if not 1 <= check_int64(n, argument_name) <= BLOCK_MAX:
        raise ValueError(f"{argument_name} is 1 to {BLOCK_MAX}, not {n}")
    return n


class IdGenerator(Handle):
    """Generates numbers that no other call ever gets, in any session and after any restart: 1, 2, 3, … If the
    generator is deleted, a new generator with the same name continues after these numbers.

    The handle fetches ``block`` ids at once, by default 1,000, and :meth:`next` returns most of them without
    waiting for the cluster. So reuse the handle. If you discard it, the ids that it has fetched but not
    returned are lost. Ids from different clients are not in the order of the calls. ``block=1`` gives ids
    without gaps, in the order of the calls.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            orders = client.id_generator("documented orders")
            first, second = await orders.next(), await orders.next()
            assert second == first + 1
            assert len(await orders.take(500)) == 500

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = IdGeneratorMachine.TYPE
    NAME = IdGeneratorMachine.NAME

    __slots__ = ("_block_size", "_blocks", "_ids_left", "_is_fetching")

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        block: int = 1000,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read)
        self._block_size: Final = _check_count(block, "block")
        self._blocks: Final[deque[range]] = deque()
        """The unused ids of the blocks that were fetched."""
        self._ids_left = 0
        """The total number of unused ids in the fetched blocks."""
        self._is_fetching = False

    async def next(self) -> int:
        """Returns an id that no other call gets.

        When half of a block is used up, one call fetches the next block, so that other tasks need not wait.
        If the call is cancelled, its id is not used.
        """
        refuse_in_transaction(self._port, "it takes ids from a stock in the client: use take(1)")
        if not self._ids_left:
            # Another task is fetching a block. Taking a single id is cheap, since the client batches such
            # calls.
            if self._is_fetching:
                return (await self.take(1))[0]
            await self._fetch_block()
        block = self._blocks[0]
        self._ids_left -= 1
        if len(block) > 1:
            self._blocks[0] = block[1:]
        else:
            self._blocks.popleft()
        if self._ids_left == self._block_size // 2 and self._ids_left and not self._is_fetching:
            # Ignore an error, because this call already has its id. A later call that finds no ids left will
            # raise it.
            with suppress(QuorateError):
                await self._fetch_block()
        return block[0]

    async def _fetch_block(self) -> None:
        self._is_fetching = True
        try:
            block = await self.take(self._block_size)
        finally:
            self._is_fetching = False
        self._blocks.append(block)
        self._ids_left += len(block)

    @single_request(WAIT)
    async def take(self, count: int) -> range:
        """Returns ``count`` consecutive ids. They are higher than the ids of all calls that ended before.
        However, a later :meth:`next` may still return a lower id from a block that its client has already
        fetched. Always waits for the cluster."""
        n = _check_count(count, "count")
        answer = await self._port.command(self._ref, Op.TAKE, [n])
        first = int(U64.unpack(answer.result)[0])
        return range(first, first + n)

    async def last(self, *, read: ReadLevel | None = None) -> int:
        """Returns the highest id that any client has taken, or 0 if there is none. Clients may not have used
        it yet."""
        answer = await self._port.query(self._ref, QueryOp.LAST, [], read=read or self._read)
        return 0 if answer is None else int(U64.unpack(answer.result)[0])


publish(IdGenerator)
