"""Implements etcd's alarms: the alarms stored in the key space, and a NOSPACE alarm that lasts only while
this node's disk is full."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_alarms import CORRUPT, NO_SPACE, decode_alarms
from quorate.primitives.wire.records import U64
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.space import FIRST, KeySpace
from quorate.shards.frontends.etcd.wire.messages import ENUMERATIONS, Fields, Message
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status

GET: Final = 0
ACTIVATE: Final = 1
DEACTIVATE: Final = 2
_UNSIGNED: Final = 1 << 64
_UPGRADE: Final = "etcdserver: alarms need level 9: upgrade all nodes, then run `quorate cluster upgrade`"


class Alarm(NamedTuple):
    """An alarm that is raised."""

    member: int
    kind: int

    @property
    def name(self) -> str:
        """The name of the alarm's kind, such as NOSPACE."""
        return ENUMERATIONS["AlarmType"][self.kind]

    def __str__(self) -> str:
        return f"memberID:{self.member} alarm:{self.name} " if self.member else f"alarm:{self.name} "


class Alarms:
    """The alarms of one key space."""

    def __init__(self, engine: Engine, view: LocalView) -> None:
        self._engine: Final = engine
        self._view: Final = view

    def known(self) -> list[Alarm]:
        """Returns all active alarms that this node knows of, including the alarm for its own full disk."""
        return self._with_disk(self.raised())

    def raised(self) -> list[Alarm]:
        """Returns the alarms stored in the key space, which stay raised until they are disarmed. The alarm
        for this node's full disk is not included."""
        return _alarms(self._view.known().alarms)

    def _with_disk(self, alarms: list[Alarm]) -> list[Alarm]:
        own = Alarm(int(self._engine.node), NO_SPACE)
        return [*alarms, own] if self._engine.disk.shortage and own not in alarms else alarms

    async def listed(self, space: KeySpace, request: Message) -> Fields:
        """Serves an ``Alarm`` request with the action GET: lists the active alarms."""
        if self._view.has_alarms:
            answer = await space.query(QueryOp.ALARMS, [])
            revision, alarms = (FIRST, []) if answer is None else _decoded(answer.result)
        else:
            revision, alarms = (await space.state()).revision, []
        found = [alarm for alarm in self._with_disk(alarms) if request.alarm in (0, alarm.kind)]
        return _answer(space, revision, found)

    async def change(self, space: KeySpace, request: Message) -> Fields:
        """Serves an ``Alarm`` request with the action ACTIVATE or DEACTIVATE: raises or disarms an alarm."""
        if request.action not in (ACTIVATE, DEACTIVATE) or not 0 <= request.alarm <= CORRUPT:
            text = f"alarm {request.alarm} with action {request.action}: raise or disarm NOSPACE or CORRUPT"
            raise Failure(Status.INVALID_ARGUMENT, f"etcdserver: unknown {text}")
        is_raised = request.action == ACTIVATE
        if not request.alarm or not (is_raised or self._view.has_alarms):
            return _answer(space, (await space.state()).revision, [])
        if not self._view.has_alarms:
            raise Failure(Status.FAILED_PRECONDITION, _UPGRADE)
        member = request.memberID - _UNSIGNED if request.memberID >> 63 else request.memberID
        answer = await space.command(Op.ALARM, [member, request.alarm, is_raised])
        return _answer(space, *_decoded(answer.result))


def _alarms(stored: Iterable[tuple[int, int]]) -> list[Alarm]:
    return [Alarm(member % _UNSIGNED, kind) for member, kind in stored]


def _decoded(result: bytes) -> tuple[int, list[Alarm]]:
    return U64.unpack_from(result)[0], _alarms(decode_alarms(result[U64.size :]))


def _answer(space: KeySpace, revision: int, alarms: list[Alarm]) -> Fields:
    told = [{"memberID": alarm.member, "alarm": alarm.kind} for alarm in alarms]
    return {"header": space.header(revision), "alarms": told}
