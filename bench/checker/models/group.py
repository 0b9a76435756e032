"""The model of a group of clients: for each id a lock, whose holder is the member."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.bench.checker.calls import Call
from quorate.bench.checker.kind import Kind, Shape
from quorate.bench.checker.models.lock import FREE, LockModel
from quorate.bench.checker.moves import Effect, Model, State, States, Step, freeze, number

_AS_LOCK: Final = {"join": "acquire", "try_join": "try_acquire", "member": "holder"}
"""Calls on a member, by the names that a lock has for them."""


class GroupModel(Model):
    """One member at a time for each id, with growing tokens. A state is (id, state of its lock) for each id
    that was a member. Histories have only members without a grace period."""

    initial: State = ()

    def __init__(self, calls: Iterable[Call]) -> None:
        listed = list(calls)
        self._ids: Final = {
            call.result: freeze(call.args[0])
            for call in listed
            if call.op in ("join", "try_join") and call.outcome == "ok" and type(call.result) is int
        }
        """By token."""
        by_id: dict[str, list[Call]] = {}
        for call in listed:
            by_id.setdefault(self._id(call), []).append(_as_lock(call))
        self._locks: Final = {id: LockModel(calls) for id, calls in by_id.items()}

    def effect(self, call: Call) -> Effect:
        id = self._id(call)
        effect = self._locks[id].effect(_as_lock(call))
        return effect._replace(step=_within(id, effect.step))

    def show(self, state: State) -> str:
        return ", ".join(f"{id}: {self._locks[id].show(lock)}" for id, lock in state) or "no members"

    def _id(self, call: Call) -> str:
        if call.op in _AS_LOCK:
            return freeze(call.args[0])
        return self._ids.get(number(call, call.args[0], "the token"), "")


def _as_lock(call: Call) -> Call:
    """The call as one on a lock."""
    found = Call(
        call.process, call.start_us, call.kind, call.name, _AS_LOCK.get(call.op, call.op),
        [] if call.op in _AS_LOCK else call.args, call.read, call.extra, call.line,
    )
    found.end_line, found.end_us, found.outcome = call.end_line, call.end_us, call.outcome
    found.result, found.error, found.position = call.result, call.error, call.position
    return found


def _within(id: str, change: Step) -> Step:
    """Applies a lock's step to the lock of ``id``."""

    def step(state: State) -> States:
        locks = dict(state)
        return tuple(
            tuple(sorted({**locks, id: after}.items())) for after in change(locks.get(id, FREE))
        )

    return step


KIND: Final = Kind(
    name="group",
    operations={
        "join": Shape(1, 2),
        "try_join": Shape(1, 2),
        "release": Shape(1, 1),
        "member": Shape(1, 1, True),
        "expire": Shape(1, 1),
    },
    model=GroupModel,
    grants=frozenset({"join", "try_join"}),
)
