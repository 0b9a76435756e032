"""The model of a membership group. Each member id is modelled as a lock, and the member that has the id is
the lock's holder.

Operations, for members without a grace period: ``join(id[, metadata])`` → token, ``try_join(id[, metadata])``
→ token or null, ``release(token)``, ``member(id)`` → null or an object with ``token``, ``expire(token)``.

The following operations select the staged model: ``members()``, ``forget(id)``, ``send(id, v)``,
``send_any(v)``, ``update(token, metadata)``, ``receive(token)`` → message, ``acknowledge(token, message,
reply)``. That model also supports ``try_join(id[, metadata[, grace]])``, ``release``, ``member`` and
``expire``. Ids must be plain words, messages must have different values, and grace periods must outlast the
history.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, ClassVar, Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.lock import FREE, LockModel
from quorate.bench.verify.checker.moves import Effect, Model, State, States, Step, freeze, require_int
from quorate.bench.verify.checker.plain import ANY, REFUSED, unsupported_error
from quorate.bench.verify.checker.staged import StagedModel, expected_token, token_of

_AS_LOCK: Final = {"join": "acquire", "try_join": "try_acquire", "member": "holder"}
"""Maps operations on a member to the equivalent lock operations."""


class GroupModel(Model):
    """A model in which each id has at most one member at a time, and tokens increase. A state holds a pair
    (id, lock state) for each id that has ever been used. The history may contain only members without a grace
    period."""

    initial: State = ()

    def __init__(self, calls: list[Call]) -> None:
        self._ids: Final = {
            call.result: freeze(call.args[0])
            for call in calls
            if call.op in ("join", "try_join") and call.outcome == "ok" and type(call.result) is int
        }
        """The member id of each token."""
        by_id: dict[str, list[Call]] = {}
        for call in calls:
            by_id.setdefault(self._member_id(call), []).append(_as_lock(call))
        self._locks: Final = {id: LockModel(of_id) for id, of_id in by_id.items()}

    def effect(self, call: Call) -> Effect:
        id = self._member_id(call)
        effect = self._locks[id].effect(_as_lock(call))
        return effect._replace(step=_step_for_member(id, effect.step))

    def show(self, state: State) -> str:
        return ", ".join(f"{id}: {self._locks[id].show(lock)}" for id, lock in state) or "no members"

    def _member_id(self, call: Call) -> str:
        if call.op in _AS_LOCK:
            return freeze(call.args[0])
        return self._ids.get(require_int(call, call.args[0], "the token"), "")


def _as_lock(call: Call) -> Call:
    """Converts a call on a member to the equivalent call on a lock."""
    lock_call = Call(
        call.process,
        call.start_us,
        call.kind,
        call.name,
        op=_AS_LOCK.get(call.op, call.op),
        args=[] if call.op in _AS_LOCK else call.args,
        read=call.read,
        extra=call.extra,
        line=call.line,
    )
    lock_call.end_line, lock_call.end_us, lock_call.outcome = call.end_line, call.end_us, call.outcome
    lock_call.result, lock_call.error, lock_call.position = call.result, call.error, call.position
    return lock_call


def _step_for_member(id: str, change: Step) -> Step:
    """Applies a lock's step to the lock of ``id``."""

    def step(state: State) -> States:
        locks = dict(state)
        return tuple(tuple(sorted({**locks, id: after}.items())) for after in change(locks.get(id, FREE)))

    return step


