"""The soak's state machine with two versions."""

import quorate


class Orders(quorate.StateMachine, version=1):
    """Collects the prices of an order in one row, which a timer later adds to the sales."""

    prices = quorate.StateTable()
    sums = quorate.StateTable()

    @quorate.command
    def add(self, order: int, price: int) -> None:
        if order not in self.prices:
            self.after(2, self.close, order)
        self.prices.setdefault(order, []).append(price)

    def close(self, order: int) -> None:
        self.sums["sales"] = self.sums.get("sales", 0) + sum(self.prices.pop(order))

    @quorate.query
    def total(self) -> int:
        return self.sums.get("sales", 0) + sum(sum(row) for row in self.prices.values())


class Orders2(Orders, version=2):
    """Keeps the total in a row, so a conversion that is skipped or repeated makes it wrong."""

    def from_1(self) -> None:
        self.sums["total"] = self.sums.get("total", 0) + super().total()

    @quorate.command
    def add(self, order: int, price: int) -> None:
        super().add(order, price)
        self.sums["total"] = self.sums.get("total", 0) + price

    @quorate.query
    def total(self) -> int:
        return self.sums.get("total", 0)
