"""The model of a read-write lock. It is modelled as a semaphore: each reader holds one permit, and a writer
holds all permits.

Operations: ``read()`` and ``write()`` → token, ``try_read()`` and ``try_write()`` → token or null,
``downgrade(token)``, ``release(token)``, ``check(token)``, ``expire(token)``; for short histories also
``holders()``.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.calls import Call
from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.semaphore import PermitsModel
from quorate.bench.verify.checker.moves import Effect

ALL_PERMITS: Final = 1 << 32


class ReadWriteModel(PermitsModel):
    def effect(self, call: Call) -> Effect:
        if call.op.endswith(("read", "write")):
            return self._acquire(call, ALL_PERMITS if call.op.endswith("write") else 1)
        return super().effect(call)


KIND: Final = Kind(
    name="read_write_lock",
    operations={
        "read": Shape(0, 0),
        "try_read": Shape(0, 0),
        "write": Shape(0, 0),
        "try_write": Shape(0, 0),
        "downgrade": Shape(1, 1),
        "release": Shape(1, 1),
        "holders": Shape(0, 0, True),
        "check": Shape(1, 1, True),
        "expire": Shape(1, 1),
    },
    model=lambda calls: ReadWriteModel(calls, ALL_PERMITS),
    grants=frozenset({"read", "try_read", "write", "try_write"}),
)
