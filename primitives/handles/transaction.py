"""Runs a transaction at the client: gathers one request from each step's method, sends them together, and
lets each method finish with its own answer."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from quorate.primitives.backoff import Pauses
from quorate.primitives.errors import Code, Overloaded, QuorateError, TooLarge, Unavailable
from quorate.primitives.handles.handle import ClientPort, Taking, together
from quorate.primitives.handles.late_reads import LateReads
from quorate.primitives.handles.running_steps import (
    RunningStep,
    are_resolved,
    begin,
    failure_of,
    finish,
    postpone_expected,
    request,
    results,
    running_steps,
    waiting,
)
from quorate.primitives.handles.shares import divide
from quorate.primitives.handles.steps import Step
from quorate.primitives.types.map.machine_writes import written_before
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.transaction_records import PartKind

ATTEMPTS_MAX: Final = 8
"""How often a transaction is sent because a primitive of it was deleted meanwhile."""
ABORTS_MAX: Final = 12
"""How often a transaction across groups is sent because an attempt was given up."""

Answers = list[tuple[list[RunningStep], Answer]]
"""The steps of each slot, with its answer. After a failure, only the slot that has failed."""


class TransactCall(Taking):
    """One call of ``transact``."""

    __slots__ = ("_is_across", "_port", "_steps")

    def __init__(
        self, port: ClientPort, steps: Sequence[Step[Any] | tuple[Any, ...]], *, across_groups: bool = False
    ) -> None:
        """Raises TypeError, ValueError or TooLarge unless the steps can be one transaction."""
        self._port: Final = port
        self._steps: Final = running_steps(port, steps, bool(across_groups))
        self._is_across: Final = across_groups

    async def run(self) -> tuple[Any, ...]:
        """Returns the result of each step."""
        steps = self._steps
        try:
            if not are_resolved(steps):
                await self._resolve(steps, has_keys=self._is_across)
            while (reading := begin(steps)) is not None:
                await self._read_outside(reading)
            if asking := waiting(steps):
                answers = await self._send(asking)
                if answers[0][1].code != Code.OK:
                    answers = await self._correct(asking, answers)
                for share, answer in answers:
                    finish(share, answer)
                for reading in waiting(asking):
                    await self._read_outside(reading)
            for running in steps:
                running.merge()
                if running.asked is not None:
                    await self._read_outside(running)
                if running.late is not None:
                    await self._check_late(running, running.late, asking)
        except BaseException:
            for running in steps:
                running.give_up()
            raise
        return results(steps)

    async def _resolve(self, steps: list[RunningStep], *, has_keys: bool) -> None:
        """Finds the primitives, and creates those that are missing. That needs the right to write, so it
        looks first.

        ``has_keys``: the steps' keys are accepted. Only then does it create a primitive with partitions, so
        that a caller who is refused can still create it pinned."""
        port, unknown = self._port, [running for running in steps if running.ref.primitive is None]
        found = await together([partial(port.partitions, running.ref) for running in unknown])
        missing = [running for running, partitions in zip(unknown, found, strict=True) if partitions is None]
        for running in missing:
            if running.is_check:
                raise running.unmet()
        created = [running.ref for running in missing if has_keys or not running.is_spread]
        await together([partial(port.spread, ref, (), create=True) for ref in created])

    async def _read_outside(self, running: RunningStep) -> None:
        """Makes the calls of a method that are no part of the transaction."""
        while (call := running.outside_call) is not None:
            try:
                answer = await call()
            except QuorateError as error:
                running.go_on(None, error)
            else:
                running.go_on(answer)

    async def _check_late(self, running: RunningStep, late: LateReads, sent: list[RunningStep]) -> None:
        """Fails a read whose late pages are missing, or show another moment than the transaction's. After
        writes, the error is the step's result: the caller needs the other results, and must not retry."""
        try:
            if isinstance(running.error, QuorateError):
                raise running.error
            await late.check(running.matters)
        except QuorateError as error:
            if all(one.part is None or one.part.kind == PartKind.QUERY for one in sent):
                raise
            running.error = TooLarge(f"the transaction took effect, but this large read failed: {error}")
            running.error.__cause__ = error

    async def _correct(self, asking: list[RunningStep], answers: Answers) -> Answers:
        """Sends the transaction again while it fails only for the stored form of a value: see
        ``forms.py``. It tries each form once, since an earlier step may be what changes the value."""
        tried: set[tuple[RunningStep, bytes]] = set()
        while answers[0][1].code == Code.CONDITION:
            share, answer = answers[0]
            at, code = failure_of(share, answer)
            failed = share[at]
            part, correction = failed.part, failed.correction
            if code != Code.CONDITION or part is None or correction is None:
                break
            tried.add((failed, part.body))
            primitive = failed.ref.primitive
            earlier = [step.part for step in share[:at] if step.part and step.ref.primitive == primitive]
            other = await correction(written_before(part, earlier))
            if other is None or (failed, other[1]) in tried:
                break
            failed.part = part._replace(args=other[0], body=other[1])
            answers = await self._send(asking)
        return answers

    async def _send(self, asking: list[RunningStep]) -> Answers:
        """Sends the steps with their announced queries or, if that is too much, without."""
        try:
            answers = await self._send_resolved(asking)
            code, _, result = answers[0][1]
            if code != Code.CONDITION or result[1] != Code.TOO_LARGE or not postpone_expected(asking):
                return answers
        except TooLarge:
            if not postpone_expected(asking):
                raise
        return await self._send_resolved(asking)

    async def _send_resolved(self, asking: list[RunningStep]) -> Answers:
        for _ in range(ATTEMPTS_MAX):
            answers: Answers = []
            if self._is_across:
                answers = await self._send_across(asking)
            elif (made := request(self._port, asking)) is not None:
                slot, body, grants = made
                answers = [(asking, await self._port.send_transaction(slot, body, grants=grants))]
            if answers:
                code, _, result = answers[0][1]
                if (result[1] if code == Code.CONDITION else code) != Code.UNKNOWN_PRIMITIVE:
                    return answers
            for running in asking:
                self._port.forget(running.ref)
            await self._resolve(asking, has_keys=True)
        raise Unavailable("primitives were deleted too often while the transaction was tried")

    async def _send_across(self, asking: list[RunningStep]) -> Answers:
        """Returns nothing if a primitive has to be looked up or created first."""
        shares = divide(self._port, asking)
        if shares is None:
            return []
        pauses = Pauses(0.25, 8.0)
        for aborts in range(ABORTS_MAX):
            # The first abort mostly comes from an old ticket. Later ones mean that the lines are too long.
            answers = await self._port.send_shares(shares.encoded, pauses.next_s() if aborts > 1 else 0.0)
            if answers[-1].code != Code.WITHDRAWN:
                return shares.answered(answers)
        raise Overloaded(
            f"the transaction could not reserve its data in time, {ABORTS_MAX} times in a row: use fewer "
            "steps, or fewer callers for the same keys"
        )
