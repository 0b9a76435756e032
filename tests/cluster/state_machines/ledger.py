"""A state machine with annotated methods, values and timers."""

from __future__ import annotations

import enum
import os
from collections import deque
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from functools import cached_property, wraps
from typing import ClassVar, Literal
from uuid import UUID, uuid4

import pydantic

import quorate


class Plan(enum.Enum):
    FREE = "free"
    PAID = "paid"


class Order(pydantic.BaseModel):
    item_id: UUID = pydantic.Field(alias="itemId")
    price: Decimal


@dataclass
class Receipt:
    total: Decimal
    notes: list[str] = field(default_factory=list)


class Refund(Receipt):
    pass


class Deposit(pydantic.BaseModel):
    amount: int


class Withdrawal(pydantic.BaseModel):
    amount: int


class Patch(pydantic.BaseModel):
    kind: Literal["patch"] = "patch"
    id: UUID = pydantic.Field(default_factory=uuid4)
    pid: int = pydantic.Field(default_factory=os.getpid)
    tags: list[str] = pydantic.Field(default_factory=list)
    email: str | None = None
    phone: str | None = None


class Recent(pydantic.BaseModel):
    items: deque[int]


def passing_on(method):
    @wraps(method)
    def wrapper(self, *arguments, **keywords):
        return method(self, *arguments, **keywords)

    return wrapper


class Ledger(quorate.StateMachine, version=1):
    balance = quorate.StateValue(Decimal(100), type=Decimal)
    last = quorate.StateValue(Receipt(Decimal(0)), type=Receipt)
    recent = quorate.StateValue(Recent(items=deque()), type=Recent)
    notes = quorate.StateValue([])
    ticks = quorate.StateValue(0)
    limit = 0
    seen: ClassVar[dict[str, list[str]]] = {"all": []}

    @quorate.command
    def charge(self, price: Decimal, *, count: int = 1) -> Receipt:
        if price * count > self.balance:
            raise quorate.CommandRefused(f"no credit for {price}")
        self.balance -= price * count
        return Receipt(price * count)

    @quorate.command
    @passing_on
    def place(self, order: Order, *tips: Decimal, **fees: Decimal) -> dict[UUID, Decimal]:
        return {order.item_id: order.price + sum(tips) + sum(fees.values())}

    @quorate.command
    def note(self, text: str) -> list[str]:
        self.notes.append(text)
        self.last.notes.append(text)
        return self.notes

    @quorate.command
    def reset(self) -> None:
        del self.notes, self.last

    @quorate.command
    def refuse(self, text: str) -> None:
        raise quorate.CommandRefused(text)

    @quorate.command
    def lose(self, what: str) -> None:
        self.balance = Decimal(0)
        match what:
            case "a new attribute":
                self.spent = 1
            case "a class attribute":
                self.limit += 1
            case "a list of the class":
                self.seen["all"].append(what)
            case "an attribute of a row":
                self.last.discount = 1
            case "maxlen":
                self.recent.items = deque([1], maxlen=3)

    @cached_property
    def doubled(self) -> Decimal:
        return 2 * self.balance

    @quorate.command
    def refund_soon(self, amount: Decimal) -> None:
        self.after(0.001, self.refund, amount, 3)

    def refund(self, amount: Decimal, times: int) -> None:
        self.balance += amount * times

    @quorate.command
    def tick(self, left: int) -> None:
        self.ticks += 1
        if left:
            self.after(0.01, self.tick, left - 1)

    @quorate.command
    def start_badly(self) -> None:
        self.after(1, self.refund, "lots", 1)

    @quorate.query
    def state(self) -> tuple[Decimal, int, Receipt]:
        return self.doubled / 2, self.ticks, self.last

    @quorate.query
    def describe(self, plan: Plan | None, at: datetime, plain: list[str], unannotated) -> list[str]:
        return [type(one).__name__ for one in (plan, at, plain[0], unannotated)]

    @quorate.query
    def options(self, query: str, timeout: int | None = 7, read: bool = False) -> list[object]:
        return [query, timeout, read]

    @quorate.command
    def book(self, entry: Deposit | Withdrawal | None = None, receipt: Receipt | None = None) -> None:
        self.ticks += 1

    @quorate.command
    def boast(self, how: str) -> Receipt:
        self.ticks += 1
        return "much" if how == "text" else Refund(Decimal(1))

    @quorate.query
    def echo_side(self, side: Literal["buy", "sell"] | None) -> str | None:
        return side

    @quorate.query
    def list_set(self, patch: Patch) -> tuple[Patch, list[str]]:
        return patch, sorted(patch.model_fields_set)


class Other(quorate.StateMachine, version=1):
    @quorate.query
    def state(self) -> int:
        return 0
