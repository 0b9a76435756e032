"""The client's handle for latches."""

from __future__ import annotations

from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, ReadLevel, check_int64
from quorate.primitives.handles.marks import WAIT, WRITE, single_request
from quorate.primitives.public import publish
from quorate.primitives.types.latch.machine import LatchMachine, Op, QueryOp
from quorate.primitives.wire.records import U64


def _check_at_least(number: int, argument_name: str, least: int) -> int:
    if check_int64(number, argument_name) < least:
        raise ValueError(f"{argument_name} is from {least}, not {number}")
    return number


class Latch(Handle):
    """A count that clients count down, while others wait until it is 0: "continue when all five have
    started".

    ``count`` sets the initial count if this call creates the latch; the default is 1. Another handle must
    give the same number, or omit it. A latch stays open once its count is 0, until :meth:`reset`.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            started = client.latch("documented start", count=2)
            await started.reset()
            assert await started.count_down() == 1
            assert await started.count_down() == 0
            await started.wait()

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = LatchMachine.TYPE
    NAME = LatchMachine.NAME
    SETTING = "count"
    SETTING_DEFAULT = 1

    __slots__ = ("_initial_count",)

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        count: int | None = None,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        config = None if count is None else U64.pack(_check_at_least(count, "count", 1))
        super().__init__(port, namespace, name, partitions=0, config=config, read=read)
        self._initial_count = count or 1

    @single_request(WRITE)
    async def count_down(self, n: int = 1) -> int:
        """Lowers the count by ``n``, but not below 0, and returns what is left. At 0, all waiting calls
        return."""
        answer = await self._port.command(self._ref, Op.COUNT_DOWN, [_check_at_least(n, "n", 1)])
        return int(U64.unpack(answer.result)[0])

    @single_request(WAIT)
    async def wait(self) -> None:
        """Waits until the count is 0.

        Raises SessionLost if the lease is lost while waiting, and Overloaded if too many calls wait. If the
        call is cancelled, its waiter is removed within a second.
        """
        await self._port.command(self._ref, Op.WAIT, [], deferred=True)

    async def count(self, *, read: ReadLevel | None = None) -> int:
        """Returns the count."""
        answer = await self._port.query(self._ref, QueryOp.COUNT, [], read=read or self._read)
        return self._initial_count if answer is None else int(U64.unpack(answer.result)[0])

    async def configure(self, *, count: int) -> None:
        """Changes the initial count, which :meth:`reset` restores. A latch that was counted down or reset
        keeps its current count until the next reset.

        Handles that were opened with the new count, or with an earlier count, keep working."""
        await self._configure(Op.CONFIGURE, _check_at_least(count, "count", 1))

    @single_request(WRITE)
    async def reset(self, count: int | None = None) -> None:
        """Sets the count, by default to the initial count. Waiting calls keep waiting, unless the new count
        is 0."""
        await self._port.command(
            self._ref, Op.RESET, [] if count is None else [_check_at_least(count, "count", 0)]
        )


publish(Latch)
