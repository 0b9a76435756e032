"""A workload in which receivers wait for a queue's elements. A call that only waits must lose none."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from quorate.bench.verify.workloads.histories import HistoryViolation, raise_if_final
from quorate.bench.verify.workloads.queue import DRAIN_PAUSE_MS, QueueWorkload
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.queue.machine import Op
from quorate.primitives.wire.records import U64, Answer
from quorate.router.client.openers import Openers

_RETURN_MS: Final = 30_000
"""How long the final check waits for the sessions of dead clients to end and return their elements."""


class _Take:
    """The port of one ``take``. It finds out whether that call may have removed an element."""

    def __init__(self, port: ClientPort) -> None:
        self._port: Final = port
        self._is_unanswered = False
        self.may_have_removed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._port, name)

    async def command(self, ref: Reference, op: int, args: list[Any], **options: Any) -> Answer:
        if op == Op.DECLINE:
            return await self._port.command(ref, op, args, **options)
        self.may_have_removed, self._is_unanswered = True, op == Op.AWAIT
        try:
            answer = await self._port.command(ref, op, args, **options)
        finally:
            self._is_unanswered = False
        self.may_have_removed = len(answer.result) > U64.size
        return answer

    async def probe(self, ref: Reference) -> None:
        """Sends a command without an effect after the ``take``. If it is answered first, the call waits."""
        with suppress(QuorateError):
            await self._port.command(ref, Op.DECLINE, [0])
            if self._is_unanswered:
                self.may_have_removed = False


class WaitingTakesWorkload(QueueWorkload):
    """Offers few elements, so that most takes wait. An element may be missing only if a call failed in the
    round trip in which it may have removed one. So, unlike in the workload ``queue``, a receiver that dies,
    freezes or is cut off while it waits excuses no loss."""

    NAME = "waiting-takes"
    IS_RECORDED = False
    IS_DRAWN = False
    OFFER_SIZES = (1,)
    TAKE_LIMITS_MS = (300, 2000, 10_000)

    def __init__(self, name: str = "mail") -> None:
        super().__init__(name)
        self._unreturned: Final[list[_Take]] = []
        self._waiting_count = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        await runtime.sleep_ms(runtime.random.randrange(100))
        if self._waiting_count >= 2 and runtime.random.random() < 0.9:
            await self._offer(client, runtime)
        else:
            await self._wait_for_element(client, runtime)

    async def _wait_for_element(self, client: Openers, runtime: Runtime) -> None:
        queue = self._open_queue(client)
        take = _Take(queue._port)

        async def receive() -> None:
            self._record_delivery(await queue._with_port(take).take())
            self._unreturned.remove(take)

        self._unreturned.append(take)
        self._waiting_count += 1
        try:
            await runtime.within(
                runtime.random.choice(self.TAKE_LIMITS_MS),
                lambda: runtime.together([receive, lambda: take.probe(queue._ref)]),
            )
        except TimeLimit:
            return
        except QuorateError as error:
            raise_if_final(error, self.name)
        finally:
            self._waiting_count -= 1

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        until_ms = runtime.now_ms() + _RETURN_MS
        while True:
            while (element := await self._pop_first(client, wait=False)) is not None:
                self._record_delivery(element)
            lost = [
                key for key, one in self._elements.items() if one.offered_ms is not None and not one.taken
            ]
            self.missing, excuses = len(lost), sum(take.may_have_removed for take in self._unreturned)
            if self.missing <= excuses:
                return
            if runtime.now_ms() > until_ms:
                raise HistoryViolation(
                    f"{self.name}: no take returned {lost}, but only {excuses} can have removed an element"
                )
            await runtime.sleep_ms(DRAIN_PAUSE_MS)
