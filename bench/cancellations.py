"""Cancels calls at random moments, and checks that they leave no trace. It covers the calls that wait or that
acquire something, such as a lock.

``python -m quorate.bench.cancellations --url quorate://127.0.0.1:7400 --count 10000``

Many callers of one client make the calls of ``calls.py``, while another client keeps the primitives
busy. Each call is cancelled after a random time. At the end, nothing may be held and no call may be waiting.
The queue must still hold every undelivered element, in the order in which they were offered.

With ``--interrupt threads``, ``trio`` or ``asyncio`` it runs a program of that style instead. Signals,
Ctrl-C, cancelled futures and closed clients interrupt the program's calls. Meanwhile slots move and leaders
change.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import anyio

from quorate.bench.verify.cancellations.calls import SESSION_LOST_ERRORS, Stage, Target, make_targets
from quorate.bench.verify.cancellations.programs import PROGRAMS, interrupt_randomly
from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.primitives.errors import QuorateError, Unavailable
from quorate.router.client.client import connect
from quorate.router.client.openers import Openers

CALLERS: Final = 24
DELAY_LIMIT_RANGE: Final = (0.02, 1.0)
"""The bounds for the maximum delay before a call is cancelled. The maximum delay starts at the lower bound,
and grows until a third of the calls complete. This way, calls are cancelled at every stage even on a slow
host."""
GROWTH: Final = 1.03
SESSION_LOSS_SECONDS: Final = 0.02
"""The longest interval between two session losses, in runs that lose the client's session on purpose."""
SETTLE_SECONDS: Final = 20.0
"""The time within which every trace of cancelled calls must be gone."""
REACH_SECONDS: Final = 20.0
"""The time within which the cluster must answer the first call."""
LOOPS: Final = ("trio", "asyncio")


@dataclass(slots=True)
class Tally:
    """The numbers of calls by outcome."""

    cancelled: Counter[str] = field(default_factory=Counter)
    completed: Counter[str] = field(default_factory=Counter)
    """Calls that completed before they could be cancelled. Anything they acquired was released again."""
    lost: Counter[str] = field(default_factory=Counter)
    """Calls that failed because the client lost its session."""
    seconds: float = 0.0


class CancellationRun:
    """Cancels calls of ``client`` at random moments, while ``other`` keeps the primitives busy. ``lose`` is
    an optional function that ends the client's session. It is called at random moments too."""

    def __init__(
        self,
        client: Openers,
        other: Openers,
        count: int,
        dice: random.Random,
        name: str,
        loop: str = LOOPS[0],
        lose: Callable[[], None] | None = None,
    ) -> None:
        self._other: Final = other
        self._count: Final = count
        self._random: Final = dice
        self._name: Final = name
        self._loop: Final = loop
        self._lose_session: Final = lose
        self._targets: Final = make_targets(Stage(client, other, name, dice, lose is not None))
        self._calls: Final = [(kind, target) for target in self._targets for kind in target.calls]
        self._max_delay = DELAY_LIMIT_RANGE[0]
        self.tally: Final = Tally()

    async def run(self) -> Tally:
        """Makes the calls and checks that they left no trace. Raises HistoryViolation, or Unavailable if the
        cluster does not answer."""
        began = time.monotonic()
        try:
            with anyio.fail_after(REACH_SECONDS):
                await self._other.queue(self._name + " queue").clear()
        except TimeoutError:
            raise Unavailable(f"the cluster did not answer within {REACH_SECONDS:g} s") from None
        async with anyio.create_task_group() as background:
            for target in self._targets:
                for work in target.background_tasks():
                    background.start_soon(work)
            if self._lose_session is not None:
                background.start_soon(self._lose_sessions, self._lose_session)
            async with anyio.create_task_group() as callers:
                for _ in range(CALLERS):
                    callers.start_soon(self._call_and_cancel)
            background.cancel_scope.cancel()
        if self._lose_session is not None:
            self._lose_session()
        for target in self._targets:
            await self._wait_until_clean(target)
        self.tally.seconds = time.monotonic() - began
        return self.tally

    async def _lose_sessions(self, lose: Callable[[], None]) -> None:
        while True:
            await anyio.sleep(self._random.random() * SESSION_LOSS_SECONDS)
            lose()

    async def _call_and_cancel(self) -> None:
        while self.tally.cancelled.total() < self._count:
            candidates = self._random.sample(self._calls, 2)
            kind, target = min(candidates, key=lambda call: self.tally.cancelled[call[0]])
            try:
                seconds = self._random.random() ** 2 * self._max_delay
                result = await self._call_with_timeout(seconds, target.calls[kind])
                self.tally.completed[kind] += 1
                self._max_delay = max(self._max_delay / GROWTH**2, DELAY_LIMIT_RANGE[0])
                await target.undo(result)
            except TimeoutError:
                self.tally.cancelled[kind] += 1
                self._max_delay = min(self._max_delay * GROWTH, DELAY_LIMIT_RANGE[1])
            except SESSION_LOST_ERRORS:
                if self._lose_session is None:
                    raise
                self.tally.lost[kind] += 1

    async def _call_with_timeout(self, seconds: float, call: Callable[[], Awaitable[Any]]) -> Any:
        """Calls ``call``, and cancels it after ``seconds`` with the event loop's native timeout. Unlike trio,
        asyncio also cancels a task whose result has just arrived."""
        if self._loop == "asyncio":
            async with asyncio.timeout(seconds):
                return await call()
        with anyio.fail_after(seconds):
            return await call()

    async def _wait_until_clean(self, target: Target) -> None:
        """Waits until no trace of the target's calls is left."""
        try:
            with anyio.fail_after(SETTLE_SECONDS):
                while True:
                    if await target.is_clean():
                        return
                    await anyio.sleep(0.05)
        except TimeoutError:
            kinds = ", ".join(target.calls)
            text = f"{SETTLE_SECONDS:g} s after the last call, cancelled ones still have effects: {kinds}"
            raise HistoryViolation(text) from None


