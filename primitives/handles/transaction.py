"""Runs a transaction at the client: gathers one request from each step's method, sends them as one command,
and lets each method finish with its own answer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from inspect import iscoroutine
from typing import Any, Final, NamedTuple, TypeVar

from quorate.primitives.errors import (
    ERRORS,
    Code,
    InvariantViolation,
    OutcomeUnknown,
    QuorateError,
    TooLarge,
    Unavailable,
)
from quorate.primitives.handles.gathering import Gathering
from quorate.primitives.handles.handle import ClientPort, Taking
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.steps import NotApplied, Step
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.types.etcd.machine import EtcdMachine
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.together import shown_name, split_name
from quorate.primitives.wire.transaction_records import (
    CALLS_MAX,
    FAILURE,
    RUNS_A_CLASS,
    Part,
    PartKind,
    decode_outcomes,
    encode_parts,
    is_changed_by,
    obstacle,
)

T = TypeVar("T")

ATTEMPTS_MAX: Final = 8
"""How often a transaction is sent because a primitive of it was deleted meanwhile."""


class _Outside(NamedTuple):
    """A call of a step's method that goes to the cluster by itself."""

    call: Callable[[], Awaitable[Any]]


class _Pause:
    """Returns from a step's method to the transaction, with what the method asks for."""

    __slots__ = ("_asked",)

    def __init__(self, asked: Part | _Outside) -> None:
        self._asked: Final = asked

    def __await__(self) -> Generator[Part | _Outside, Any, Any]:
        return (yield self._asked)


