"""The model of co-located primitives, which a transaction changes atomically.

A step is ``[kind, name, operation, argument, …]``. The model of the step's kind checks it, but ignores
revisions. Revisions are checked here, because all steps of a transaction share one. A state is (parts, last
known revision). A part is a primitive, or one key of a map or set, with its state.

The object's ``name`` is the key that the primitives share. Operations: ``transact([step, …])``,
``read([step, …])`` for queries alone, and ``call([step])`` for a change outside a transaction. Each returns
``{"results": […]}``, or ``{"failed": index}`` if a step stopped the transaction. A failed transaction changes
nothing, and names the first step that must fail.

Steps are those of a counter, register, map, set, queue or log, as in ``["counter", "stock", "add", -1]``. A
log also has ``size()``. Steps cannot name or read a revision, or concern all keys of a map or set.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models import counter, queue, value
from quorate.bench.verify.checker.models import map as maps
from quorate.bench.verify.checker.models import set as sets
from quorate.bench.verify.checker.moves import (
    BadResult,
    Effect,
    Model,
    State,
    States,
    Step,
    freeze,
    looks,
    number,
)

_LOG: Final = {"append": Shape(1, 1), "get": Shape(1, 1, True), "size": Shape(0, 0, True)}
_KINDS: Final = {one.KIND.name: one.KIND for one in (counter, maps, queue, sets, value)}
_NEED_REVISIONS: Final = ("entry", "get_and_put", "replace")
_IMPOSSIBLE: Final = looks(lambda state: False)


class Outcome(NamedTuple):
    """The result of a call in a history."""

    results: Sequence[Any]
    """The result of each step; empty if a step failed."""
    failed: int | None = None
    """The index of the step that stopped the transaction."""


def is_query(step: Sequence[Any]) -> bool:
    """Whether a step changes nothing."""
    return (_LOG if step[0] == "log" else _KINDS[step[0]].operations)[step[2]].is_query


def revisions(steps: Sequence[Sequence[Any]], results: Sequence[Any]) -> list[Any]:
    """Returns the results of those steps that return a revision."""
    return [result for step, result in zip(steps, results, strict=False) if _returns_revision(step)]


def _returns_revision(step: Sequence[Any]) -> bool:
    return step[0] != "log" and step[2] in _KINDS[step[0]].revisions


class _LogModel(Model):
    """A whole log, which is never trimmed. The state is its frozen values."""

    initial: State = ()

    def __init__(self) -> None:
        self.read: Final[dict[int, str]] = {}
        """The value that calls have read at each index. An append of unknown outcome cannot have put another
        value there, which prunes most orders from the search."""
        self.final_size: int | None = None
        """The log's size after all calls of known outcome, or None if no call read it. Appends beyond this
        size do not matter."""

    def effect(self, call: Call) -> Effect:
        if call.op == "size":
            size = number(call, call.result)
            return looks(lambda state: len(state) == size)
        if call.op == "get":
            at = number(call, call.args[0], "the index")
            if call.result is None:
                return looks(lambda state: not 0 <= at < len(state))
            if not isinstance(call.result, dict) or "value" not in call.result:
                raise BadResult(call, "its result must be null or an object with a value")
            returned = self.read[at] = freeze(call.result["value"])
            return looks(lambda state: 0 <= at < len(state) and state[at] == returned)
        new = freeze(call.args[0])
        if call.is_unknown:
            return Effect(lambda state: ((*state, new),) if self._may_be_at(len(state), new) else ())
        at = number(call, call.result)
        return Effect(lambda state: ((*state, new),) if len(state) == at else ())

    def _may_be_at(self, index: int, new: str) -> bool:
        return index != self.final_size and self.read.get(index, new) == new

    def show(self, state: State) -> str:
        return f"{len(state)} entries" + (f", the last is {state[-1]}" if state else "")


class _Placed(NamedTuple):
    """A transaction step, with the index and the model of the part of the state that it accesses."""

    step: list[Any]
    part: int
    model: Model


class TogetherModel(Model):
    """The model of all primitives that share one co-location key."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self._parts: Final[dict[str, tuple[int, Model]]] = {}
        """For each part's title: its index in the state, and its model."""
        self._steps: Final = {call.line: [self._place(one) for one in _steps(call)] for call in calls}
        self.initial = (tuple(model.initial for _, model in self._parts.values()), 0)
        self._note_final_sizes([call for call in calls if call.outcome == "ok"])

    def _note_final_sizes(self, known: Sequence[Call]) -> None:
        """Records the final sizes of logs, if a read that began after all other calls had ended returned
        them."""
        if not known or known[-1].op != "read" or known[-1].read != "linearizable":
            return
        last = known[-1]
        if all((call.end_line or 0) < last.line for call in known[:-1]):
            steps = self._steps[last.line]
            for one, result in zip(steps, _outcome(last, len(steps)).results, strict=False):
                if isinstance(one.model, _LogModel) and one.step[2] == "size":
                    one.model.final_size = number(last, result)

    def _place(self, step: list[Any]) -> _Placed:
        kind = _KINDS.get(step[0])
        title = f"{step[0]} {step[1]}"
        if kind is not None and kind.key_model is not None:
            title += f" at {freeze(step[3])}"
        if title not in self._parts:
            model = _LogModel() if kind is None else kind.key_model() if kind.key_model else kind.model([])
            self._parts[title] = len(self._parts), model
        return _Placed(step, *self._parts[title])

    def effect(self, call: Call) -> Effect:
        steps = self._steps[call.line]
        if call.is_unknown:
            # The call may become visible much later, through steps on other primitives, so it is not lazy.
            return Effect(_all_of(_if_applied(call, steps), None), lazy=False)
        results, failed = _outcome(call, len(steps))
        if failed is not None:
            return _stopped(call, steps[:failed], steps[failed])
        found = set(revisions([one.step for one in steps], results))
        if len(found) > 1:
            return _IMPOSSIBLE
        effects = []
        for one, result in zip(steps, results, strict=True):
            is_unmet = result is False or (result is None and one.step[2] == "poll")
            if call.op == "transact" and is_unmet and not is_query(one.step):
                return _IMPOSSIBLE
            inner = _inner(call, one.step, "ok", None if _returns_revision(one.step) else result)
            effects.append((one.part, one.model.effect(inner)))
        step = _all_of([(part, effect.step) for part, effect in effects], found.pop() if found else None)
        return Effect(step, changes=any(effect.changes for _, effect in effects))

    def show(self, state: State) -> str:
        return "; ".join(f"{title}: {model.show(state[0][at])}" for title, (at, model) in self._parts.items())


