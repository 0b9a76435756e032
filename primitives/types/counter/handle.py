"""The client's handle for counters."""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, ReadLevel, check_int64
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.public import publish
from quorate.primitives.types.counter.machine import NUMBER, CounterMachine, Op, QueryOp


class Counter(Handle):
    """A signed 64-bit integer shared by all clients. It is 0 until first written.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. Arguments must be ints of 64
    bits; anything else raises TypeError. ``read`` sets the consistency level of a read; the default is the
    handle's.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            visits = client.counter("documented visits")
            await visits.set(10)
            assert await visits.increment() == 11
            assert await visits.add(-3) == 8
            assert await visits.compare_and_set(8, 0)
            assert await visits.get() == 0

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = CounterMachine.TYPE
    NAME = CounterMachine.NAME

    __slots__ = ()

    def __init__(
        self, port: ClientPort, namespace: str, name: str, *, read: ReadLevel = LINEARIZABLE
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read)

    @single_request(READ, taskless=True)
    async def get(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number."""
        answer = await self._port.query(self._ref, QueryOp.GET, [], read=read or self._read)
        return 0 if answer is None else int(NUMBER.unpack(answer.result)[0])

    @single_request(WRITE, taskless=True)
    async def set(self, n: int) -> int:
        """Sets the number and returns the revision of the change."""
        return (await self._port.command(self._ref, Op.SET, [check_int64(n, "n")])).revision

    @single_request(WRITE, taskless=True)
    async def add(self, n: int) -> int:
        """Adds ``n``, which may be negative, and returns the new number. Raises OverflowRefused if it would
        not fit into 64 bits; the number is then unchanged."""
        answer = await self._port.command(self._ref, Op.ADD, [check_int64(n, "n")])
        return int(NUMBER.unpack(answer.result)[0])

    @single_request(WRITE, taskless=True)
    async def increment(self) -> int:
        """Adds 1; see :meth:`add`."""
        return await self.add(1)

    @single_request(WRITE, taskless=True)
    async def decrement(self) -> int:
        """Subtracts 1; see :meth:`add`."""
        return await self.add(-1)

    @single_request(WRITE)
    async def get_and_add(self, n: int) -> int:
        """Adds ``n`` and returns the previous number; see :meth:`add`."""
        return await self.add(n) - n

    async def compare_and_set(self, old: int, new: int) -> bool:
        """Sets the number to ``new`` if it is ``old``. Returns whether it did."""
        args = [check_int64(old, "old"), check_int64(new, "new")]
        answer = await self._port.command(self._ref, Op.COMPARE_AND_SET, args)
        return answer.code == Code.OK


publish(Counter)