class _Running(Taking):
    """A step whose method has begun. Implements ``gathering.GatheredStep``."""

    __slots__ = ("_coroutine", "_failure", "_index", "_port", "_step", "asked", "error", "has_more",
                 "is_overtaken", "part", "ref", "result")

    def __init__(self, port: ClientPort, index: int, step: Step[Any]) -> None:
        self._port: Final = port
        self._index: Final = index
        self._step: Final = step
        gathering = getattr(getattr(step.owner, "_port", None), "gathering", None)
        if not isinstance(gathering, Gathering):
            raise self.refusal("it is no method of a handle, a task or a grant, in the style of this client")
        if gathering is not port.gathering:
            raise self.refusal("it belongs to another client")
        if not hasattr(step.owner, "_ref"):
            raise self.refusal("it concerns several locks: give a step for each")
        self.ref: Final[Reference] = step.owner._ref
        if OPERATIONS[self.ref.type].has_class:
            raise self.refusal(RUNS_A_CLASS)
        self._coroutine: Coroutine[Any, Any, Any] | None = None
        self._failure: Exception | None = None
        """Why the transaction has not taken effect, once that is known."""
        self.asked: Part | _Outside | None = None
        """What the method waits for; None before it has begun, and when it has ended."""
        self.part: Part | None = None
        """Its call in the transaction."""
        self.has_more = False
        """Whether it has said that its query will be followed by others."""
        self.is_overtaken = False
        """Whether it is a read of a primitive that a later step changes."""
        self.result: Any = None
        self.error: Exception | None = None

    # --- For the method -------------------------------------------------------------------------------

    def command(
        self, ref: Reference, op: int, args: list[Any], body: bytes, grants: bool
    ) -> Awaitable[Answer]:
        if self.part is not None:
            raise self._failure or RuntimeError(f"{self._step} needs a second command, which was not sent")
        return self._join(op, PartKind.GRANT if grants else PartKind.COMMAND, args, body)

    def query(self, ref: Reference, op: int, args: list[Any], body: bytes) -> Awaitable[Any]:
        if self.part is not None:  # The answer was too long for one page.
            # An etcd key space reads the rest at the revision of the step.
            if self.is_overtaken and self._failure is None and ref.type != EtcdMachine.TYPE:
                raise self.too_large()
            return self.outside(lambda: self._port.query(ref, op, args, body))
        return self._join(op, PartKind.QUERY, args, body)

    def outside(self, call: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        if self._failure is not None:
            raise self._failure
        return _Pause(_Outside(call))

    def needs_more(self) -> None:
        self.has_more = True

    def too_large(self) -> TooLarge:
        """The error for a read whose later pages would show what later steps have changed."""
        return TooLarge(
            f"{self._step} reads more than one page, and a later step changes what it reads: read less in "
            "each step"
        )

    def refusal(self, reason: str) -> Exception:
        return ValueError(f"{self._step} cannot be a step of a transaction: {reason}")

    def unmet(self) -> NotApplied:
        return self.not_applied("did not meet its condition")

    def not_applied(self, what: str) -> NotApplied:
        """The error for a transaction that this step has stopped."""
        return NotApplied(f"step {self._index + 1}, {self._step}, {what}; no step took effect", self._index)

    def _join(self, op: int, kind: int, args: list[Any], body: bytes) -> _Pause:
        self.part = Part(0, self.ref.type, op, kind, args, body)
        return _Pause(self.part)

    # --- For the transaction --------------------------------------------------------------------------

    async def begin(self) -> None:
        """Runs the method up to its request. Raises its error, and NotApplied if it says no without one."""
        step = self._step
        coroutine = step.method(*step.arguments, **step.options)
        if not iscoroutine(coroutine):
            raise self.refusal("it returns no single answer of the cluster")
        self._coroutine = coroutine
        self.go_on(None)
        await self.read_outside()
        if self.error is not None:
            raise self.error
        if self.asked is None and self.result is False:
            raise self.unmet()

    def go_on(self, answer: Any, error: Exception | None = None) -> None:
        """Runs the method until it asks for something, or ends."""
        coroutine, gathering = self._coroutine, self._port.gathering
        if coroutine is None:
            raise InvariantViolation("a step goes on before it has begun")
        self.asked, gathering.step = None, self
        try:
            asked = coroutine.send(answer) if error is None else coroutine.throw(error)
            if not isinstance(asked, Part | _Outside):
                coroutine.close()
                raise self.refusal("it waits for something else than its answer")
            self.asked = asked
        except StopIteration as end:
            self.result = end.value
        except Exception as raised:
            self.error = raised
        finally:
            gathering.step = None

    async def read_outside(self) -> None:
        """Makes the calls of the method that are no part of the transaction."""
        while isinstance(self.asked, _Outside):
            try:
                answer = await self.asked.call()
            except QuorateError as error:
                self.go_on(None, error)
            else:
                self.go_on(answer)

    def fail(self, answer: Answer) -> NotApplied:
        """Lets the method finish with the answer that has stopped the transaction. Returns the error."""
        failure = self._failure = self.unmet()
        if answer.code == Code.CONDITION:
            self.go_on(answer)
        else:
            text = answer.result.decode(errors="replace") or f"refused with code {answer.code}"
            self.go_on(None, ERRORS.get(answer.code, QuorateError)(text))
        if self.error is not None and self.error is not failure:
            failure = self.not_applied(f"failed: {self.error}")
            failure.__cause__ = self.error
        return failure

    def give_up(self) -> None:
        """Ends the method as if its request had no answer. So a grant that it releases counts as held."""
        self._failure = OutcomeUnknown("the transaction has ended without an answer to this step")
        while self.asked is not None:
            self.go_on(None, self._failure)


class Transaction(Taking):
    """One call of ``transact``."""

    __slots__ = ("_port", "_steps")

    def __init__(self, port: ClientPort, steps: Sequence[Step[Any]]) -> None:
        """Raises ValueError or TooLarge unless the steps can be one transaction."""
        if len(steps) > CALLS_MAX:
            raise TooLarge(f"a transaction of {len(steps)} steps; at most {CALLS_MAX} are allowed")
        self._port: Final = port
        self._steps: Final = [_Running(port, index, step) for index, step in enumerate(steps)]
        for running in self._steps[1:]:
            if _place(running.ref) != _place(self._steps[0].ref):
                raise running.refusal(
                    f"it does not lie together with {shown_name(self._steps[0].ref.name)}: open both by "
                    "client.together(key) or with --together KEY, with the same key and namespace"
                )

    async def run(self) -> tuple[Any, ...]:
        """Returns the result of each step."""
        steps = self._steps
        try:
            await self._resolve(steps)
            for running in steps:
                await running.begin()
            asking = [running for running in steps if running.asked is not None]
            if asking:
                self._finish(asking, await self._send(asking))
            for running in asking:
                await running.read_outside()
        except BaseException:
            for running in steps:
                running.give_up()
            raise
        return tuple([running.result if running.error is None else running.error for running in steps])

    async def _resolve(self, steps: list[_Running]) -> None:
        """Finds the primitives, and creates those that are missing. That needs the right to write, so it
        looks first."""
        for running in steps:
            ref = running.ref
            if ref.primitive is None and await self._port.partitions(ref) is None and ref.partitions == 0:
                await self._port.spread(ref, (), create=True)
            if ref.spread or (ref.spread is None and ref.partitions != 0):
                raise running.refusal(
                    "its keys are spread over partitions in several groups: open it by client.together(key), "
                    "or with pinned=True"
                )

    async def _send(self, asking: list[_Running]) -> Answer:
        for _ in range(ATTEMPTS_MAX):
            ids = [running.ref.primitive for running in asking]
            found = [id for id in ids if id is not None]
            if len(found) == len(ids):  # Otherwise another task has just deleted a primitive.
                parts = _parts(asking, [id.revision for id in found])
                grants = any(part.kind == PartKind.GRANT for part in parts)
                answer = await self._port.send_transaction(found[0].slot, encode_parts(parts), grants=grants)
                is_refused = answer.code == Code.CONDITION
                if (answer.result[1] if is_refused else answer.code) != Code.UNKNOWN_PRIMITIVE:
                    return answer
            for running in asking:
                self._port.forget(running.ref)
            await self._resolve(asking)
        raise Unavailable("primitives were deleted too often while the transaction was tried")

    def _finish(self, asking: list[_Running], answer: Answer) -> None:
        """Gives each method its answer, without waiting in between: a grant must reach its caller."""
        if answer.code != Code.OK:
            at, code = FAILURE.unpack_from(answer.result)
            raise asking[at].fail(Answer(code, answer.revision, answer.result[FAILURE.size :]))
        for running, (_, code, result) in zip(asking, decode_outcomes(answer.result), strict=True):
            running.go_on(Answer(code, answer.revision, result))


def _place(ref: Reference) -> tuple[str, str | None, str]:
    """Equal for primitives that have the same slot in every cluster."""
    key, name = split_name(ref.name)
    return ref.namespace, key, name if key is None else ""


def _parts(asking: list[_Running], created: list[int]) -> list[Part]:
    """The calls of the steps, whose primitives were created at these revisions."""
    parts: list[Part] = []
    for running, revision in zip(asking, created, strict=True):
        if running.part is None:
            raise InvariantViolation("a step waits without a request")
        part = Part(revision, *running.part[1:])
        reason = obstacle(OPERATIONS[part.type], part, parts)
        if reason:
            raise running.refusal(reason)
        parts.append(part)
    for at, (running, part) in enumerate(zip(asking, parts, strict=True)):
        running.is_overtaken = part.kind == PartKind.QUERY and is_changed_by(part, parts[at + 1 :])
        if running.is_overtaken and running.has_more:
            raise running.too_large()
    return parts