def _steps(call: Call) -> list[list[Any]]:
    """The steps of a call. Raises BadResult."""
    steps = call.args[0]
    if not isinstance(steps, list) or not steps or (call.op == "call" and len(steps) > 1):
        raise BadResult(call, "its argument must be an array of steps; that of a call has one")
    for step in steps:
        if not isinstance(step, list) or len(step) < 3 or not all(isinstance(one, str) for one in step[:3]):
            raise BadResult(call, "a step must be an array of a kind, a name, an operation and its arguments")
        kind = _KINDS.get(step[0])
        shape = (_LOG if step[0] == "log" else kind.operations if kind else {}).get(step[2])
        if shape is None or step[2] in _NEED_REVISIONS or (kind and step[2] in kind.whole | kind.plain):
            raise BadResult(call, f"{step[0]} {step[2]} cannot be a step")
        if not shape.least <= len(step) - 3 <= shape.most:
            raise BadResult(call, f"the step {step[0]} {step[2]} has a wrong number of arguments")
        if call.op == "read" and not shape.is_query:
            raise BadResult(call, f"the step {step[0]} {step[2]} is no query")
    return steps


def _outcome(call: Call, count: int) -> Outcome:
    """The result of a call with ``count`` steps. Raises BadResult."""
    found = call.result if isinstance(call.result, dict) else {}
    results, failed = found.get("results"), found.get("failed")
    if type(failed) is int and 0 <= failed < count:
        return Outcome([], failed)
    if failed is not None or not isinstance(results, list) or len(results) != count:
        raise BadResult(call, "its result must have `results`, one for each step, or the index `failed`")
    for one in revisions(call.args[0], results):
        number(call, one, "a revision")
    return Outcome(results)


def _inner(call: Call, step: list[Any], outcome: str, result: Any = None) -> Call:
    """Converts a step of a transaction to a standalone call."""
    inner = Call(
        call.process, call.start_us, step[0], name=step[1], op=step[2], args=step[3:], line=call.line
    )
    inner.outcome, inner.result, inner.end_line = outcome, result, call.end_line
    return inner


def _unknown(call: Call, one: _Placed) -> Step:
    """Returns the state transition of a step whose result is unknown. The transition yields no state if the
    step would fail."""
    return one.model.effect(_inner(call, one.step, "info")).step


def _if_applied(call: Call, steps: Sequence[_Placed]) -> list[tuple[int, Step]]:
    """Returns (part, state transition) for each step that is a change, assuming that the call took effect
    with unknown results."""
    return [
        (one.part, _or_from_limbo(_unknown(call, one)) if one.step[2] == "poll" else _unknown(call, one))
        for one in steps
        if not is_query(one.step)
    ]


def _or_from_limbo(poll: Step) -> Step:
    """Extends a poll step so that it may also take an element that another call has put back. That element is
    then in limbo (possibly taken) again, so the state stays the same."""
    return lambda state: (*poll(state), state) if state[1] else poll(state)


def _stopped(call: Call, before: Sequence[_Placed], last: _Placed) -> Effect:
    """Returns the effect of a transaction whose steps ``before`` succeed and whose step ``last`` fails. Such
    a transaction changes nothing."""
    if is_query(last.step) or last.step[0] == "log":
        return _IMPOSSIBLE
    # Skip appends: they never fail, and they are rolled back here, so the values that other calls read do not
    # constrain them.
    first = _all_of(_if_applied(call, [one for one in before if one.step[0] != "log"]), None)
    change = _unknown(call, last)
    return looks(lambda state: any(not change(parts[last.part]) for parts, _ in first(state)))


def _all_of(changes: Sequence[tuple[int, Step]], position: int | None) -> Step:
    """Returns a step that applies the changes to their parts in order. ``position`` is the transaction's
    revision, or None if unknown."""

    def step(state: State) -> States:
        if position is not None and position <= state[1]:
            return ()
        found = [state[0]]
        for at, change in changes:
            found = [(*parts[:at], after, *parts[at + 1 :]) for parts in found for after in change(parts[at])]
            if not found:
                return ()
        return tuple((parts, state[1] if position is None else position) for parts in dict.fromkeys(found))

    return step


KIND: Final = Kind(
    name="together",
    operations={"transact": Shape(1, 1), "call": Shape(1, 1), "read": Shape(1, 1, True)},
    model=TogetherModel,
)
