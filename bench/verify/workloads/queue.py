"""Workloads for queues. A queue must deliver each element at most once and in order."""

from __future__ import annotations

from typing import ClassVar, Final

from quorate.bench.verify.workloads.histories import HistoryViolation, raise_if_final
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit, within
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.types.queue.handle import Queue, QueueFull
from quorate.router.client.openers import Openers

DRAIN_PAUSE_MS: Final = 200
PUT_BACK_MS: Final = 4000
"""How long the final check waits for cancelled calls to put back the elements that they took."""


class _Element:
    """The known history of one element."""

    __slots__ = ("begun_ms", "offered_ms", "taken")

    def __init__(self, begun_ms: int) -> None:
        self.begun_ms = begun_ms
        self.offered_ms: int | None = None
        """When the element's offer was acknowledged, or None if it was not."""
        self.taken = False


class QueueWorkload(Workload):
    """Offers, polls and takes elements. Each element must be delivered at most once. The elements that remain
    at the end must be in the order of their offers. An element may be missing only if a call of unknown
    outcome could have taken it."""

    NAME = "queue"
    IS_RECORDED = True
    TAKE_LIMITS_MS: ClassVar[tuple[int, ...]] = (2, 5, 10, 20, 300, 2000, 10_000)
    OFFER_SIZES: ClassVar[tuple[int, ...]] = (1, 1, 1, 4)
    """The possible numbers of elements that one call offers."""

    def __init__(self, name: str = "jobs") -> None:
        super().__init__(name)
        self.delivered = 0
        self.missing = 0
        """How many elements were offered and never delivered. Set by the final check."""
        self._elements: dict[int, _Element] = {}
        self._refused_elements: set[int] = set()
        """Elements whose offers were refused."""
        self._uncertain_takes = 0
        """The number of calls that may have taken an element, because they are in progress or their outcome
        is unknown."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        if runtime.random.randrange(9) < 5:
            await self._offer(client, runtime)
        else:
            await self._take(client, runtime, wait=runtime.random.random() < 0.5)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        drained: list[int] = []
        until_ms = runtime.now_ms() + PUT_BACK_MS
        while True:
            while (element := await self._pop_first(client, wait=False)) is not None:
                self._record_delivery(element)
                drained.append(element)
            acknowledged = [one for one in self._elements.values() if one.offered_ms is not None]
            self.missing = sum(not one.taken for one in acknowledged)
            if not self.missing or (self.missing <= self._uncertain_takes and runtime.now_ms() > until_ms):
                break
            # A cancelled call puts its element back in the background, unless its session has ended.
            await runtime.sleep_ms(DRAIN_PAUSE_MS)
        self._check_order(drained)

    def _check_order(self, drained: list[int]) -> None:
        """Checks that the elements drained at the end came in the order of their offers. Skips the check if
        cancelled calls may have put elements back."""
        latest_begun_ms = 0
        for element in drained:
            record = self._elements[element]
            if (
                record.offered_ms is not None
                and record.offered_ms < latest_begun_ms
                and not self._uncertain_takes
            ):
                raise HistoryViolation(f"{self.name}: {element} is delivered after one offered later")
            latest_begun_ms = max(latest_begun_ms, record.begun_ms)

    def _record_delivery(self, element: int) -> None:
        record = self._elements.get(element)
        if record is None or element in self._refused_elements:
            raise HistoryViolation(f"{self.name}: {element!r} is delivered, but was never offered")
        if record.taken:
            raise HistoryViolation(f"{self.name}: {element} is delivered twice")
        record.taken = True
        self.delivered += 1

    async def _offer(self, client: Openers, runtime: Runtime) -> None:
        count = runtime.random.choice(self.OFFER_SIZES)
        first = len(self._elements) + 1
        elements = list(range(first, first + count))
        for element in elements:
            self._elements[element] = _Element(runtime.now_ms())
        limit_ms = runtime.random.choice(LIMITS_MS)
        try:
            await within(runtime, limit_ms, lambda: self._append(client, elements))
        except TimeLimit:
            return
        except QuorateError as error:
            raise_if_final(error, self.name)
            if error.retry is Retry.SAFE:
                self._refused_elements.update(elements)
            return
        for element in elements:
            self._elements[element].offered_ms = runtime.now_ms()

    async def _take(self, client: Openers, runtime: Runtime, *, wait: bool) -> None:
        limit_ms = runtime.random.choice(self.TAKE_LIMITS_MS)
        self._uncertain_takes += 1
        try:
            element = await runtime.within(limit_ms, lambda: self._pop_first(client, wait=wait))
        except TimeLimit:
            return
        except QuorateError as error:
            raise_if_final(error, self.name)
            self._uncertain_takes -= error.retry is Retry.SAFE
            return
        self._uncertain_takes -= 1
        if element is not None:
            self._record_delivery(element)
        elif wait:
            raise HistoryViolation(f"{self.name}: take() returned no element")

    def _open_queue(self, client: Openers) -> Queue:
        return client.queue(self.name)

    async def _append(self, client: Openers, elements: list[int]) -> None:
        """Offers one element or several."""
        queue = self._open_queue(client)
        if len(elements) == 1:
            await queue.offer(elements[0])
        else:
            await queue.offer_many(elements)

    async def _pop_first(self, client: Openers, *, wait: bool) -> int | None:
        """Takes and returns the first element. Returns None if the queue is empty and ``wait`` is false."""
        queue = self._open_queue(client)
        element: int | None = await (queue.take() if wait else queue.poll())
        return element


class BoundedQueueWorkload(QueueWorkload):
    """Tests a queue with a small capacity. The queue may refuse an offer only if it could have been full. It
    must not exceed its capacity, except through elements that cancelled calls put back."""

    NAME = "bounded"
    TAKE_LIMITS_MS = (2000, 10_000)
    """The timeouts are long, because each cancelled take may have made room in the queue, which weakens the
    checks."""

    def __init__(self, name: str = "places", *, capacity: int = 5) -> None:
        super().__init__(name)
        self._capacity = capacity

    def _open_queue(self, client: Openers) -> Queue:
        return client.queue(self.name, capacity=self._capacity)

    async def _append(self, client: Openers, elements: list[int]) -> None:
        delivered_before = self.delivered
        try:
            await super()._append(client, elements)
        except QueueFull:
            max_size = len(self._elements) - len(self._refused_elements) - delivered_before
            if max_size <= self._capacity:  # ``max_size`` includes the elements of this offer.
                raise HistoryViolation(
                    f"{self.name}: an offer of {len(elements)} is refused, but the queue holds at most"
                    f" {max_size - len(elements)} of {self._capacity} elements"
                ) from None
            raise
        acknowledged = sum(one.offered_ms is not None for one in self._elements.values())
        min_size = acknowledged + len(elements) - self.delivered - self._uncertain_takes
        if min_size > self._capacity:
            raise HistoryViolation(
                f"{self.name}: holds {min_size} elements, over its capacity {self._capacity}"
            )
