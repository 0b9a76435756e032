"""Alarms of an etcd key space stop what they stop in etcd, until they are disarmed."""

from __future__ import annotations

import pytest

from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_alarms import ALARMS_MAX, CORRUPT, NO_SPACE, decode_alarms
from quorate.primitives.types.etcd.wire import EtcdDelete, EtcdPut, Refused
from tests.helpers.etcd_key_space import KeySpace


def test_no_space_refuses_puts_and_grants_until_the_last_alarm_is_disarmed() -> None:
    space = KeySpace()
    space.put(b"a")
    space.done(Op.GRANT, 7, 60)
    for member in (1, -1, 1):
        space.done(Op.ALARM, member, NO_SPACE, True)
    space.group.reload()
    assert decode_alarms(space.ask(QueryOp.ALARMS)[8:]) == [(1, NO_SPACE), (-1, NO_SPACE)]
    space.done(Op.ALARM, 1, NO_SPACE, False)
    for refused in (
        lambda: space.put(b"b"),
        lambda: space.run(EtcdDelete(b"a"), EtcdPut(b"b", b"")),
        lambda: space.done(Op.GRANT, 8, 60),
    ):
        with pytest.raises(Refused, match="database space exceeded"):
            refused()
    assert space.keys() == [b"a"]
    space.done(Op.COMPACT, space.run(EtcdDelete(b"a"))[0])
    space.done(Op.RENEW, 7)
    space.done(Op.REVOKE, 7)
    assert decode_alarms(space.done(Op.ALARM, -1, NO_SPACE, False)[8:]) == [(-1, NO_SPACE)]
    assert decode_alarms(space.done(Op.ALARM, -1, NO_SPACE, False)[8:]) == []
    assert space.put(b"b") == 4, "alarms take no revision"


def test_corrupt_refuses_all_changes_but_renewals() -> None:
    space = KeySpace()
    space.put(b"a")
    space.done(Op.GRANT, 7, 60)
    space.done(Op.ALARM, 1, CORRUPT, True)
    for refused in (
        lambda: space.put(b"b"),
        lambda: space.run(EtcdDelete(b"a")),
        lambda: space.done(Op.COMPACT, 2),
        lambda: space.done(Op.REVOKE, 7),
    ):
        with pytest.raises(Refused, match="corrupt cluster"):
            refused()
    space.done(Op.RENEW, 7)
    assert space.keys() == [b"a"]


def test_alarms_cannot_pile_up() -> None:
    space = KeySpace()
    for member in range(ALARMS_MAX):
        space.done(Op.ALARM, member, NO_SPACE, True)
    with pytest.raises(Refused, match="too many requests"):
        space.done(Op.ALARM, ALARMS_MAX, NO_SPACE, True)
    space.done(Op.ALARM, 0, NO_SPACE, False)
