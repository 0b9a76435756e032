"""The model of an election. An election is modelled as a lock: the holder is the leader, and the fencing
token is the term.

Operations: ``campaign([data])`` → term, ``resign(term)``, ``leader()`` → null or an object with ``term``,
``check(term)``, ``expire(term)``.

The following operations select the staged model: ``leadership()``; ``anoint(c)``, ``promote(c)``,
``demote(c)`` and ``evict(c)``, where ``c`` is an object with ``data``; ``attend(term)`` → true, or null if
the leader was deposed. ``attend`` stands for a block of code that runs during the term. That model also
supports ``campaign(data)`` → term, or null if it was evicted, ``resign`` and ``expire``. Candidates must have
different data. An ``attend`` block need not notice that its leader was deposed. A deposed leader leads until
its ``resign`` or ``expire``, which holds from feature level 17 on.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.kind import Kind, Shape
from quorate.bench.verify.checker.models.lock import LockModel, WaitQueueModel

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
        "check": Shape(1, 1, True),
        "expire": Shape(1, 1),
        **_PLAIN,
    },
    model=LockModel,
    grants=frozenset({"campaign"}),
    plain=frozenset(_PLAIN),
    plain_model=WaitQueueModel(),
)
