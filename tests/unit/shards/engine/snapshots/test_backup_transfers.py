"""A node limits how many backup transfers it serves at once."""

from __future__ import annotations

from quorate.shards.engine.snapshots.backups import TRANSFERS_MAX
from tests.helpers.by_snapshot import GROUP, Engines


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
