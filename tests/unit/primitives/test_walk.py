"""An iteration over partitions yields each row once and in order, and reads small partitions together."""

from types import SimpleNamespace

import pytest
import trio

from quorate.primitives.handles.gathering import Gathering
from quorate.primitives.handles.handle import LINEARIZABLE
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.reference import Reference, Resolved
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.pages import encode_page


class Port:
    """Partitions with so many rows each, two in a page. A query takes a second of the test's clock."""

    def __init__(self, sizes):
        self.gathering = Gathering()
        self.keys = [[bytes((at, row)) for row in range(size)] for at, size in enumerate(sizes)]

    async def partitions(self, ref):
        ref.resolve(Resolved(PrimitiveId(0, 1), len(self.keys), b""))
        return len(self.keys)

    async def query(self, ref, op, args, body, *, key, partition, read):
        await trio.sleep(1)
        rows = [(key, b"") for key in self.keys[partition] if key > args[0]]
        return SimpleNamespace(result=encode_page(rows, min(2, args[1]), 1000))


async def walked(port, most=None):
    ref = Reference("", "x", 0, None, None)
    walk = PartitionScan(port, ref, 0, lambda key, row: key, values=False, read=LINEARIZABLE, most=most)
    return [key async for key in walk]


@pytest.mark.interpreted
@pytest.mark.parametrize("sizes", [[1] * 40, [0, 2, 5, 1, 0, 3, 3, 1], [5, 5], [0, 0]])
@pytest.mark.parametrize("most", [None, 1, 4])
async def test_each_row_comes_once_and_in_order(sizes, most, autojump_clock):
    port = Port(sizes)
    assert await walked(port, most) == [key for keys in port.keys for key in keys][:most]


@pytest.mark.interpreted
async def test_sixteen_small_partitions_take_two_round_trips(autojump_clock):
    assert len(await walked(Port([1] * 16))) == 16
    assert trio.current_time() == 2