class MessagesModel(StagedModel):
    """A model of members and their messages. Each message must have a different value, and grace periods must
    outlast the history.

    In a message, ``line`` is the history line of the sender's call. ``to`` is the recipient, or None for any
    member. Once the message is received, ``taken`` holds the receiver's token and the line of its call.
    """

    EMPTY: ClassVar = {"members": {}, "messages": [], "replies": {}}
    WAITS = ("send", "send_any")
    HOLDS = (*WAITS, "try_join", "receive", "release")

    def execute(self, state: SimpleNamespace, call: Call, args: list[Any], arrives: bool) -> Any:
        key = freeze(args[0]) if args and call.op != "send_any" else None
        named_member = state.members.get(key)
        match call.op, args:
            case "try_join", [id, *more]:
                if named_member and not named_member["is_lost"]:
                    return None
                metadata, grace = [*more, None, None][:2]
                state.members[key] = {
                    "id": id,
                    "metadata": metadata,
                    "token": token_of(call),
                    "is_lost": False,
                    "grace": grace,
                }
                return token_of(call)
            case "member", _:
                return named_member and _describe_member(named_member)
            case "members", _:
                return [_describe_member(member) for _, member in sorted(state.members.items())]
            case "forget", _:
                return (
                    bool(named_member)
                    and named_member["is_lost"]
                    and self._end_membership(state, named_member, is_lost=False)
                )
            case "send" | "send_any", _ if arrives:
                if named_member or key is None:
                    state.messages.append({"line": call.line, "to": key, "value": args[-1], "taken": []})
                return ANY
            case "send" | "send_any", _:
                is_pending = any(one["line"] == call.line for one in state.messages)
                return REFUSED if is_pending else state.replies.pop(str(call.line), None)
            case "release" | "expire" | "update" | "receive" | "acknowledge", [token, *more]:
                member = self._find_live_member(state, token)
                return member is not None and self._execute_as_member(state, call, member, more)
        raise unsupported_error(call)

    def abandon(self, state: SimpleNamespace, call: Call, is_lost: bool) -> None:
        state.messages = [one for one in state.messages if one["line"] != call.line]
        for message in state.messages:
            if message["taken"][1:] == [call.line]:
                message["taken"] = []
        if member := self._find_live_member(state, call.args[0] if call.op == "release" else token_of(call)):
            self._end_membership(state, member, is_lost=is_lost)

    def _find_live_member(self, state: SimpleNamespace, token: int) -> dict[str, Any] | None:
        live_members = (one for one in state.members.values() if not one["is_lost"])
        return next((one for one in live_members if one["token"] == token), None)

    def _execute_as_member(
        self, state: SimpleNamespace, call: Call, member: dict[str, Any], args: list[Any]
    ) -> Any:
        match call.op, args:
            case "release" | "expire", _:
                return self._end_membership(state, member, is_lost=call.op == "expire")
            case "update", [metadata]:
                member["metadata"] = metadata
                return None
            case "receive", _:
                for recipient in (freeze(member["id"]), None):
                    for message in state.messages:
                        if message["to"] == recipient and not message["taken"]:
                            message["taken"] = [member["token"], call.line]
                            return {"value": message["value"]}
                return REFUSED
            case "acknowledge", [{"value": value}, reply]:
                for message in state.messages:
                    if message["value"] == value and message["taken"][:1] == [member["token"]]:
                        state.messages.remove(message)
                        state.replies[str(message["line"])] = {"id": member["id"], "value": reply}
                        return True
                return False
        raise unsupported_error(call)

    def _end_membership(self, state: SimpleNamespace, member: dict[str, Any], *, is_lost: bool) -> bool:
        for message in state.messages:
            if message["taken"][:1] == [member["token"]]:
                message["taken"] = []
        member["is_lost"] = True
        if not (is_lost and member["grace"]):
            key = freeze(member["id"])
            del state.members[key]
            state.messages = [one for one in state.messages if one["to"] != key]
        return True


def _describe_member(member: dict[str, Any]) -> dict[str, Any]:
    return {
        "token": expected_token(member["token"]),
        **{name: member[name] for name in ("id", "metadata", "is_lost")},
    }


_PLAIN: Final = {
    "members": Shape(0, 0, True),
    "forget": Shape(1, 1),
    "update": Shape(2, 2),
    "send": Shape(2, 2),
    "send_any": Shape(1, 1),
    "receive": Shape(1, 1),
    "acknowledge": Shape(3, 3),
}

KIND: Final = Kind(
    name="group",
    operations={
        "join": Shape(1, 2),
        "try_join": Shape(1, 3),
        "release": Shape(1, 1),
        "member": Shape(1, 1, True),
        "expire": Shape(1, 1),
        **_PLAIN,
    },
    model=GroupModel,
    grants=frozenset({"join", "try_join"}),
    plain=frozenset(_PLAIN),
    plain_model=MessagesModel(),
)
