"""Calls with very many elements cost the client no more for each than smaller ones."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from quorate.primitives.handles.gathering import Gathering
from quorate.primitives.types.list.handle import List
from quorate.primitives.types.map.handle import Map
from quorate.primitives.types.set.handle import Set
from quorate.primitives.wire.ids import Revision
from quorate.primitives.wire.records import U32, Answer


class Immediate:
    """A port that answers everything at once."""

    gathering = Gathering()

    def clock_seconds(self) -> float:
        return 0.0

    async def command(self, *_: Any, **__: Any) -> Answer:
        """Done."""
        return Answer(0, Revision(1), U32.pack(1))

    async def spread(self, _: Any, keys: Sequence[bytes], **__: Any) -> list[tuple[int, list[int]]]:
        """All in one partition."""
        return [(0, list(range(len(keys))))]


async def seconds(count: int) -> float:
    """Processor time for each element."""
    port: Any = Immediate()
    items = {at.to_bytes(4, "big"): b"" for at in range(count)}
    began = time.process_time()
    await List(port, "", "l").extend(items.keys())
    await Map(port, "", "m").put_many(items)
    await Set(port, "", "s").add_all(items)
    return (time.process_time() - began) / count


async def test_the_time_for_an_element_does_not_grow_with_their_number() -> None:
    """Other processes can add to the CPU time of one attempt. Quadratic work shows in all of them."""
    ratios: list[float] = []
    while not ratios or ratios[-1] >= 2.5:
        assert len(ratios) < 5, ratios
        ratios.append(await seconds(250_000) / await seconds(25_000))
