"""The soak's state machine that is not deterministic. The operator deploys it under load."""

import os
import random
import time
import uuid

import quorate


class Lottery(quorate.StateMachine, version=1):
    tickets = quorate.StateTable()
    sums = quorate.StateTable()

    @quorate.command
    def draw(self) -> int:
        ticket, prize = str(uuid.uuid4()), random.randrange(10**9)
        self.tickets[ticket] = {"prize": prize, "at": time.time(), "process": os.getpid()}
        self.after(random.uniform(1, 5), self.pay, ticket)
        return prize

    def pay(self, ticket: str) -> None:
        self.sums["paid"] = self.sums.get("paid", 0) + self.tickets.pop(ticket)["prize"]
        self.sums["salt"] = os.urandom(8)

    @quorate.query
    def total(self) -> int:
        return self.sums.get("paid", 0) + sum(row["prize"] for row in self.tickets.values())
