"""A node limits how many backup transfers it serves at once."""

from __future__ import annotations

from quorate.shards.engine.snapshots.backups import CUT_SILENCE_MS, TRANSFERS_MAX
from tests.helpers.stepped_engines import GROUP, Engines


def test_the_limit_refuses_a_new_transfer_but_no_retry() -> None:
    engines = Engines()
    engines.run(2000)
    backups, driver = engines.leader.snapshots.backups, engines.leader.groups[GROUP]
    pieces: list[bytes] = []

    def ask(transfer: int) -> bool:
        return backups.ask(engines.clock.now_ms, driver, transfer, 0, pieces.append)

    assert all(ask(transfer) for transfer in range(TRANSFERS_MAX))
    assert ask(0)
    engines.run(1000)
    assert not ask(TRANSFERS_MAX)
    assert ask(0)
    assert pieces[TRANSFERS_MAX:] == [pieces[0]]


def test_the_cursors_of_a_cut_stay_only_while_their_client_asks() -> None:
    engines = Engines()
    engines.run(2000)
    backups, driver = engines.leader.snapshots.backups, engines.leader.groups[GROUP]
    heads: list[bytes] = []
    opened = [
        backups.open(engines.clock.now_ms, driver, cut, heads.append) for cut in range(TRANSFERS_MAX + 1)
    ]
    assert opened == [True] * TRANSFERS_MAX + [False]
    engines.run(100)
    assert len(heads) == TRANSFERS_MAX and all(heads)
    later_ms = engines.clock.now_ms + CUT_SILENCE_MS
    assert backups.keep(later_ms, 3)
    backups.tick(later_ms)
    assert [cut for cut in range(TRANSFERS_MAX) if backups.keep(later_ms, cut)] == [3]
