"""A call that a thread hands to the client's thread, and whose outcome exactly one of them gets."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from datetime import timedelta
from functools import partial
from typing import Any, Final, Protocol, runtime_checkable

import trio

from quorate.primitives.errors import ClientClosed, QuorateError
from quorate.primitives.handles.callers import CALLER, GIVE_UP
from quorate.primitives.handles.handle import Handle, together
from quorate.primitives.handles.holding import RELEASE_SECONDS, Held
from quorate.router.blocking.order import ALONE, WRITE, Order, Turn
from quorate.router.client.deliveries import DELIVERY, Delivery

CLOSED: Final = "the client is closed"
AT_ONCE_SECONDS: Final = 2.0
"""How long the cluster may take to answer a call with ``timeout=0``. An election is over by then."""


@runtime_checkable
class Releasable(Protocol):
    """A grant, such as a lock."""

    async def release(self) -> Any:
        """Ends the grant."""


def check_timeout(timeout: float | None) -> float | None:
    """Returns ``timeout``. Raises TypeError or ValueError unless it is None, or seconds from 0."""
    if isinstance(timeout, timedelta):
        raise TypeError("a timeout is a number of seconds, not a timedelta: pass its total_seconds()")
    if timeout is not None and not timeout >= 0:
        raise ValueError(f"a timeout is a number of seconds from 0, not {timeout}")
    return timeout


class Call:
    """A call that a thread or a ``Future`` waits for.

    Its outcome belongs to the client until the caller sets ``is_taken``, or until either side sets
    ``is_given_up``. Both look and set in one step: Python changes threads and runs signal handlers only where
    a function is called or a loop begins again.
    """

    __slots__ = (
        "_arguments",
        "_caller",
        "_context",
        "_is_claimed",
        "_is_withdrawn",
        "_method",
        "_options",
        "_waiting",
        "_what",
        "delivery",
        "enter_span",
        "error",
        "finished",
        "future",
        "has_begun",
        "is_given_up",
        "is_over",
        "is_taken",
        "is_withdrawing",
        "made",
        "result",
        "scope",
        "timeout",
        "turn",
        "would_wait",
    )

    def __init__(
        self,
        method: Callable[..., Awaitable[Any]],
        arguments: Iterable[Any] = (),
        options: dict[str, Any] | None = None,
        *,
        what: Callable[..., Any] | None = None,
        made: Callable[[Any], Any] | None = None,
        timeout: float | None = None,
        turn: Turn | None = None,
    ) -> None:
        """``what`` is the method to name in messages, if it is not ``method``. ``made`` turns the result into
        what the caller gets. With a ``turn``, the call keeps its place among those of its thread."""
        self.turn = turn
        self.would_wait = False
        """Whether a call with ``timeout=0`` has ended because it would wait for other clients."""
        self._caller: Final = threading.current_thread()
        self._context: Final = copy_context()
        """For the program's own code that the call runs, such as the validators of its values."""
        self._method: Final = method
        self._what: Final = what or method
        self._arguments: Final = arguments
        self._options: Final = options or {}
        self.made: Final = made
        self.timeout: Final = check_timeout(timeout)
        self.scope: Final = trio.CancelScope()
        self.result: Any = None
        self.error: BaseException | None = None
        self.delivery: Final = Delivery()
        self.has_begun = False
        self.is_over = False
        self.is_taken = False
        """Whether the caller has the outcome."""
        self.is_given_up = False
        """Whether the caller will not take the outcome."""
        self.is_withdrawing = False
        """Whether the call is being withdrawn, or was."""
        self._is_withdrawn = False
        """Whether the call has left nothing behind."""
        self.finished: Final = threading.Lock()
        """Released when the call is over."""
        self.finished.acquire()
        self._waiting: threading.Lock | None = None
        """Locked while the caller that has given up waits for the withdrawal."""
        self.future: Future[Any] | None = None
        self._is_claimed: bool | None = None
        self.enter_span: Callable[[], object] | None = None
        """Makes the caller's span the current one, if the program traces its calls."""

    def __str__(self) -> str:
        name, owner = getattr(self._what, "__name__", "the call"), getattr(self._what, "__self__", None)
        return f"{name}() of {owner!r}" if isinstance(owner, (Handle, Held)) else f"{name}()"

    @property
    def limit(self) -> float | None:
        """How many seconds the call may take."""
        return AT_ONCE_SECONDS if self.timeout == 0 else self.timeout

    @property
    def is_submitted_write(self) -> bool:
        """Whether it may change something, and waits for no other client and in no thread."""
        return self.future is not None and self.turn is not None and self.turn.kind in (WRITE, ALONE)

    def _give_up(self) -> None:
        self.would_wait = True
        self.scope.cancel()

    async def run(self, order: Order) -> None:
        """Executes the call, on the client's thread."""
        for variable, value in self._context.items():
            variable.set(value)
        CALLER.set(self._caller)
        GIVE_UP.set(self._give_up if self.timeout == 0 else None)
        DELIVERY.set(self.delivery)
        if self.enter_span is not None:
            self.enter_span()
        try:
            with self.scope:
                if self.turn is None:
                    self.result = await self._method(*self._arguments, **self._options)
                else:
                    call = partial(self._method, *self._arguments, **self._options)
                    self.result = await order.run(self._caller, self.turn, call)
        except trio.Cancelled:  # The client has ended.
            self.error = ClientClosed(CLOSED)
        except BaseException as error:
            self.error = error
        self.is_over = True

    def is_finished(self, seconds: float) -> bool:
        """Waits until the call is over. Returns False after ``seconds``."""
        return self.finished.acquire(timeout=seconds)

    def outcome(self) -> Any:
        """The result as the caller gets it."""
        return self.result if self.made is None else self.made(self.result)

    def is_wanted(self) -> bool:
        """Returns False if the call's ``Future`` was cancelled."""
        return self.future is None or not self.future.cancelled()

    def claim(self) -> bool:
        """Keeps the call's ``Future`` from being cancelled from now on. Returns False if it was cancelled."""
        if self._is_claimed is None:
            self._is_claimed = self.future is None or self.future.set_running_or_notify_cancel()
        return self._is_claimed

    def take(self) -> bool:
        """Hands the outcome to the caller. Returns False if the client was closed before."""
        self.is_taken = not self.is_given_up
        return self.is_taken

    async def withdraw(self) -> None:
        """Releases what the call was granted, because the caller has given up."""
        if self.is_withdrawing:
            return
        self.is_withdrawing = True
        try:
            results = self.result if isinstance(self.result, list) else [self.result]
            if results and isinstance(results[0], Releasable):
                with trio.move_on_after(RELEASE_SECONDS, shield=True):
                    await together([partial(_release, granted) for granted in results])
                self.delivery.acknowledge()
            else:
                await self.delivery.withdraw()
        finally:
            self.withdrawn()

    def withdrawn(self) -> None:
        """The call has left nothing behind."""
        self._is_withdrawn = True
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.release()

    def when_withdrawn(self, waiting: threading.Lock) -> None:
        """Unlocks ``waiting`` when the call has left nothing behind."""
        self._waiting = waiting
        if self._is_withdrawn:
            self.withdrawn()


async def _release(granted: Releasable) -> None:
    with suppress(QuorateError):  # The cluster releases it when the lease ends.
        await granted.release()
