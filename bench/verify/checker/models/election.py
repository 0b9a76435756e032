"""An election: a lock whose holder leads, and whose tokens are terms."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.lock import LineModel, LockModel

_PLAIN: Final = {
    **dict.fromkeys(("anoint", "promote", "demote", "evict", "attend"), Shape(1, 1)),
    "leadership": Shape(0, 0, True),
}

KIND: Final = Kind(
    name="election",
    operations={
        "campaign": Shape(0, 1),
        "resign": Shape(1, 1),
        "leader": Shape(0, 0, True),
        "expire": Shape(1, 1),
        **_PLAIN,
    },
    model=LockModel,
    grants=frozenset({"campaign"}),
    plain=frozenset(_PLAIN),
    plain_model=LineModel(),
)
