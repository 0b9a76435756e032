"""The model of semaphores, and of read-write locks, whose writer holds all permits.

Operations of a semaphore: ``acquire([n])`` → token, ``try_acquire([n])`` → token or null, ``release(token)``,
``resize(n)``, ``available()``, ``counts()``, ``check(token)``, ``expire(token)``; for short histories also
``holders()``. If it was created with a number of permits other than 1, its calls have that number in a field
``permits``.

Tokens are like those of a lock. No more permits are held than exist.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.lock import GrantsModel
from quorate.bench.verify.checker.moves import BadResult, Effect, State, States, Step, number, truth


class Held(NamedTuple):
    """A state of the model: the number of permits, and the grants that hold them."""

    limit: int
    last: int = 0
    """The highest token so far."""
    grants: tuple[tuple[int, int], ...] = ()
    """Tokens with their permits, in order."""
    loose: tuple[int, ...] = ()
    """The permit count of each grant to a call of unknown outcome, sorted. Such a grant may end by itself at
    any time."""

    @property
    def taken(self) -> int:
        """The total number of permits that are held."""
        return sum(permits for _, permits in self.grants) + sum(self.loose)

    def without(self, token: int) -> Held:
        """Returns the state after the grant with this token has ended."""
        return self._replace(grants=tuple(one for one in self.grants if one[0] != token))

    def permits(self, token: int) -> int:
        """The permits of a grant; 0 if there is none."""
        return next((permits for one, permits in self.grants if one == token), 0)


class PermitsModel(GrantsModel):
    """The model of a pool of permits, with increasing tokens. A known grant ends when it is released, or
    after an ``expire`` call, which marks the earliest time at which its lease may be lost."""

    def __init__(self, calls: list[Call], limit: int) -> None:
        super().__init__(calls)
        self.initial: State = Held(limit)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "acquire" | "try_acquire":
                return self._acquire(call, number(call, call.args[0], "permits") if call.args else 1)
            case "release" | "downgrade":
                return self._release(call, 1 if call.op == "downgrade" else 0)
            case "check":
                return self._check(call, lambda state, token: state.permits(token) > 0)
            case "expire":
                return Effect(_keeps(number(call, call.args[0], "the token"), 0))
            case "resize":
                limit = number(call, call.args[0], "permits")
                return Effect(lambda state: (state._replace(limit=limit),))
            case "holders":
                return Effect(_lists(call))
            case _:
                return Effect(_shows(call))

    def show(self, state: State) -> str:
        held = ", ".join(f"{permits} by token {token}" for token, permits in state.grants) or "none"
        perhaps = f", and perhaps {sum(state.loose)} by calls of unknown outcome" if state.loose else ""
        return f"of {state.limit} permits {held} held{perhaps}"

    def _acquire(self, call: Call, permits: int) -> Effect:
        if call.is_unknown:
            return Effect(
                lambda state: tuple(
                    one._replace(loose=tuple(sorted((*one.loose, permits)))) for one in _free(state, permits)
                )
            )
        if call.result is None and call.op.startswith("try_"):
            if self._is_crowded(call):
                return Effect(lambda state: (state,))
            return Effect(lambda state: (state,) if state.taken + permits > state.limit else ())
        token = number(call, call.result, "the token")
        if token < 1:
            raise BadResult(call, "a token must be above 0")

        def step(state: State) -> States:
            if token <= state.last:
                return ()
            return tuple(
                one._replace(last=token, grants=(*one.grants, (token, permits)))
                for one in _free(state, permits)
            )

        return Effect(step)

    def _release(self, call: Call, keep: int) -> Effect:
        token = number(call, call.args[0], "the token")
        if call.is_unknown or truth(call):
            return Effect(_keeps(token, keep))
        if self._may_be_lost(token, call):
            return Effect(lambda state: (state,))
        return Effect(lambda state: () if state.permits(token) else (state,))


def _keeps(token: int, keep: int) -> Step:
    """Returns the step in which the grant with this token releases all but ``keep`` of its permits."""

    def step(state: State) -> States:
        if not state.permits(token):
            return ()
        if not keep:
            return (state.without(token),)
        return (state._replace(grants=tuple((one, keep if one == token else n) for one, n in state.grants)),)

    return step


def _free(state: Held, permits: int) -> tuple[Held, ...]:
    """Returns the possible states in which ``permits`` permits are free. Grants to calls of unknown outcome
    may have ended."""
    return tuple(one for one in _endings(state) if one.taken + permits <= state.limit)


def _endings(state: Held) -> tuple[Held, ...]:
    """Returns the state itself, and every state in which some grants to calls of unknown outcome (``loose``)
    have ended."""
    found: dict[tuple[int, ...], None] = {(): None}
    for permits in state.loose:
        found.update({(*kept, permits): None for kept in list(found)})
    return tuple(state._replace(loose=kept) for kept in sorted(found, key=len, reverse=True))


def _shows(call: Call) -> Step:
    available = call.result["available"] if isinstance(call.result, dict) else call.result
    free = number(call, available, "the number of free permits")
    return lambda state: tuple(one for one in _endings(state) if max(0, one.limit - one.taken) == free)


def _lists(call: Call) -> Step:
    """Returns the step of a ``holders`` call. Its result must list each known grant with its permits. Any
    other grants must belong to calls of unknown outcome."""
    if not isinstance(call.result, list) or not all(isinstance(one, dict) for one in call.result):
        raise BadResult(call, "its result must be an array of objects")

    def step(state: State) -> States:
        listed = [
            (one.get("token"), state.limit if one.get("writes") else number(call, one.get("count", 1)))
            for one in call.result
        ]
        if any(listed.count(grant) != 1 for grant in state.grants):
            return ()
        loose = tuple(sorted(one[1] for one in listed if one not in state.grants))
        return tuple(one for one in _endings(state) if one.loose == loose)

    return step


def _semaphore(calls: list[Call]) -> PermitsModel:
    created = (call.extra["permits"] for call in calls if "permits" in call.extra)
    return PermitsModel(calls, next(created, 1))


KIND: Final = Kind(
    name="semaphore",
    operations={
        "acquire": Shape(0, 1),
        "try_acquire": Shape(0, 1),
        "release": Shape(1, 1),
        "resize": Shape(1, 1),
        "available": Shape(0, 0, True),
        "counts": Shape(0, 0, True),
        "holders": Shape(0, 0, True),
        "check": Shape(1, 1, True),
        "expire": Shape(1, 1),
    },
    model=_semaphore,
    grants=frozenset({"acquire", "try_acquire"}),
)
