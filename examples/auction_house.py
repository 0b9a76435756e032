"""A state machine of your own, which the nodes of the cluster run. `auction.py` uses it."""

from __future__ import annotations

import quorate

PATIENCE_S = 10


class AuctionHouse(quorate.StateMachine, version=1):
    """Lots, each with its highest bid. A lot is sold when nobody has bid more for ten seconds."""

    bids = quorate.StateTable()
    timers = quorate.StateTable()

    @quorate.command
    def bid(self, lot: str, who: str, amount: int) -> bool:
        """Bids for a lot. Returns whether this is the highest bid. The first one opens the lot."""
        highest = self.bids.get(lot)
        if highest is not None:
            if lot not in self.timers:
                raise quorate.CommandRefused(f"{lot} is sold to {highest[0]}")
            if amount <= highest[1]:
                return False
            self.cancel(self.timers[lot])
        self.bids[lot] = [who, amount]
        self.timers[lot] = self.after(PATIENCE_S, self.sell, lot)
        self.emit(lot, f"{who} bids {amount}")
        return True

    @quorate.query
    def highest(self, lot: str) -> list[str | int] | None:
        """Returns who has bid the most, and how much."""
        found: list[str | int] | None = self.bids.get(lot)
        return found

    def sell(self, lot: str) -> None:
        del self.timers[lot]
        who, amount = self.bids[lot]
        self.emit(lot, f"sold to {who} for {amount}")
