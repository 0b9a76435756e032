"""The model of co-located primitives, which a transaction changes atomically.

A step is ``[kind, name, operation, argument, …]``. Each step is checked by the model for its kind, which
ignores revisions. Revisions are checked here, because all steps of a transaction share one. A state is
(parts, last known revision). A part is the state of one primitive, or of one key of a map or set.

In a history, the ``name`` of each call is the co-location key that the primitives share. Operations:
``transact([step, …])``, ``read([step, …])`` for queries alone, and ``call([step])`` for a change outside a
transaction. Each returns ``{"results": […]}``, or ``{"failed": index}`` if a step stopped the transaction. A
failed transaction changes nothing, and its result must give the index of the first step that fails.

Steps are those of a counter, register, map, set, queue or log, as in ``["counter", "stock", "add", -1]``. A
log also has ``size()``. A step cannot take or read a revision, and cannot act on all keys of a map or set.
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
    query_effect,
    require_int,
)

_LOG: Final = {"append": Shape(1, 1), "get": Shape(1, 1, True), "size": Shape(0, 0, True)}
_KINDS: Final = {one.KIND.name: one.KIND for one in (counter, maps, queue, sets, value)}
_NEED_REVISIONS: Final = ("entry", "get_and_put", "replace")
_IMPOSSIBLE: Final = query_effect(lambda state: False)


class Outcome(NamedTuple):
    """The result of a call in a history."""

    results: Sequence[Any]
    """The result of each step; empty if a step failed."""
    failed: int | None = None
    """The index of the step that stopped the transaction."""


def is_query(step: Sequence[Any]) -> bool:
    """Whether a step changes nothing."""
    return (_LOG if step[0] == "log" else _KINDS[step[0]].operations)[step[2]].is_query


def revision_results(steps: Sequence[Sequence[Any]], results: Sequence[Any]) -> list[Any]:
    """Returns the results of those steps that return a revision."""
    return [result for step, result in zip(steps, results, strict=False) if _returns_revision(step)]


def _returns_revision(step: Sequence[Any]) -> bool:
    return step[0] != "log" and step[2] in _KINDS[step[0]].revisions


class _LogModel(Model):
    """The model of a whole log that is never trimmed. The state is the tuple of its values, as canonical JSON
    texts."""

    initial: State = ()

    def __init__(self) -> None:
        self.read: Final[dict[int, str]] = {}
        """The value that calls have read at each index. An append of unknown outcome cannot have put a
        different value at that index. This rules out most orders in the search."""
        self.final_size: int | None = None
        """The log's size after all calls of known outcome, or None if no call read it. Appends beyond this
        size do not matter."""

    def effect(self, call: Call) -> Effect:
        if call.op == "size":
            size = require_int(call, call.result)
            return query_effect(lambda state: len(state) == size)
        if call.op == "get":
            index = require_int(call, call.args[0], "the index")
            if call.result is None:
                return query_effect(lambda state: not 0 <= index < len(state))
            if not isinstance(call.result, dict) or "value" not in call.result:
                raise BadResult(call, "its result must be null or an object with a value")
            returned = self.read[index] = freeze(call.result["value"])
            return query_effect(lambda state: 0 <= index < len(state) and state[index] == returned)
        new = freeze(call.args[0])
        if call.is_unknown:
            return Effect(lambda state: ((*state, new),) if self._may_be_at(len(state), new) else ())
        index = require_int(call, call.result)
        return Effect(lambda state: ((*state, new),) if len(state) == index else ())

    def _may_be_at(self, index: int, new: str) -> bool:
        return index != self.final_size and self.read.get(index, new) == new

    def show(self, state: State) -> str:
        return f"{len(state)} entries" + (f", the last is {state[-1]}" if state else "")


class _BoundStep(NamedTuple):
    """A transaction step, with the index and the model of the part of the state that it accesses."""

    step: list[Any]
    part: int
    model: Model


class TogetherModel(Model):
    """The model of all primitives that share one co-location key."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self._parts: Final[dict[str, tuple[int, Model]]] = {}
        """Maps the title of each part to its index in the state and its model."""
        self._steps: Final = {
            call.line: [self._bind_step(one) for one in _parse_steps(call)] for call in calls
        }
        self.initial = (tuple(model.initial for _, model in self._parts.values()), 0)
        self._record_final_sizes([call for call in calls if call.outcome == "ok"])

    def _record_final_sizes(self, ok_calls: Sequence[Call]) -> None:
        """Records the final size of each log. The sizes are known only if the last call is a read that
        returned them, and it began after all other calls had ended."""
        if not ok_calls or ok_calls[-1].op != "read" or ok_calls[-1].read != "linearizable":
            return
        last = ok_calls[-1]
        if all((call.end_line or 0) < last.line for call in ok_calls[:-1]):
            steps = self._steps[last.line]
            for bound_step, result in zip(steps, _parse_outcome(last, len(steps)).results, strict=False):
                if isinstance(bound_step.model, _LogModel) and bound_step.step[2] == "size":
                    bound_step.model.final_size = require_int(last, result)

    def _bind_step(self, step: list[Any]) -> _BoundStep:
        kind = _KINDS.get(step[0])
        title = f"{step[0]} {step[1]}"
        if kind is not None and kind.key_model is not None:
            title += f" at {freeze(step[3])}"
        if title not in self._parts:
            model = _LogModel() if kind is None else kind.key_model() if kind.key_model else kind.model([])
            self._parts[title] = len(self._parts), model
        return _BoundStep(step, *self._parts[title])

    def effect(self, call: Call) -> Effect:
        steps = self._steps[call.line]
        if call.is_unknown:
            # The call is not lazy, because its steps on other primitives may only become visible much later.
            return Effect(_chain_changes(_assumed_changes(call, steps), None), lazy=False)
        results, failed = _parse_outcome(call, len(steps))
        if failed is not None:
            return _failure_effect(call, steps[:failed], steps[failed])
        step_revisions = set(revision_results([one.step for one in steps], results))
        if len(step_revisions) > 1:
            return _IMPOSSIBLE
        effects = []
        for bound_step, result in zip(steps, results, strict=True):
            is_unmet = result is False or (result is None and bound_step.step[2] == "poll")
            if call.op == "transact" and is_unmet and not is_query(bound_step.step):
                return _IMPOSSIBLE
            inner = _step_as_call(
                call, bound_step.step, "ok", None if _returns_revision(bound_step.step) else result
            )
            effects.append((bound_step.part, bound_step.model.effect(inner)))
        step = _chain_changes(
            [(part, effect.step) for part, effect in effects],
            step_revisions.pop() if step_revisions else None,
        )
        return Effect(step, changes=any(effect.changes for _, effect in effects))

    def show(self, state: State) -> str:
        return "; ".join(
            f"{title}: {model.show(state[0][index])}" for title, (index, model) in self._parts.items()
        )


