"""Simple models for calls that wait or that acquire something. They suit only short histories.

A call that waits takes effect in two stages, both between its beginning and its end. First it arrives, and
later it is served. A call of unknown outcome may stop before either stage, because it is withdrawn or loses
its session.

A waiting call is visible to other calls, so it has an effect even if it fails. Record such a failure as
``info``, never as ``fail``.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, ClassVar, Final

from quorate.bench.verify.checker.calls import Call, to_plain
from quorate.bench.verify.checker.moves import Effect, Model, Move, State, freeze, require_int
from quorate.bench.verify.checker.plain import ANY, REFUSED

_ENDED: Final = 3
"""A special stage number: the call was withdrawn, or has lost its session."""


class StagedModel(Model):
    """The base class of staged models. A state is a pair: the object's fields as JSON, and the next stage of
    each call in progress."""

    EMPTY: ClassVar[dict[str, Any]]
    """The fields of a new object."""
    WAITS: ClassVar[tuple[str, ...]] = ()
    """Operations with two stages."""
    HOLDS: ClassVar[tuple[str, ...]] = ()
    """Operations that :meth:`abandon` handles, because they may leave a waiter or a grant behind."""

    def __init__(self) -> None:
        self.initial: State = (json.dumps(self.EMPTY), frozenset())

    def execute(self, state: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        """Applies one stage of the call to the object's fields. Returns the expected result, ANY or
        REFUSED."""
        raise NotImplementedError

    def list_choices(self, state: SimpleNamespace, call: Call, args: list[Any]) -> list[list[Any]]:
        """Returns the arguments of :meth:`execute` for each way in which a correct object may serve the call.
        It must not change the fields."""
        return [args]

    def abandon(self, state: SimpleNamespace, call: Call, is_lost: bool) -> None:
        """Updates the object's fields when a call of unknown outcome is withdrawn, or loses its session."""
        raise NotImplementedError

    def arrange(self, moves: list[Move]) -> list[Move]:
        return [
            Move(move.call, move.effect)
            for move in moves
            for _ in range(self._stages(move.call) + self._may_abandon(move.call))
        ]

    def effect(self, call: Call) -> Effect:
        return Effect(
            lambda state: tuple(dict.fromkeys(self._next_states(state, call))), lazy=False, alike=False
        )

    def _stages(self, call: Call) -> int:
        return 1 + (call.op in self.WAITS)

    def _may_abandon(self, call: Call) -> bool:
        return call.is_unknown and call.op in self.HOLDS

    def _next_states(self, state: State, call: Call) -> Iterator[State]:
        stage, stages = dict(state[1]).get(call.line, 0), self._stages(call)
        others = state[1] - {(call.line, stage)}
        if stage < stages:
            draft, arrives = _thaw(state), stage + 1 < stages
            continues = arrives or self._may_abandon(call)
            in_progress = others | {(call.line, stage + 1)} if continues else others
            for index, args in enumerate(self.list_choices(draft, call, to_plain(call.args))):
                draft = _thaw(state) if index else draft
                result = self.execute(draft, call, args, arrives)
                if result is not REFUSED and (call.is_unknown or _matches_expected(result, call.result)):
                    yield json.dumps(vars(draft)), in_progress
        if stage != _ENDED and self._may_abandon(call):
            for is_lost in (False, True):
                draft = _thaw(state)
                self.abandon(draft, call, is_lost)
                if (fields := json.dumps(vars(draft))) != state[0]:
                    yield fields, others | {(call.line, _ENDED)}


def _thaw(state: State) -> SimpleNamespace:
    return SimpleNamespace(**json.loads(state[0]))


def _matches_expected(expected: Any, result: Any) -> bool:
    """Returns whether the recorded result matches the expected one. Recorded objects may have extra
    fields."""
    if isinstance(expected, dict) and isinstance(result, dict):
        return all(
            name in result and _matches_expected(value, result[name]) for name, value in expected.items()
        )
    if isinstance(expected, list) and isinstance(result, list):
        return len(expected) == len(result) and all(map(_matches_expected, expected, result))
    return expected is ANY or freeze(expected) == freeze(result)


def token_of(call: Call) -> int:
    """Returns the token that a call was granted. If the call returned no token, returns a unique negative
    number as a placeholder."""
    if call.is_unknown or call.result is None:
        return -call.line
    return require_int(
        call, call.result.get("token") if isinstance(call.result, dict) else call.result, "a token"
    )


def expected_token(token: int) -> Any:
    """Returns the value that a query must report for ``token``, which comes from :func:`token_of`. That is
    the token itself, or ANY if the token is only a placeholder."""
    return token if token > 0 else ANY
