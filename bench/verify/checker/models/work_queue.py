"""The models of a work queue: one for a single task, and one for the whole queue.

Operations: ``submit(value)`` → id, ``take()`` → an object with ``id`` and ``token``; ``complete(id, token)``,
``fail(id, token)``, ``release(id, token)`` and ``remove(id)`` → true or false.

The staged model of the whole queue also has these operations. All but those in the first item select it:

- ``fail(id, token[, retry_in])``, ``release(id, token[, delay])``, ``complete(id, token[, result])`` and
  ``remove(id)``. A removed task runs until its worker lets go, as from feature level 17 on.
- ``submit_many([v, …], options)``, beside which ``submit(value, options)`` may occur. The options are an
  object with any of ``priority``, ``delay``, ``key``, ``lane``, ``sequence`` and ``keep_result``. The form
  ``submit_many([v, …], priority, delay, ttl)`` works, too.
- ``try_take()`` → null or an object with ``id``, ``token`` and ``value``; ``extend(id, token, limit)``;
  ``complete_many([[id, token[, result]], …])``; ``expire(token)``.
- ``result(id)`` → ``[value]``, ``"failed"`` or ``"not found"``.
- ``set_limits(running)``, ``set_limits(changes)`` and ``set_lane_limits(lane, changes)``. The changes are an
  object with ``running``, ``burst`` or both. A burst stands for a rate. Set the same rate each time, and
  never remove it.
- ``pause()``, ``resume()``, ``retry(id)``, ``clear([waiting_only])``.
- ``get(id)``, ``tasks()``, ``dead_letters()``, ``stats()``, ``limits()``, ``lane_limits(lane)``,
  ``busiest_lanes(n)``.

No delay, TTL, timeout or interval of a rate may run out during such a history. Attempts are not checked.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.moves import (
    BadResult,
    Effect,
    Model,
    State,
    States,
    bool_result,
    require_int,
)
from quorate.bench.verify.checker.whole_queue import WholeQueueModel

NEW: Final = "new"
WAITING: Final = "waiting"
ASSIGNED: Final = "assigned"
DONE: Final = "done"


class TaskModel(Model):
    """The model of one task. Each assignment of the task has a higher token than the one before, and only the
    holder of the latest token can complete it. A state is (status, last token).

    A worker may lose its task at any time, when its lease ends or the task times out. So the next worker may
    get an assigned task, and any call of a worker may return false. If a submission has an unknown outcome,
    the task exists from the time that a worker first takes it.
    """

    initial: State = (NEW, 0)

    def effect(self, call: Call) -> Effect:
        if call.op == "submit":
            return Effect(lambda state: ((WAITING, 0),) if state[0] == NEW else ())
        if call.op == "take":
            if call.is_unknown:  # No caller learned the token, and the next worker can take the task anyway.
                return Effect(lambda state: (state,), changes=False)
            token = require_int(call, call.result["token"], "the token")
            return Effect(lambda state: ((ASSIGNED, token),) if state[0] != DONE and token > state[1] else ())
        if not call.is_unknown and not bool_result(call):
            return Effect(lambda state: (state,), changes=False)
        if call.op == "remove":
            return Effect(lambda state: ((DONE, state[1]),) if state[0] != DONE else ())
        token = require_int(call, call.args[1], "the token")
        after = DONE if call.op == "complete" else WAITING

        def step(state: State) -> States:
            return ((after, token),) if state == (ASSIGNED, token) else ()

        return Effect(step)

    def show(self, state: State) -> str:
        return f"{state[0]}, the last token {state[1]}" if state[1] else str(state[0])


def _task_id(call: Call) -> Any:
    """Returns the id of the task that a call refers to, or None for a ``submit`` or ``take`` of unknown
    outcome."""
    if call.op not in ("submit", "take"):
        return call.args[0]
    if call.is_unknown:
        return None
    if call.op == "submit":
        return require_int(call, call.result)
    if not isinstance(call.result, dict) or "token" not in call.result:
        raise BadResult(call, "its result must be an object with id and token")
    return require_int(call, call.result.get("id"), "the id")


_PLAIN: Final = {
    **dict.fromkeys(("tasks", "dead_letters", "limits", "stats"), Shape(0, 0, True)),
    **dict.fromkeys(("complete_many", "retry", "set_limits", "expire"), Shape(1, 1)),
    **dict.fromkeys(("get", "result", "lane_limits", "busiest_lanes"), Shape(1, 1, True)),
    **dict.fromkeys(("try_take", "pause", "resume"), Shape(0, 0)),
    "submit_many": Shape(2, 4),
    "set_lane_limits": Shape(2, 2),
    "extend": Shape(3, 3),
    "clear": Shape(0, 1),
}

KIND: Final = Kind(
    name="work_queue",
    operations={
        "submit": Shape(1, 3),
        "take": Shape(0, 2),
        "complete": Shape(2, 3),
        "fail": Shape(2, 3),
        "release": Shape(2, 3),
        "remove": Shape(1, 1),
        **_PLAIN,
    },
    model=lambda calls: TaskModel(),
    key_model=TaskModel,
    key=_task_id,
    plain=frozenset(_PLAIN),
    plain_model=WholeQueueModel(),
)