def _parse_steps(call: Call) -> list[list[Any]]:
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


def _parse_outcome(call: Call, count: int) -> Outcome:
    """The result of a call with ``count`` steps. Raises BadResult."""
    fields = call.result if isinstance(call.result, dict) else {}
    results, failed = fields.get("results"), fields.get("failed")
    if type(failed) is int and 0 <= failed < count:
        return Outcome([], failed)
    if failed is not None or not isinstance(results, list) or len(results) != count:
        raise BadResult(call, "its result must have `results`, one for each step, or the index `failed`")
    for step_revision in revision_results(call.args[0], results):
        require_int(call, step_revision, "a revision")
    return Outcome(results)


def _step_as_call(call: Call, step: list[Any], outcome: str, result: Any = None) -> Call:
    """Converts a step of a transaction to a standalone call."""
    inner = Call(
        call.process, call.start_us, step[0], name=step[1], op=step[2], args=step[3:], line=call.line
    )
    inner.outcome, inner.result, inner.end_line = outcome, result, call.end_line
    return inner


def _unknown_result_step(call: Call, bound_step: _BoundStep) -> Step:
    """Returns the state transition of a step whose result is unknown. The transition yields no state if the
    step would fail."""
    return bound_step.model.effect(_step_as_call(call, bound_step.step, "info")).step


def _assumed_changes(call: Call, steps: Sequence[_BoundStep]) -> list[tuple[int, Step]]:
    """Returns a pair (part index, state transition) for each step that makes a change. It assumes that the
    call took effect, with unknown results."""
    return [
        (
            bound_step.part,
            _or_from_limbo(_unknown_result_step(call, bound_step))
            if bound_step.step[2] == "poll"
            else _unknown_result_step(call, bound_step),
        )
        for bound_step in steps
        if not is_query(bound_step.step)
    ]


def _or_from_limbo(poll: Step) -> Step:
    """Extends a poll step so that it may also take an element that is in limbo, which means that another call
    may have taken it and put it back. The element then returns to limbo, so the state stays the same."""
    return lambda state: (*poll(state), state) if state[1] else poll(state)


def _failure_effect(call: Call, before: Sequence[_BoundStep], last: _BoundStep) -> Effect:
    """Returns the effect of a failed transaction. The steps in ``before`` succeed, and then the step ``last``
    fails. Such a transaction changes nothing."""
    if is_query(last.step) or last.step[0] == "log":
        return _IMPOSSIBLE
    # Skip log appends. They never fail, and since they are rolled back here, they need not match the values
    # that other calls read.
    first = _chain_changes(_assumed_changes(call, [one for one in before if one.step[0] != "log"]), None)
    change = _unknown_result_step(call, last)
    return query_effect(lambda state: any(not change(parts[last.part]) for parts, _ in first(state)))


def _chain_changes(changes: Sequence[tuple[int, Step]], position: int | None) -> Step:
    """Returns a step that applies the changes to their parts in order. ``position`` is the transaction's
    revision, or None if unknown."""

    def step(state: State) -> States:
        if position is not None and position <= state[1]:
            return ()
        variants = [state[0]]
        for index, change in changes:
            variants = [
                (*parts[:index], after, *parts[index + 1 :])
                for parts in variants
                for after in change(parts[index])
            ]
            if not variants:
                return ()
        return tuple((parts, state[1] if position is None else position) for parts in dict.fromkeys(variants))

    return step


KIND: Final = Kind(
    name="together",
    operations={"transact": Shape(1, 1), "call": Shape(1, 1), "read": Shape(1, 1, True)},
    model=TogetherModel,
)
