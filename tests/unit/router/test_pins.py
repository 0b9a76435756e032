"""A command with an unknown outcome pins its lease. ``test_lasting_holds.py`` tests the other outcomes."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.types.machine import machine
from quorate.primitives.types.map.machine import MapMachine, Op
from quorate.primitives.types.sorted_map.machine import SortedMapMachine
from quorate.primitives.wire.records import Answer, Type
from quorate.router.session.calls import Call, CallKind
from quorate.router.session.leasing.pins import must_pin_lease


@pytest.mark.parametrize(
    ("type", "op", "deferred", "may_leave"),
    [
        (machine.MachineMachine.TYPE, machine.Op.CALL, False, True),
        (MapMachine.TYPE, Op.PUT, True, True),
        (SortedMapMachine.TYPE, Op.PUT, True, True),
        (Type.CATALOG, CatalogOp.TRANSACT, True, True),
        (Type.CATALOG, CatalogOp.TRANSACT, False, False),
        (MapMachine.TYPE, Op.PUT, False, False),
        (MapMachine.TYPE, Op.LOCK, True, False),
    ],
)
def test_a_refusal_pins_only_if_an_earlier_copy_may_have_left_something(type, op, deferred, may_leave):
    call, refusal = Call(CallKind.COMMAND, type, op, b"", b""), Answer(Code.DENIED, 0, b"")
    call.deferred, call.sends = deferred, 1
    assert not must_pin_lease(call, refusal)
    call.sends = 2
    assert must_pin_lease(call, refusal) == may_leave
    assert not must_pin_lease(call, Answer(Code.SESSION_LOST, 0, b""))
