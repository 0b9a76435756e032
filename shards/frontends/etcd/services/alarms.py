"""Implements etcd's alarms. Most alarms are stored in the key space. In addition, a node reports a NOSPACE
alarm while its own disk is full."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_alarms import CORRUPT, NO_SPACE, decode_alarms
from quorate.primitives.wire.records import U64
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.etcd.local_view import LocalView
from quorate.shards.frontends.etcd.space import FIRST_REVISION, KeySpace
from quorate.shards.frontends.etcd.wire.messages import ENUMERATIONS, Fields, Message
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status

GET: Final = 0
ACTIVATE: Final = 1
DEACTIVATE: Final = 2
_UNSIGNED: Final = 1 << 64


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

    def list_active(self) -> list[Alarm]:
        """Returns all active alarms that this node knows of, including the alarm for its own full disk."""
        return self._add_disk_alarm(self.list_stored())

    def list_stored(self) -> list[Alarm]:
        """Returns the alarms stored in the key space, which stay raised until they are disarmed. The alarm
        for this node's full disk is not included."""
        return _to_alarms(self._view.known_state().alarms)

    def _add_disk_alarm(self, alarms: list[Alarm]) -> list[Alarm]:
        disk_alarm = Alarm(int(self._engine.node), NO_SPACE)
        return [*alarms, disk_alarm] if self._engine.disk.shortage and disk_alarm not in alarms else alarms

    async def serve_get(self, space: KeySpace, request: Message) -> Fields:
        """Serves an ``Alarm`` request with the action GET: lists the active alarms."""
        answer = await space.query(QueryOp.ALARMS, [])
        revision, alarms = (FIRST_REVISION, []) if answer is None else _decode_result(answer.result)
        matching = [alarm for alarm in self._add_disk_alarm(alarms) if request.alarm in (0, alarm.kind)]
        return _make_response(space, revision, matching)

    async def change(self, space: KeySpace, request: Message) -> Fields:
        """Serves an ``Alarm`` request with the action ACTIVATE or DEACTIVATE: raises or disarms an alarm."""
        if request.action not in (ACTIVATE, DEACTIVATE) or not 0 <= request.alarm <= CORRUPT:
            text = f"alarm {request.alarm} with action {request.action}: raise or disarm NOSPACE or CORRUPT"
            raise Failure(Status.INVALID_ARGUMENT, f"etcdserver: unknown {text}")
        is_raised = request.action == ACTIVATE
        if not request.alarm:
            return _make_response(space, (await space.state()).revision, [])
        member = request.memberID - _UNSIGNED if request.memberID >> 63 else request.memberID
        answer = await space.command(Op.ALARM, [member, request.alarm, is_raised])
        return _make_response(space, *_decode_result(answer.result))


def _to_alarms(stored: Iterable[tuple[int, int]]) -> list[Alarm]:
    return [Alarm(member % _UNSIGNED, kind) for member, kind in stored]


def _decode_result(result: bytes) -> tuple[int, list[Alarm]]:
    return U64.unpack_from(result)[0], _to_alarms(decode_alarms(result[U64.size :]))


def _make_response(space: KeySpace, revision: int, alarms: list[Alarm]) -> Fields:
    alarm_fields = [{"memberID": alarm.member, "alarm": alarm.kind} for alarm in alarms]
    return {"header": space.header(revision), "alarms": alarm_fields}
