"""A node shares the room on its disk among the copies that want to come."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import ProtocolError
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.incoming import CAUTION_PERIOD_MS, REQUEST_EXPIRY_MS, IncomingCopies
from quorate.shards.engine.copying.wire import SpaceRequest, Stage, decode_grant, decode_request, decode_room
from quorate.shards.replica.interfaces.room import Room
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.telemetry.counts import Counts

RESERVE = 256


class Receiver:
    """Sizes are in MiB, which makes no difference to the rule."""

    def __init__(self, spare: int) -> None:
        self.context = NodeContext(1, bytes(16), EngineSettings(), Counts())
        self.abandoned: list[int] = []
        self.incoming_copies = IncomingCopies(self.context, abandon_snapshot=self.abandoned.append)
        self.now_ms = 0
        self.has(spare)

    def has(self, spare: int, after_ms: int = 100) -> None:
        self.context.disk.room = Room(spare, RESERVE)
        self.now_ms += after_ms
        self.incoming_copies.tick(self.now_ms)

    def ask(self, group: int, size: int, *, copied: int | None = None, move: int = 0) -> bool | None:
        stage = Stage.MEASURED if copied is None else Stage.STARTED
        return self.incoming_copies.take(
            self.now_ms, 2, SpaceRequest(group, stage, group, move, size, size, copied or 0)
        )


def test_copies_that_fit_only_one_at_a_time_take_turns() -> None:
    node = Receiver(1300)
    assert node.ask(2, 500) and node.ask(2, 500, copied=0)
    assert node.ask(1, 500) is False
    assert node.incoming_copies.lacking_bytes == 500 + 500 + 2 * RESERVE - 1300
    assert node.incoming_copies.report() == ((800, RESERVE, 0), {1: 500})
    node.incoming_copies.forget(2, 2)
    node.has(1300)
    assert node.ask(1, 500)


def test_even_a_small_copy_leaves_room_for_compactions_of_a_large_store() -> None:
    assert not Room(spare=8, reserve=RESERVE, stored=0).missing_bytes(2)
    assert Room(spare=8, reserve=RESERVE, stored=5000).missing_bytes(2) == RESERVE


@pytest.mark.parametrize(("size", "needed"), [(77, 4 * 77), (5000, 1 + 3 * RESERVE)])
def test_rows_that_compress_well_still_need_room_until_they_are_compressed(size, needed) -> None:
    node = Receiver(10)
    assert (
        node.incoming_copies.take(0, 2, SpaceRequest(1, Stage.MEASURED, 1, 0, size, stored=1, copied=0))
        is False
    )
    assert node.incoming_copies.lacking_bytes == needed - 10


def test_a_snapshot_takes_the_room_of_a_move_only_until_that_has_started() -> None:
    for copied, winner in ((None, 1), (0, 2)):
        node = Receiver(1300)
        assert node.ask(2, 500, move=7)
        node.ask(2, 500, move=7, copied=copied)
        assert node.ask(1, 500) == (winner == 1)
        assert node.ask(2, 500, move=7, copied=copied) == (winner == 2)


def test_a_running_copy_needs_room_only_for_its_rest() -> None:
    node = Receiver(1012)
    assert node.ask(1, 500) and node.ask(1, 500, copied=400)
    node.has(100 + RESERVE // 4)
    assert node.ask(1, 500, copied=400) and not node.abandoned


def test_a_copy_that_has_run_out_of_room_does_not_start_again_on_the_same_room_at_once() -> None:
    node = Receiver(1012)
    assert node.ask(1, 500) and node.ask(1, 500, copied=400)
    node.has(150)
    assert node.abandoned == [1] and node.context.disk.wants_room
    for _ in range(CAUTION_PERIOD_MS // 1000):
        assert node.ask(1, 500) is False
        node.has(1012, after_ms=1000)
    assert node.ask(1, 500)


def test_the_room_of_a_sender_that_has_gone_silent_is_free_again() -> None:
    node = Receiver(1012)
    assert node.ask(1, 500) and node.ask(2, 500) is False
    node.has(1012, after_ms=REQUEST_EXPIRY_MS)
    assert node.ask(2, 500)


@pytest.mark.parametrize("decode", [decode_request, decode_grant, decode_room])
@pytest.mark.parametrize("payload", [b"", bytes(17)])
def test_a_malformed_section_is_a_protocol_error(decode, payload) -> None:
    with pytest.raises(ProtocolError):
        decode(payload)
