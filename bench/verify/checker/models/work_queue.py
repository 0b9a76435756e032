"""The models of a work queue: one for a single task, and one for the whole queue.

Operations: ``submit(value)`` → id, ``take()`` → an object with ``id`` and ``token``; ``complete(id, token)``,
``fail(id, token)``, ``release(id, token)`` and ``remove(id)`` → true or false.

The following operations select the staged model: ``submit_many([v, …], priority, delay, ttl)``,
``try_take()`` → null or an object with ``id``, ``token`` and ``value``, ``complete_many([[id, token], …])``,
``extend(id, token, limit)``, ``retry(id)``, ``clear([waiting_only])``, ``set_limits(running)``, ``limits()``,
``get(id)``, ``stats()``, ``tasks()``, ``dead_letters()``, ``expire(token)``. That model also supports
``fail(id, token[, retry_in])``, ``release`` and ``remove``. No delay, TTL or timeout may run out during the
history. Rates and attempts are not checked.
"""

from __future__ import annotations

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
    bool_result,
    require_int,
)
from quorate.bench.verify.checker.plain import unsupported_error
from quorate.bench.verify.checker.staged import StagedModel, token_of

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


class WholeQueueModel(StagedModel):
    """The model of all tasks in a work queue. It assumes that no worker waits for a task, and that no delay
    or timeout runs out during the history."""

    EMPTY: ClassVar = {"tasks": [], "submitted": 0, "completed": 0, "running": None}
    HOLDS = ("try_take", "fail", "complete_many")

    def execute(self, queue: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        match call.op, args:
            case "submit_many", [list(values), int(priority), delay, _]:
                ids = [queue.submitted + 1 + offset for offset in range(len(values))]
                new = {"priority": priority, "state": "delayed" if delay else "ready", "token": None}
                queue.tasks += [
                    {"id": id, "value": value, **new} for id, value in zip(ids, values, strict=True)
                ]
                queue.submitted += len(ids)
                return ids
            case "try_take", _:
                ready = _find_tasks(queue, state="ready")
                if not ready or (
                    queue.running is not None and len(_find_tasks(queue, state=ASSIGNED)) >= queue.running
                ):
                    return None
                task = max(ready, key=lambda one: one["priority"])
                task.update(state=ASSIGNED, token=token_of(call))
                return {"id": task["id"], "value": task["value"]}
            case "fail" | "release", [id, token, *delay]:
                state = "dead" if delay == [None] else "delayed" if any(delay) else "ready"
                return _set_task_states(_find_tasks(queue, id=id, token=token), state)
            case "expire", [token]:
                return _set_task_states(_find_tasks(queue, token=token), "ready")
            case "retry", [id]:
                return any(
                    _set_task_states(_find_tasks(queue, id=id, state=one), "ready")
                    for one in ("dead", "delayed")
                )
            case "complete_many", _:
                done = [bool(_remove(queue, id=id, token=token)) for id, token in _parse_id_token_pairs(call)]
                queue.completed += sum(done)
                return done
            case "remove", [id]:
                return bool(_remove(queue, id=id))
            case "clear", [True]:
                return _remove(queue, state="ready") + _remove(queue, state="delayed")
            case "clear", _:
                queue.tasks = []
                return None
            case "set_limits", [int() | None as running]:
                queue.running = running
                return None
        return self._read(queue, call)

    def _read(self, queue: SimpleNamespace, call: Call) -> Any:
        match call.op, call.args:
            case "extend", [id, token, _]:
                return bool(_find_tasks(queue, id=id, token=token))
            case "get", [id]:
                return next(map(_describe_task, _find_tasks(queue, id=id)), None)
            case "tasks", _:
                return [*map(_describe_task, queue.tasks)]
            case "dead_letters", _:
                return [*map(_describe_task, _find_tasks(queue, state="dead"))]
            case "limits", _:
                return {"running": queue.running}
            case "stats", _:
                counts = {
                    one: len(_find_tasks(queue, state=one)) for one in ("ready", "delayed", ASSIGNED, "dead")
                }
                return {**counts, "submitted": queue.submitted, "completed": queue.completed}
        raise unsupported_error(call)

    def abandon(self, queue: SimpleNamespace, call: Call, is_lost: bool) -> None:
        if call.op == "complete_many":
            tokens = [token for _, token in _parse_id_token_pairs(call)]
        else:
            tokens = call.args[1:2] or [token_of(call)]
        _set_task_states([task for task in queue.tasks if task["token"] in tokens], "ready")


def _find_tasks(queue: SimpleNamespace, **fields: Any) -> list[dict[str, Any]]:
    return [task for task in queue.tasks if fields.items() <= task.items()]


def _set_task_states(tasks: list[dict[str, Any]], state: str) -> bool:
    for task in tasks:
        task.update(state=state, token=None)
    return bool(tasks)


def _remove(queue: SimpleNamespace, **fields: Any) -> int:
    matches = _find_tasks(queue, **fields)
    queue.tasks = [task for task in queue.tasks if task not in matches]
    return len(matches)


def _describe_task(task: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in task.items() if name != "token"}


def _parse_id_token_pairs(call: Call) -> list[Any]:
    pairs = call.args[0]
    if not isinstance(pairs, list) or not all(isinstance(one, list) and len(one) == 2 for one in pairs):
        raise BadResult(call, "it needs an array with the id and token of each task")
    return pairs


_PLAIN: Final = {
    **dict.fromkeys(("tasks", "dead_letters", "limits", "stats"), Shape(0, 0, True)),
    **dict.fromkeys(("complete_many", "retry", "set_limits", "expire"), Shape(1, 1)),
    "submit_many": Shape(4, 4),
    "try_take": Shape(0, 0),
    "extend": Shape(3, 3),
    "clear": Shape(0, 1),
    "get": Shape(1, 1, True),
}

KIND: Final = Kind(
    name="work_queue",
    operations={
        "submit": Shape(1, 3),
        "take": Shape(0, 2),
        "complete": Shape(2, 2),
        "fail": Shape(2, 3),
        "release": Shape(2, 2),
        "remove": Shape(1, 1),
        **_PLAIN,
    },
    model=lambda calls: TaskModel(),
    key_model=TaskModel,
    key=_task_id,
    plain=frozenset(_PLAIN),
    plain_model=WholeQueueModel(),
)
