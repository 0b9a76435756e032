"""Names that hash to a given slot."""

from __future__ import annotations

from functools import cache
from itertools import count

from quorate.router.slots import slot_of_name


@cache
def find_name_in_slot(salt: bytes, slot: int, stem: str) -> str:
    """A name in the default namespace that begins with ``stem`` and hashes to ``slot``. Finding it takes
    about 15 ms."""
    return next(name for n in count() if slot_of_name(salt, "", name := f"{stem}{n}") == slot)
