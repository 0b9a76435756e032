"""The model of semaphores. It also serves for read-write locks, where a writer holds all permits.

Operations of a semaphore: ``acquire([n])`` → token, ``try_acquire([n])`` → token or null, ``release(token)``,
``resize(n)``, ``available()``, ``counts()``, ``check(token)``, ``expire(token)``; for short histories also
``holders()``. If a semaphore was created with more or fewer than one permit, its calls must record the number
in a field ``permits``.

Tokens follow the same rules as lock tokens. The grants together never hold more permits than the semaphore
has.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.lock import GrantsModel
from quorate.bench.verify.checker.moves import (
    BadResult,
    Effect,
    State,
    States,
    Step,
    bool_result,
    require_int,
)


class Held(NamedTuple):
    """A state of the model: the number of permits, and the grants that hold them."""

    limit: int
    last: int = 0
    """The highest token so far."""
    grants: tuple[tuple[int, int], ...] = ()
    """The known grants, as pairs of token and permit count, in the order of their tokens."""
    loose: tuple[int, ...] = ()
    """The permit counts of the grants whose call has an unknown outcome, sorted. Such a grant may end by
    itself at any time."""

    @property
    def taken(self) -> int:
        """The total number of permits that are held."""
        return sum(permits for _, permits in self.grants) + sum(self.loose)

    def without(self, token: int) -> Held:
        """Returns the state after the grant with this token has ended."""
        return self._replace(grants=tuple(one for one in self.grants if one[0] != token))

    def permits(self, token: int) -> int:
        """Returns how many permits the grant with this token holds, or 0 if there is no such grant."""
        return next((permits for one, permits in self.grants if one == token), 0)


class PermitsModel(GrantsModel):
    """The model of a pool of permits, with increasing tokens. A known grant ends when it is released, or some
    time after an ``expire`` call begins. That call marks the earliest time at which the lease may be lost."""

    def __init__(self, calls: list[Call], limit: int) -> None:
        super().__init__(calls)
        self.initial: State = Held(limit)

    def effect(self, call: Call) -> Effect:
        match call.op:
            case "acquire" | "try_acquire":
                return self._acquire(call, require_int(call, call.args[0], "permits") if call.args else 1)
            case "release" | "downgrade":
                return self._release(call, 1 if call.op == "downgrade" else 0)
            case "check":
                return self._check(call, lambda state, token: state.permits(token) > 0)
            case "expire":
                return Effect(_release_step(require_int(call, call.args[0], "the token"), 0))
            case "resize":
                limit = require_int(call, call.args[0], "permits")
                return Effect(lambda state: (state._replace(limit=limit),))
            case "holders":
                return Effect(_holders_step(call))
            case _:
                return Effect(_available_step(call))

    def show(self, state: State) -> str:
        held = ", ".join(f"{permits} by token {token}" for token, permits in state.grants) or "none"
        perhaps = f", and perhaps {sum(state.loose)} by calls of unknown outcome" if state.loose else ""
        return f"of {state.limit} permits {held} held{perhaps}"

    def _acquire(self, call: Call, permits: int) -> Effect:
        if call.is_unknown:
            return Effect(
                lambda state: tuple(
                    free_state._replace(loose=tuple(sorted((*free_state.loose, permits))))
                    for free_state in _states_with_free(state, permits)
                )
            )
        if call.result is None and call.op.startswith("try_"):
            if self._may_have_waiter(call):
                return Effect(lambda state: (state,))
            return Effect(lambda state: (state,) if state.taken + permits > state.limit else ())
        token = require_int(call, call.result, "the token")
        if token < 1:
            raise BadResult(call, "a token must be above 0")

        def step(state: State) -> States:
            if token <= state.last:
                return ()
            return tuple(
                free_state._replace(last=token, grants=(*free_state.grants, (token, permits)))
                for free_state in _states_with_free(state, permits)
            )

        return Effect(step)

    def _release(self, call: Call, keep: int) -> Effect:
        token = require_int(call, call.args[0], "the token")
        if call.is_unknown or bool_result(call):
            return Effect(_release_step(token, keep))
        if self._may_be_lost(token, call):
            return Effect(lambda state: (state,))
        return Effect(lambda state: () if state.permits(token) else (state,))


def _release_step(token: int, keep: int) -> Step:
    """Returns the step in which the grant with this token releases all but ``keep`` of its permits."""

    def step(state: State) -> States:
        if not state.permits(token):
            return ()
        if not keep:
            return (state.without(token),)
        return (state._replace(grants=tuple((one, keep if one == token else n) for one, n in state.grants)),)

    return step


def _states_with_free(state: Held, permits: int) -> tuple[Held, ...]:
    """Returns the possible states in which ``permits`` permits are free. Grants to calls of unknown outcome
    may have ended."""
    return tuple(one for one in _possible_states(state) if one.taken + permits <= state.limit)


def _possible_states(state: Held) -> tuple[Held, ...]:
    """Returns ``state`` itself, plus every state in which some of its ``loose`` grants have ended. A loose
    grant belongs to a call of unknown outcome."""
    subsets: dict[tuple[int, ...], None] = {(): None}
    for permits in state.loose:
        subsets.update({(*kept, permits): None for kept in list(subsets)})
    return tuple(state._replace(loose=kept) for kept in sorted(subsets, key=len, reverse=True))


def _available_step(call: Call) -> Step:
    available = call.result["available"] if isinstance(call.result, dict) else call.result
    free = require_int(call, available, "the number of free permits")
    return lambda state: tuple(
        candidate
        for candidate in _possible_states(state)
        if max(0, candidate.limit - candidate.taken) == free
    )


def _holders_step(call: Call) -> Step:
    """Returns the step of a ``holders`` call. Its result must list each known grant with its permits. Any
    other grants must belong to calls of unknown outcome."""
    if not isinstance(call.result, list) or not all(isinstance(one, dict) for one in call.result):
        raise BadResult(call, "its result must be an array of objects")

    def step(state: State) -> States:
        listed = [
            (
                holder.get("token"),
                state.limit if holder.get("writes") else require_int(call, holder.get("count", 1)),
            )
            for holder in call.result
        ]
        if any(listed.count(grant) != 1 for grant in state.grants):
            return ()
        loose = tuple(sorted(one[1] for one in listed if one not in state.grants))
        return tuple(one for one in _possible_states(state) if one.loose == loose)

    return step


def _make_semaphore_model(calls: list[Call]) -> PermitsModel:
    initial_permits = (call.extra["permits"] for call in calls if "permits" in call.extra)
    return PermitsModel(calls, next(initial_permits, 1))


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
    model=_make_semaphore_model,
    grants=frozenset({"acquire", "try_acquire"}),
)
