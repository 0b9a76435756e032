"""The client's handle for rate limits."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.handles.handle import (
    LINEARIZABLE,
    ClientPort,
    Handle,
    ReadLevel,
    check_int64,
    choose_partitioning,
)
from quorate.primitives.handles.many import query_all
from quorate.primitives.handles.marks import WAIT, WRITE, single_request
from quorate.primitives.public import publish
from quorate.primitives.types.rate_limit.machine import DECISION, Op, QueryOp, RateLimitMachine
from quorate.primitives.types.work_queue.machine_pace import RATE_MAX
from quorate.primitives.wire.codec import Key, encode_key
from quorate.primitives.wire.durations import Duration, to_ttl_ms
from quorate.primitives.wire.limits import TTL_MS_MAX
from quorate.primitives.wire.records import U64


@dataclass(frozen=True, slots=True)
class RateDecision:
    """A rate limit's answer to a call that does not wait. In Python, it is true if the call has passed."""

    allowed: bool
    """Whether the call has passed."""
    remaining: int
    """The highest cost that could pass right after this call."""
    retry_after: float
    """The time in seconds after which a refused call would pass, unless other calls come first. It is 0 if
    the call has passed."""

    def __bool__(self) -> bool:
        return self.allowed


def _check_amount(number: int, name: str) -> int:
    number = check_int64(number, name)
    if not 1 <= number <= RATE_MAX:
        raise ValueError(f"{name} is 1 to {RATE_MAX}, not {number}")
    return number


class RateLimit(Handle):
    """Limits how often calls pass for each key, among all clients.

    A key regains ``rate`` in ``per`` seconds, evenly, and saves up at most ``burst``, which is ``rate`` by
    default. So in any time t, calls with a total cost of at most ``burst + rate * t / per`` pass for a key,
    also across restarts and failovers. A call that is refused, or cancelled while it waits, uses nothing up.

    The rate belongs to the handle, so a deploy can change it. Handles with different rates share a key's
    time: a call uses up ``cost / rate`` of its own ``per``. No handle exceeds its own limit, and the calls of
    a slow handle delay those of a fast one.

    Keys are str, bytes or int, like those of a map. A key takes no space once it has its whole burst again. A
    rate limit has 16 partitions by default. When you create it, ``partitions`` sets another count (1 to
    1,024), and ``pinned`` gives it a single partition.

    A full disk or quota refuses calls only if the limit needs more than a minute to regain its burst.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            tokens = client.rate_limit("documented tokens", rate=5000, per=86_400)
            await tokens.reset("acme")
            await tokens.acquire("acme", cost=4000)
            decision = await tokens.try_acquire("acme", cost=4000)
            assert not decision and decision.retry_after > 3600

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = RateLimitMachine.TYPE
    NAME = RateLimitMachine.NAME

    __slots__ = ("_burst", "_per_ms", "_rate")

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        rate: int | None = None,
        per: Duration = 1.0,
        burst: int | None = None,
        partitions: int | None = None,
        pinned: bool = False,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        partition_count, config = choose_partitioning(partitions, pinned, None)
        super().__init__(port, namespace, name, partitions=partition_count, config=config, read=read)
        if per is None:
            raise TypeError("per is a finite number of seconds, not None")
        self._per_ms: Final = to_ttl_ms(per, "per")
        self._rate: Final = 0 if rate is None else _check_amount(rate, "rate")
        self._burst: Final = self._rate if burst is None else _check_amount(burst, "burst")
        if self._rate and self._burst * self._per_ms > TTL_MS_MAX * self._rate:
            raise ValueError(
                f"a key would need over {TTL_MS_MAX // 1000} seconds to regain a burst of {burst}: "
                "lower the burst, or raise the rate"
            )

    def _make_arguments(self, key: Key, cost: int) -> list[Any]:
        if not self._rate:
            raise ValueError(f"the rate limit {self.name!r} was opened without a rate: give it one")
        cost = _check_amount(cost, "cost")
        if cost > self._burst:
            raise ValueError(
                f"a cost of {cost} can never pass, since the burst is {self._burst}: "
                "raise the burst, or split the work"
            )
        return [encode_key(key), self._rate, self._per_ms, cost, self._burst - cost]

    @single_request(WAIT)
    async def acquire(self, key: Key, *, cost: int = 1) -> None:
        """Waits until ``cost`` may pass for ``key``, and uses it up. The calls for a key pass in the order of
        their arrival, so small costs do not starve a large one.

        Raises ValueError if ``cost`` exceeds the burst, SessionLost if the lease is lost while waiting, and
        Overloaded if too many calls wait. A call that is cancelled just as it passes still counts.
        """
        args = self._make_arguments(key, cost)
        await self._port.command(self._ref, Op.ACQUIRE, args, key=args[0], deferred=True)

    @single_request(WRITE)
    async def try_acquire(self, key: Key, *, cost: int = 1) -> RateDecision:
        """Uses up ``cost`` if it may pass for ``key`` now, and returns the decision. It does not overtake
        calls that wait. Raises ValueError if ``cost`` exceeds the burst."""
        args = self._make_arguments(key, cost)
        answer = await self._port.command(self._ref, Op.TRY_ACQUIRE, args, key=args[0])
        remaining, retry_ms = DECISION.unpack(answer.result)
        return RateDecision(answer.code == Code.OK, remaining, retry_ms / 1000)

    @single_request(WRITE)
    async def reset(self, key: Key) -> None:
        """Gives ``key`` its whole burst again. Calls that wait use it first."""
        encoded_key = encode_key(key)
        await self._port.command(self._ref, Op.RESET, [encoded_key], key=encoded_key)

    async def size(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of keys in use. A key counts for up to a second after it has regained its burst.
        The partitions are counted separately, not atomically."""
        results = await query_all(self._port, self._ref, QueryOp.SIZE, read or self._read)
        return sum(U64.unpack(result)[0] for result in results)


publish(RateDecision, RateLimit)