async def cancel_randomly(
    url: str, count: int, seed: int, loop: str = LOOPS[0], loses: bool = False
) -> Tally:
    """Cancels ``count`` calls on a running cluster. Raises HistoryViolation or QuorateError."""
    async with connect(url) as client, connect(url) as other:
        name = f"cancelled {seed} {loop}"
        lose = client.session.lose if loses else None
        return await CancellationRun(
            client, other, count, random.Random(seed), name, loop=loop, lose=lose
        ).run()


def _run_interruptions(url: str, count: int, seed: int, style: str) -> int:
    began = time.monotonic()
    try:
        interrupted, taken = interrupt_randomly(url, count, seed, style)
    except HistoryViolation as violation:
        print(f"violation: {violation}", file=sys.stderr)
        return 1
    outcomes = ", ".join(f"{kind} {number}" for kind, number in sorted(interrupted.items()))
    print(
        f"{interrupted.total()} calls were interrupted ({outcomes}) and {taken} elements taken"
        f" in {time.monotonic() - began:.1f} s; nothing is lost"
    )
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """The command line. Returns the exit code."""
    parser = argparse.ArgumentParser(prog="python -m quorate.bench.cancellations", description=__doc__)
    parser.add_argument("--url", required=True, help="the cluster")
    parser.add_argument("--count", type=int, default=10_000, help="how many calls are cancelled")
    parser.add_argument("--seed", type=int, default=0, help="seed for the random moments")
    parser.add_argument("--loop", choices=LOOPS, default=LOOPS[0], help="the event loop")
    parser.add_argument("--lose-sessions", action="store_true", help="lose the session now and then, too")
    parser.add_argument(
        "--interrupt", choices=tuple(PROGRAMS), help="interrupt a program of this style instead"
    )
    options = parser.parse_args(arguments)
    if options.interrupt is not None:
        return _run_interruptions(options.url, options.count, options.seed, options.interrupt)
    try:
        work = partial(cancel_randomly, options.url, options.count, options.seed)
        tally = anyio.run(work, options.loop, options.lose_sessions, backend=options.loop)
    except HistoryViolation as violation:
        print(f"violation: {violation}", file=sys.stderr)
        return 1
    except QuorateError as error:
        print(f"{options.url}: {' '.join(str(error).split()) or type(error).__name__}", file=sys.stderr)
        return 1
    cancelled = ", ".join(f"{kind} {number}" for kind, number in sorted(tally.cancelled.items()))
    print(
        f"{tally.cancelled.total()} calls were cancelled ({cancelled}) and {tally.completed.total()}"
        f" completed in {tally.seconds:.1f} s; nothing is left of them"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
