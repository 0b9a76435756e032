"""The model of locks and elections.

Operations of a lock: ``acquire()`` → token, ``try_acquire()`` → token or null, ``release(token)``,
``holder()`` → null or an object with ``token``, ``check(token)``, ``expire(token)``. Record a fenced
transaction as a ``check``, whose result says whether it took effect.

There is one holder at a time, and tokens grow. If a lease may have been lost, record an ``expire`` call. That
call begins at the earliest possible time of the loss, and never ends. From then on the grant may end at any
time, and ``release`` may return false without asking the cluster. A call of unknown outcome may have been
granted the lock. Such a grant may end by itself at any time, and the first ``holder`` or ``release`` call
reveals its token. A free lock may refuse ``try_acquire`` only while another call may be waiting.

``waiting()`` selects the staged model, which also supports ``acquire``, ``release``, ``holder`` and
``expire``. It does not check the length of a lock's delay.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, ClassVar, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    BadResult,
    Effect,
    Model,
    State,
    States,
    Step,
    bool_result,
    query_effect,
    require_int,
)
from quorate.bench.verify.checker.plain import ANY, REFUSED, unsupported_error
from quorate.bench.verify.checker.staged import StagedModel, expected_token, token_of

FREE: Final = (0, 0, False)
_UNKNOWN: Final = 0


class GrantsModel(Model):
    """The base class of models with grants, such as locks. It decides when a call may return None or False
    regardless of the state."""

    def __init__(self, calls: list[Call]) -> None:
        self._expiries: Final[dict[int, int]] = {}
        """Maps each token to the history line after which its lease may have been lost."""
        for call in calls:
            if call.op == "expire":
                token = require_int(call, call.args[0], "the token")
                self._expiries[token] = min(call.line, self._expiries.get(token, call.line))
        self._waits: Final = [call for call in calls if call.op in ("acquire", "campaign", "read", "write")]

    def _may_have_waiter(self, call: Call) -> bool:
        """Returns whether another call may have been waiting during this call. In that case, a released lock
        or permit goes to the waiting call."""
        return any(
            waiter.line < (call.end_line or 0) and (waiter.is_unknown or (waiter.end_line or 0) > call.line)
            for waiter in self._waits
        )

    def _may_be_lost(self, token: int, call: Call) -> bool:
        """Whether the lease may have been lost before the call ended. A client that considers its lease lost
        answers locally without asking the cluster, although the cluster may still hold the grant."""
        return self._expiries.get(token, call.end_line or 0) < (call.end_line or 0)

    def _check(self, call: Call, holds: Callable[[State, int], bool]) -> Effect:
        """Returns the effect of a ``check`` call. A check may pass only while the grant is held. It may fail
        only if the grant has ended, or if its lease may have been lost."""
        token, has_passed = require_int(call, call.args[0], "the token"), bool_result(call)
        is_excused = not has_passed and self._may_be_lost(token, call)
        return query_effect(lambda state: is_excused or holds(state, token) == has_passed)


class LockModel(GrantsModel):
    """The model of a lock: one holder at a time, with increasing tokens. A state is (token, last token,
    loose).

    ``loose`` is true if the grant belongs to a call of unknown outcome. Such a grant may end by itself at any
    time, and its token is 0 until another call reveals it. A known grant ends when it is released, or some
    time after an ``expire`` call begins. That call marks the earliest time at which its lease may be lost.
    """

    initial: State = FREE

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "acquire" | "try_acquire" | "campaign":
                return self._acquire(call)
            case "release" | "resign":
                return self._release(call)
            case "check":
                return self._check(call, lambda state, token: state[0] == token)
            case "expire":
                return Effect(_end_grant_step(require_int(call, call.args[0], "the token")))
            case _:
                return Effect(
                    _holder_query_step(None if call.result is None else _parse_token(call, call.result))
                )

    def show(self, state: State) -> str:
        token, last, loose = state
        if loose:
            return "held, perhaps, by a call of unknown outcome"
        return f"held with token {token}" if token else f"free, the last token {last}"

    def _acquire(self, call: Call) -> Effect:
        if call.is_unknown:
            return Effect(lambda state: tuple((_UNKNOWN, free[1], True) for free in _free_states(state)))
        if call.result is None and call.op == "try_acquire":
            if self._may_have_waiter(call):
                return Effect(lambda state: (state,))
            return Effect(lambda state: (state,) if state[0] or state[2] else ())
        token = _parse_token(call, call.result)

        def step(state: State) -> States:
            return tuple((token, token, False) for free in _free_states(state) if token > free[1])

        return Effect(step)

    def _release(self, call: Call) -> Effect:
        token = require_int(call, call.args[0], "the token")
        if call.is_unknown:
            return Effect(_end_grant_step(token))
        if bool_result(call):
            return Effect(_release_step(token))
        if self._may_be_lost(token, call):
            return Effect(lambda state: (state,))
        return Effect(lambda state: (state,) if state[0] != token else ())


def _free_states(state: State) -> States:
    """Returns the states in which the lock is free. The result has one state if the lock is free already, or
    if its grant may have ended by itself. Otherwise it is empty."""
    if state[2]:
        return ((0, state[1], False),)
    return () if state[0] else (state,)


def _end_grant_step(token: int) -> Step:
    return lambda state: ((0, state[1], False),) if state[0] == token else ()


def _release_step(token: int) -> Step:
    """Returns the step in which the holder of ``token`` releases the lock. If the current holder's token is
    unknown, the step assumes that it is ``token``."""

    def step(state: State) -> States:
        held, last, loose = state
        if held == _UNKNOWN and loose:
            return ((0, token, False),) if token > last else ()
        return ((0, last, False),) if held == token else ()

    return step


def _parse_token(call: Call, result: Any) -> int:
    """Returns the token in a result: the result itself, or its field ``token`` or ``term``."""
    if isinstance(result, dict):
        result = result.get("token", result.get("term"))
    token = require_int(call, result, "the token")
    if token < 1:
        raise BadResult(call, "a token must be above 0")
    return token


def _holder_query_step(token: int | None) -> Step:
    if token is None:
        return lambda state: tuple(_free_states(state))

    def step(state: State) -> States:
        held, last, loose = state
        if held == _UNKNOWN and loose:
            return ((token, token, True),) if token > last else ()
        return (state,) if held == token else ()

    return step


class WaitQueueModel(StagedModel):
    """A model of a lock's holder and its queue of waiting calls. The holder and each waiter are stored as
    [token, data]. Each candidate in an election must have different data. A deposed leader stays the holder
    until it resigns or its lease expires."""

    EMPTY: ClassVar = {"holder": None, "line": [], "last": 0, "is_deposed": False}
    WAITS = ("acquire", "campaign")
    HOLDS = (*WAITS, "attend")

    def execute(self, state: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        match call.op, args:
            case "acquire" | "campaign", _:
                waiter = [token_of(call), args[0] if args else None]
                if not arrives:
                    return self._serve(state, call, waiter)
                state.line.append(waiter)
                return ANY
            case "release" | "resign" | "expire", [token]:
                was_deposed, has_ended = state.is_deposed, self._end_grant(state, token)
                return ANY if was_deposed and has_ended else has_ended  # The leader may not know yet.
            case "attend", [token]:
                return True if state.holder and state.holder[0] == token and not state.is_deposed else ANY
            case "holder", _:
                return state.holder and {"token": expected_token(state.holder[0])}
            case "waiting", _:
                return len(state.line)
            case "leadership", _:
                return {
                    "leader": state.holder and {"data": state.holder[1]},
                    "term": expected_token(state.holder[0]) if state.holder else 0,
                    "candidates": [{"data": data} for _, data in state.line],
                }
            case "anoint" | "promote" | "demote" | "evict", [{"data": data}]:
                return self._move_candidate(state, call.op, data)
        raise unsupported_error(call)

    def abandon(self, state: SimpleNamespace, call: Call, is_lost: bool) -> None:
        token = call.args[0] if call.op == "attend" else token_of(call)
        state.line = [one for one in state.line if one[0] != token]
        self._end_grant(state, token)

    def _serve(self, state: SimpleNamespace, call: Call, waiter: list[Any]) -> Any:
        if not call.is_unknown and call.result is None:  # The candidate was evicted.
            return REFUSED if waiter in (state.holder, *state.line) else None
        if state.holder is None and state.line[:1] == [waiter]:
            state.holder = state.line.pop(0)
        if state.holder != waiter or 0 <= waiter[0] <= state.last:
            return REFUSED
        state.last = max(state.last, waiter[0])
        return ANY

    def _end_grant(self, state: SimpleNamespace, token: int) -> bool:
        if state.holder is None or state.holder[0] != token:
            return False
        state.holder, state.is_deposed = None, False
        return True

    def _move_candidate(self, state: SimpleNamespace, op: str, data: Any) -> bool:
        if state.holder and state.holder[1] == data:
            if state.is_deposed:
                return False
            state.is_deposed = op in ("demote", "evict")
            return True
        candidate = next((one for one in state.line if one[1] == data), None)
        if candidate is None:
            return False
        state.line.remove(candidate)
        if op == "anoint" and state.holder is None:
            state.holder = candidate
        elif op != "evict":
            state.line.insert(len(state.line) if op == "demote" else 0, candidate)
            state.is_deposed = state.is_deposed or op == "anoint"
        return True


_PLAIN: Final = {"waiting": Shape(0, 0, True)}

KIND: Final = Kind(
    name="lock",
    operations={
        "acquire": Shape(0, 0),
        "try_acquire": Shape(0, 0),
        "release": Shape(1, 1),
        "holder": Shape(0, 0, True),
        "check": Shape(1, 1, True),
        "expire": Shape(1, 1),
        **_PLAIN,
    },
    model=LockModel,
    grants=frozenset({"acquire", "try_acquire"}),
    plain=frozenset(_PLAIN),
    plain_model=WaitQueueModel(),
)
