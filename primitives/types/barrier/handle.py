"""The client's handle for barriers."""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code, QuorateError, Retry, SessionLost
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, Lease, ReadLevel, check_int64
from quorate.primitives.handles.holding import RELEASED, Held
from quorate.primitives.handles.marks import READ, WAIT, WRITE, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.public import publish
from quorate.primitives.replicated.gate import PASSED
from quorate.primitives.replicated.line import WAITERS_MAX
from quorate.primitives.types.barrier.machine import PARTIES_DEFAULT, STATE, BarrierMachine, Op, QueryOp
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.together import format_name


class BrokenBarrier(QuorateError):
    """The barrier is broken: a party lost its session while it waited, or a client called ``abort`` or
    ``reset``. Reset the barrier if it is still broken, and wait again."""

    retry = Retry.SAFE


class Round(Held):
    """This client's membership in one round of a barrier. It lasts from :meth:`Barrier.enter` until the
    client leaves the round or loses its lease.

    ``async with round:`` runs a block and then waits until all parties have left. If the block raises an
    error or is cancelled, the client leaves without waiting. A round can be entered once.
    """

    WHAT = "the round at"

    __slots__ = ("_waits_on_release",)

    def __init__(self, port: ClientPort, ref: Reference, token: int, lease: Lease) -> None:
        super().__init__(port, ref, token, lease)
        self._waits_on_release = False

    @single_request(WAIT)
    async def leave(self) -> None:
        """Leaves the round, and waits until all other parties have left or are lost. Raises SessionLost if
        the lease is lost. If the call is cancelled, the client still leaves the round."""
        if self.state == RELEASED:
            return
        self._waits_on_release = True
        try:
            if not await self.release():
                raise SessionLost(
                    f"the lease under which {self.WHAT} {format_name(self._ref.name)} was held is lost"
                )
        finally:
            self._waits_on_release = False

    async def _release_after_success(self) -> None:
        await self.leave()

    async def _send_release(self) -> Answer:
        if self._waits_on_release:  # Without ``carry_on``, a call that is cancelled early would not leave.
            return await self._port.command(self._ref, Op.LEAVE, [self.token], deferred=True, carry_on=True)
        return await self._port.command(self._ref, Op.QUIT, [self.token], carry_on=True)


class Barrier(Handle):
    """A barrier at which a fixed number of parties wait for each other. Each call is a party, even if several
    come from one client.

    :meth:`wait` returns once ``parties`` calls wait, and the barrier then starts over for later calls.
    :meth:`enter` and ``leave`` are for work in rounds: all parties begin together, and no party continues
    until all have finished.

    ``parties`` sets the number of parties if this call creates the barrier; the default is 2. Another handle
    must give the same number, or omit it. :meth:`configure` changes the number.

    If the session of a client ends while it waits, the others would wait in vain. So the barrier is then
    *broken*: all waiting calls raise BrokenBarrier, and so do later ones until :meth:`reset`. A cancelled
    call breaks nothing. Rounds are never broken: a party that is lost counts as having left.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            barrier = client.barrier("documented meeting", parties=1)
            assert await barrier.wait() == 0
            async with await barrier.enter() as round:
                print("all have begun", round.token)
            print("all have finished")

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = BarrierMachine.TYPE
    NAME = BarrierMachine.NAME
    SETTING = "parties"
    SETTING_DEFAULT = PARTIES_DEFAULT

    __slots__ = ()

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        parties: int | None = None,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        config = None if parties is None else U64.pack(_check_parties(parties))
        super().__init__(port, namespace, name, partitions=0, config=config, read=read)

    @single_request(WAIT)
    async def wait(self) -> int:
        """Waits until all parties are waiting, and returns this call's arrival number: 0 for the first party,
        and ``parties - 1`` for the last. Use the number to pick one party for work that must be done only
        once.

        Raises BrokenBarrier, SessionLost if the lease is lost while waiting, and Overloaded if too many calls
        wait. A cancelled call stops counting as a party within a second.
        """
        answer = await self._port.command(self._ref, Op.WAIT, [], deferred=True)
        if answer.code != Code.OK:
            raise BrokenBarrier(f"the barrier {self.name!r} is broken, or was reset")
        return int(PASSED.unpack(answer.result)[1])

    @single_request(WAIT)
    async def enter(self) -> Round:
        """Waits until all parties have entered, and returns this client's part in the round.

        While a round is in progress, further calls wait for the next round. Raises the same errors as
        :meth:`wait`, except BrokenBarrier. If the call is cancelled, its party is removed within a second.
        """
        answer = await self._port.command(self._ref, Op.ENTER, [], deferred=True)
        lease = self._port.lease(self._ref)
        return Round(self._port, self._ref, PASSED.unpack(answer.result)[0], lease)

    async def configure(self, *, parties: int) -> None:
        """Changes the number of parties for all clients. If at least that many calls are waiting, they all
        return. A round that has begun keeps its parties.

        Handles that were opened with the new number, or with an earlier number, keep working."""
        await self._configure(Op.CONFIGURE, _check_parties(parties))

    @single_request(WRITE)
    async def abort(self) -> None:
        """Breaks the barrier: all calls of :meth:`wait` raise BrokenBarrier until :meth:`reset`."""
        await self._port.command(self._ref, Op.ABORT, [])

    @single_request(WRITE)
    async def reset(self) -> None:
        """Repairs the barrier. Calls that are waiting raise BrokenBarrier."""
        await self._port.command(self._ref, Op.RESET, [])

    @single_request(READ)
    async def parties(self, *, read: ReadLevel | None = None) -> int | None:
        """Returns how many parties the barrier needs, or None if it does not exist."""
        state = await self._read_state(read)
        return None if state is None else int(state[0])

    @single_request(READ)
    async def waiting(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of calls of :meth:`wait` that are currently waiting."""
        state = await self._read_state(read)
        return 0 if state is None else int(state[1])

    @single_request(READ)
    async def broken(self, *, read: ReadLevel | None = None) -> bool:
        """Returns whether the barrier is broken."""
        state = await self._read_state(read)
        return state is not None and bool(state[2])

    async def _read_state(self, read: ReadLevel | None) -> tuple[Any, ...] | None:
        answer = await self._port.query(self._ref, QueryOp.STATE, [], read=read or self._read)
        return None if answer is None else STATE.unpack(answer.result)


def _check_parties(parties: int) -> int:
    if not 1 <= check_int64(parties, "parties") <= WAITERS_MAX:
        raise ValueError(f"parties is 1 to {WAITERS_MAX}, not {parties}")
    return parties


publish(Barrier, BrokenBarrier, Round)
