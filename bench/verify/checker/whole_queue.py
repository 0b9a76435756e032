"""The staged model of all tasks in a work queue, with lanes, sequences, keys, limits and results.

``models/work_queue.py`` lists its operations. The model keeps a plain list of tasks, and derives from that
list which tasks are blocked, and which may start next.
"""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any, ClassVar, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.moves import BadResult
from quorate.bench.verify.checker.plain import REFUSED, unsupported_error
from quorate.bench.verify.checker.staged import StagedModel, token_of

type Task = dict[str, Any]
"""The fields of ``_NEW_TASK``, plus ``id`` and ``value``."""

_NEW_TASK: Final[Task] = {
    "priority": 0,
    "lane": "",
    "sequence": "",
    "key": "",
    "keep_result": None,
    "state": "ready",
    "token": None,
    "is_removed": False,  # A removed task stays assigned until its worker lets go.
    "overtaken_by": [],  # The lanes that have started a task since this one became the next of its lane.
}
_WAITING: Final = ("ready", "delayed", "blocked")
_LIVE: Final = (*_WAITING, "assigned")
_NO_LIMITS: Final = {"running": None, "burst": None}
FAILED: Final = "failed"
NOT_FOUND: Final = "not found"


class WholeQueueModel(StagedModel):
    """The model of all tasks in a work queue. It assumes that no worker waits for a task, and that no delay,
    timeout or interval of a rate runs out during the history. So a rate admits exactly one burst."""

    EMPTY: ClassVar = {
        "tasks": [],  # In the order in which they entered their sequences.
        "outcomes": {},
        "submitted": 0,
        "completed": 0,
        "paused": False,
        "limits": _NO_LIMITS,
        "starts": 0,  # Those that counted toward the rate.
        "limits_of_each_lane": _NO_LIMITS,
        "limits_by_lane": {},
        "starts_by_lane": {},
    }
    HOLDS = ("try_take", "fail", "release", "complete", "complete_many")

    def list_choices(self, queue: SimpleNamespace, call: Call, args: list[Any]) -> list[list[Any]]:
        """Lets a take choose any lane whose turn it may be: while a task is the next of its lane, no other
        lane starts two tasks of the same priority."""
        if call.op != "try_take":
            return [args]
        heads = [] if queue.paused else _list_heads(queue)
        if not heads or not _has_room(queue.limits, len(_find(queue, state="assigned")), queue.starts):
            return [[None]]
        priority = max(task["priority"] for task in heads)
        rivals = [task for task in heads if task["priority"] == priority]
        served = {lane for task in rivals for lane in task["overtaken_by"]}
        return [[task["id"]] for task in rivals if task["lane"] not in served]

    def execute(self, queue: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        result = self._change(queue, call, args)
        _settle(queue)
        return result

    def _change(self, queue: SimpleNamespace, call: Call, args: list[Any]) -> Any:
        match call.op, args:
            case "submit", [value, dict(options)]:
                return _submit(queue, value, options)
            case "submit_many", [list(values), dict(options)]:
                return [_submit(queue, value, options) for value in values]
            case "submit_many", [list(values), int(priority), delay, _]:
                return [_submit(queue, value, {"priority": priority, "delay": delay}) for value in values]
            case "try_take", [id]:
                return None if id is None else _start(queue, _find(queue, id=id)[0], token_of(call))
            case "fail" | "release", [id, token, *delay]:
                state = "dead" if delay == [None] else "delayed" if any(delay) else "ready"
                return any(_let_go(queue, task, state) for task in _find(queue, id=id, token=token))
            case "expire", [token]:
                return any(_let_go(queue, task, "ready") for task in _find(queue, token=token))
            case "complete", [id, token, *result]:
                return _complete(queue, id, token, *result)
            case "complete_many", _:
                return [_complete(queue, *completion) for completion in _parse_completions(call)]
            case "retry", [id]:
                return any(_retry(queue, task) for task in _find(queue, id=id))
            case "remove", [id]:
                return any(_remove(queue, task) for task in _find(queue, id=id, is_removed=False))
            case "clear", [True]:
                return sum(_remove(queue, task) for task in [*queue.tasks] if task["state"] in _WAITING)
            case "clear", _:
                for task in _find(queue, is_removed=False):
                    _keep_outcome(queue, task, FAILED)
                queue.tasks = []
            case "pause" | "resume", _:
                queue.paused = call.op == "pause"
            case "set_limits", [int() | None as running]:
                queue.limits["running"] = running
            case "set_limits", [dict(changes)]:
                queue.limits |= changes
            case "set_lane_limits", [None, dict(changes)]:
                queue.limits_of_each_lane |= changes
            case "set_lane_limits", [str(lane), dict(changes)]:
                queue.limits_by_lane[lane] = queue.limits_by_lane.get(lane, {}) | changes
            case _:
                return self._read(queue, call)
        return None

    def _read(self, queue: SimpleNamespace, call: Call) -> Any:
        listed = sorted(_find(queue, is_removed=False), key=lambda task: task["id"])
        match call.op, call.args:
            case "extend", [id, token, _]:
                return bool(_find(queue, id=id, token=token, is_removed=False))
            case "get", [id]:
                return next((_describe(task) for task in listed if task["id"] == id), None)
            case "tasks", _:
                return [*map(_describe, listed)]
            case "dead_letters", _:
                return [_describe(task) for task in listed if task["state"] == "dead"]
            case "result", [id]:
                return _read_result(queue, id)
            case "limits", _:
                return queue.limits
            case "lane_limits", [str() | None as lane]:
                return _get_lane_limits(queue, lane)
            case "busiest_lanes", [int(n)]:
                sizes = Counter(task["lane"] for task in queue.tasks if task["state"] in _LIVE)
                names = sorted(filter(None, sizes), key=lambda name: (-sizes[name], name))
                return [{"name": name, **_count_states(queue, lane=name)} for name in names[:n]]
            case "stats", _:
                totals = {name: getattr(queue, name) for name in ("submitted", "completed", "paused")}
                return {**_count_states(queue), "dead": len(_find(queue, state="dead")), **totals}
        raise unsupported_error(call)

    def abandon(self, queue: SimpleNamespace, call: Call, is_lost: bool) -> None:
        if call.op == "complete_many":
            tokens = [token for _, token, *_ in _parse_completions(call)]
        else:
            tokens = call.args[1:2] or [token_of(call)]
        for task in [task for task in queue.tasks if task["token"] in tokens]:
            _let_go(queue, task, "ready")
        _settle(queue)


def _find(queue: SimpleNamespace, **fields: Any) -> list[Task]:
    return [task for task in queue.tasks if fields.items() <= task.items()]


def _count_states(queue: SimpleNamespace, **fields: Any) -> dict[str, int]:
    return {state: len(_find(queue, state=state, **fields)) for state in _LIVE}


def _describe(task: Task) -> dict[str, Any]:
    return {name: task[name] for name in ("id", "value", "priority", "state", "lane", "sequence")}


# --- Which task starts next ---------------------------------------------------------------------------------


def _settle(queue: SimpleNamespace) -> None:
    """Blocks each task that is behind another of its sequence or key, and unblocks the others."""
    occupied: set[tuple[str, str]] = set()
    for task in queue.tasks:
        if task["state"] != "dead":
            lines = {(kind, task[kind]) for kind in ("sequence", "key") if task[kind]}
            if task["state"] in ("ready", "blocked"):
                task["state"] = "blocked" if lines & occupied else "ready"
            occupied |= lines
    heads = _list_heads(queue)
    for task in queue.tasks:
        if task not in heads:
            task["overtaken_by"] = []


def _list_heads(queue: SimpleNamespace) -> list[Task]:
    """Returns the next task of each lane that is below its limits."""
    heads: dict[str, Task] = {}
    for task in sorted(_find(queue, state="ready"), key=lambda task: (-task["priority"], task["id"])):
        heads.setdefault(task["lane"], task)
    running = Counter(task["lane"] for task in queue.tasks if task["state"] == "assigned")
    return [
        task
        for lane, task in heads.items()
        if _has_room(_get_lane_limits(queue, lane), running[lane], queue.starts_by_lane.get(lane, 0))
    ]


def _get_lane_limits(queue: SimpleNamespace, lane: str | None) -> dict[str, Any]:
    own = queue.limits_by_lane.get(lane, {})
    return {**queue.limits_of_each_lane, **{name: limit for name, limit in own.items() if limit is not None}}


def _has_room(limits: dict[str, Any], running: int, starts: int) -> bool:
    return all(
        limit is None or used < limit
        for used, limit in ((running, limits["running"]), (starts, limits["burst"]))
    )


# --- The life of a task -------------------------------------------------------------------------------------


def _submit(queue: SimpleNamespace, value: Any, options: dict[str, Any]) -> int:
    new = _NEW_TASK | {name: given for name, given in options.items() if name in _NEW_TASK and given}
    if new["key"]:
        for task in _find(queue, key=new["key"]):
            if task["state"] in _WAITING:
                task["keep_result"] = task["keep_result"] or new["keep_result"]
                return int(task["id"])
    queue.submitted += 1
    state = "delayed" if options.get("delay") else "ready"
    queue.tasks.append(new | {"id": queue.submitted, "value": value, "state": state})
    return int(queue.submitted)


def _start(queue: SimpleNamespace, task: Task, token: int) -> dict[str, Any]:
    lane = task["lane"]
    for head in _list_heads(queue):
        if head["priority"] == task["priority"]:
            head["overtaken_by"] = sorted({*head["overtaken_by"], lane})
    if queue.limits["burst"] is not None:
        queue.starts += 1
    if _get_lane_limits(queue, lane)["burst"] is not None:
        queue.starts_by_lane[lane] = queue.starts_by_lane.get(lane, 0) + 1
    task.update(state="assigned", token=token)
    return {"id": task["id"], "value": task["value"]}


def _let_go(queue: SimpleNamespace, task: Task, state: str) -> bool:
    """Ends an assignment. Returns False if the task was removed meanwhile."""
    task.update(state=state, token=None)
    if task["is_removed"]:
        queue.tasks.remove(task)
    return not task["is_removed"]


def _complete(queue: SimpleNamespace, id: int, token: int, result: Any = None) -> bool:
    for task in _find(queue, id=id, token=token):
        queue.tasks.remove(task)
        if not task["is_removed"]:
            queue.completed += 1
            _keep_outcome(queue, task, [result])
            return True
    return False


def _retry(queue: SimpleNamespace, task: Task) -> bool:
    if task["state"] not in ("dead", "delayed"):
        return False
    if task["state"] == "dead":  # It enters its sequence again, at the end.
        queue.tasks.remove(task)
        queue.tasks.append(task)
    task["state"] = "ready"
    return True


def _remove(queue: SimpleNamespace, task: Task) -> bool:
    _keep_outcome(queue, task, FAILED)
    task["is_removed"] = True
    if task["state"] != "assigned":
        queue.tasks.remove(task)
    return True


def _keep_outcome(queue: SimpleNamespace, task: Task, outcome: Any) -> None:
    if task["keep_result"]:
        queue.outcomes[str(task["id"])] = outcome


def _read_result(queue: SimpleNamespace, id: int) -> Any:
    for task in _find(queue, id=id, is_removed=False):
        if task["state"] == "dead":
            return FAILED
        if task["keep_result"]:
            return REFUSED  # The call waits.
    return queue.outcomes.get(str(id), NOT_FOUND)


def _parse_completions(call: Call) -> list[Any]:
    completions = call.args[0]
    if not isinstance(completions, list) or not all(
        isinstance(one, list) and len(one) in (2, 3) for one in completions
    ):
        raise BadResult(call, "it needs an array with the id, the token and any result of each task")
    return completions
