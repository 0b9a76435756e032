"""State machines that users write, and ``quorate.testing.machine``."""

from __future__ import annotations

import textwrap
from itertools import islice

import pytest

import quorate
from quorate.primitives.errors import CommandRefused, ConfigMismatch, QuorateError
from quorate.primitives.types.machine.loading import CLASSES, BadMachine, load
from quorate.primitives.types.machine.machine import MachineMachine
from quorate.primitives.wire.codec import encode_value
from tests.helpers.machine_modules import module as module
from tests.helpers.machine_modules import tested as tested

pytestmark = pytest.mark.slow


class Auction(quorate.StateMachine, version=1):
    bids = quorate.StateTable()
    bidders = quorate.StateTable()
    timers = quorate.StateTable()

    @quorate.command
    def bid(self, item: str, amount: int) -> bool:
        if amount <= 0:
            raise quorate.CommandRefused(f"a bid of {amount}")
        if amount <= self.bids.get(item, 0):
            return False
        self.bids[item] = amount
        self.bidders[self.session] = item
        self.hold()
        self.emit(item, amount)
        self.timers[item] = self.after(60, self.close, item)
        return True

    @quorate.command
    def keep_open(self, item: str) -> None:
        self.cancel(self.timers.pop(item, b""))

    @quorate.command
    def flood(self) -> None:
        for number in range(1001):
            self.bids[number] = 1

    @quorate.query
    def itself(self) -> object:
        return self

    @quorate.command
    def by_number(self) -> dict[int, str]:
        return {1: "vase"}

    @quorate.command
    def fail(self, item: str) -> None:
        self.bids[item] = 1_000_000
        self.bids["no such item"]

    @quorate.query
    def highest(self, item: str) -> int:
        return self.bids.get(item, 0)

    @quorate.query
    def items(self) -> list[str]:
        return list(self.bids)

    @quorate.query
    def spoil(self) -> None:
        self.bids["vase"] = 0

    def close(self, item: str) -> None:
        self.emit(item, "sold")
        self.bids.pop(item)

    def session_ended(self, session: int) -> None:
        self.bids.pop(self.bidders.pop(session), None)


class DoublingAuction(Auction, version=2):
    @quorate.command
    def bid(self, item: str, amount: int) -> bool:
        return super().bid(item, 2 * amount)

    def from_1(self) -> None:
        for item, amount in list(self.bids.items()):
            self.bids[item] = 2 * amount


def test_a_command_changes_tables_and_a_query_reads_them(tested) -> None:
    auction = tested(Auction)
    assert auction.ask("highest", "vase") == 0
    assert auction.call("bid", "vase", 5) is True
    assert auction.call("bid", "vase", 5) is False
    assert auction.call("bid", "lamp", 3) is True
    assert auction.ask("highest", "vase") == 5
    assert auction.ask("items") == ["lamp", "vase"]
    assert auction.events == [("vase", 5), ("lamp", 3)]


def test_a_command_that_fails_changes_nothing_and_says_why(tested) -> None:
    auction = tested(Auction)
    with pytest.raises(CommandRefused, match="a bid of -1"):
        auction.call("bid", "vase", -1)
    with pytest.raises(QuorateError, match=r"KeyError in Auction\.fail$"):
        auction.call("fail", "vase")
    with pytest.raises(
        CommandRefused, match="has no command 'close'; its commands are bid, by_number, fail, "
    ):
        auction.call("close", "vase")
    with pytest.raises(CommandRefused, match=r"a query cannot change .*quorate\.command"):
        auction.ask("spoil")
    with pytest.raises(CommandRefused, match="bid was called with 1 arguments; it takes item, amount"):
        auction.call("bid", "vase")
    with pytest.raises(QuorateError, match=r"flood was stopped, .*: more than 1000 rows changed"):
        auction.call("flood")
    with pytest.raises(QuorateError, match="itself cannot return this: "):
        auction.ask("itself")
    assert auction.ask("items") == []


def test_a_result_may_have_numbers_as_keys(tested) -> None:
    assert tested(Auction).call("by_number") == {"1": "vase"}


def test_timers_fire_in_replicated_time_and_a_lost_session_ends_what_it_holds(tested) -> None:
    auction = tested(Auction)
    auction.call("bid", "vase", 5)
    auction.advance(59.999)
    assert auction.ask("highest", "vase") == 5
    auction.advance(0.001)
    assert auction.ask("highest", "vase") == 0
    assert auction.events[-1] == ("vase", "sold")
    other = auction.client()
    other.call("bid", "lamp", 2)
    other.end()
    assert auction.ask("items") == []


def test_a_timer_can_be_cancelled_and_there_may_be_none(tested) -> None:
    auction = tested(Auction)
    auction.call("bid", "vase", 5)
    auction.call("keep_open", "vase")
    auction.call("keep_open", "vase")
    auction.advance(60)
    assert auction.ask("highest", "vase") == 5


def test_the_first_call_with_a_higher_version_upgrades_the_machine(tested) -> None:
    auction = tested(Auction)
    auction.call("bid", "vase", 5)
    auction.kind = DoublingAuction
    with pytest.raises(quorate.UpgradeNeeded):
        auction.ask("highest", "vase")
    auction.kind = Auction
    assert auction.ask("highest", "vase") == 5, "a query does not upgrade"
    auction.kind = DoublingAuction
    assert auction.call("bid", "lamp", 1)
    assert [auction.ask("highest", item) for item in ("vase", "lamp")] == [10, 2]
    auction.kind = Auction
    assert auction.call("bid", "lamp", 2), "older clients use the higher version, too"
    assert auction.ask("highest", "lamp") == 4


def test_a_machine_that_does_not_exist_is_created_only_with_a_class() -> None:
    machine = MachineMachine()
    assert "name its class" in machine.find_config_error(b"")
    assert machine.find_config_error(b"Auction") == ""


class Exhausting(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def run(self, kind: str) -> None:
        self.rows[kind] = 1
        if kind == "recursion":
            again = lambda depth: again(depth + 1)  # noqa: E731
            again(0)
        [kind].__mul__(1 << 59)

    @quorate.command
    def run_later(self, kind: str) -> None:
        self.after(1, self.run, kind)

    @quorate.query
    def count(self) -> int:
        return len(list(self.rows))


@pytest.mark.parametrize(("kind", "error"), [("memory", "MemoryError"), ("recursion", "RecursionError")])
def test_a_call_that_exhausts_memory_or_the_stack_fails_and_the_node_goes_on(
    tested, kind: str, error: str
) -> None:
    exhausting = tested(Exhausting)
    with pytest.raises(QuorateError, match=f"{error} in Exhausting.run"):
        exhausting.call("run", kind)
    exhausting.call("run_later", kind)
    with pytest.raises(QuorateError, match=f"Exhausting.run failed.*{error}"):
        exhausting.advance(1)
    assert exhausting.ask("count") == 0


@pytest.mark.parametrize("future", ["", "from __future__ import annotations"])
def test_a_module_may_have_dataclasses(tested, tmp_path, module, future: str) -> None:
    """They look for their module where Python keeps imported ones."""
    (tmp_path / "orders.py").write_text(
        textwrap.dedent(f"""\
        {future}
        from dataclasses import dataclass, fields
        from typing import ClassVar
        import quorate

        @dataclass(frozen=True)
        class Order:
            LEAST: ClassVar[int] = 1
            number: int

        class Orders(quorate.StateMachine, version=1):
            @quorate.command
            def run(self, number):
                return [Order(number).number, len(fields(Order))]
    """)
    )
    assert load("orders") == ["Orders"]
    assert tested(CLASSES["Orders", 1]).call("run", 5) == [5, 1]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("self.rows['a'] = (1, 2)", ": the value is of type tuple, .*convert it"),
        ("self.rows['a'] = 'x' * 2_000_000", ": a value of 2000005 bytes"),
        ("self.after(1e30, self.run)", ": seconds is above 0"),
        ("self.after(1, print)", ": after.. takes a method of this machine"),
        ("raise ValueError(object())", "$"),
    ],
)
def test_the_caller_learns_what_was_wrong_with_a_key_or_value(tested, module, line: str, reason: str) -> None:
    module("wrong", f"@quorate.command\ndef run(self):\n    {line}\n")
    with pytest.raises(QuorateError, match=rf"\w+ in Wrong\.run{reason}"):
        tested(CLASSES["Wrong", 1]).call("run")


def test_a_machine_that_is_set_up_by_init_is_refused_with_its_place(module) -> None:
    with pytest.raises(BadMachine, match=r"Initial has an __init__.*instead of __init__, declare tables"):
        module("initial", "def __init__(self):\n    self.total = 0\n")
    with pytest.raises(BadMachine, match=r"command\(\) missing .*uncalled\.py, line 6\)"):
        module("uncalled", "@quorate.command()\ndef run(self): pass\n")


class Stock(quorate.StateMachine, version=1):
    prices = quorate.StateTable()

    @quorate.command
    def add(self, first: int) -> None:
        for number in range(first, first + 900):
            self.prices[number] = number

    @quorate.command
    def total(self) -> int:
        return sum(price for _, price in self.prices.items())

    @quorate.query
    def kinds(self) -> list[str]:
        return sorted({type(price).__name__ for _, price in self.prices.items()})


class StockAtOnce(Stock, version=2):
    def from_1(self) -> None:
        self.convert(0)

    def convert(self, first: int) -> None:
        for number, price in list(self.prices.items(first)):
            self.prices[number] = {"price": price}


class StockInParts(StockAtOnce, version=3):
    def from_2(self) -> None:
        pass

    def from_1(self) -> None:
        self.after(0.001, self.convert, 0)

    def convert(self, first: int) -> None:
        part = list(islice(self.prices.items(first), 500))
        for number, price in part:
            self.prices[number] = {"price": price}
        if part:
            self.after(0.001, self.convert, part[-1][0] + 1)


def test_an_upgrade_of_many_rows_is_refused_at_once_and_works_in_parts(tested) -> None:
    stock = tested(Stock)
    for first in range(0, 4500, 900):
        stock.call("add", first)
    with pytest.raises(QuorateError, match=r"total was stopped, and .*: more than 4000 rows read in loops"):
        stock.call("total")
    stock.kind = StockAtOnce
    with pytest.raises(QuorateError, match=r"StockAtOnce\.from_1 was stopped, .*with self\.after"):
        stock.call("add", 0)
    stock.kind = Stock
    assert stock.ask("kinds") == ["int"]
    stock.kind = StockInParts
    stock.call("add", 5400)
    stock.advance(0.001)
    assert stock.ask("kinds") == ["dict", "int"]
    for _ in range(12):
        stock.advance(0.001)
    assert stock.ask("kinds") == ["dict"]


class Failing(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def start(self) -> None:
        self.hold()
        self.after(1, self.end)

    @quorate.command
    def lose(self) -> None:
        self.rows["no such row"]

    def end(self) -> None:
        self.rows["a"] = 1
        self.rows["no such row"]

    def session_ended(self, session: int) -> None:
        raise ValueError("nothing to end")


class FailingLater(Failing, version=2):
    def from_1(self) -> None:
        self.rows["no such row"]


def test_an_error_in_a_timer_or_hook_reaches_the_test(tested) -> None:
    failing = tested(Failing)
    other = failing.client()
    other.call("start")
    with pytest.raises(QuorateError, match=r"Failing\.end failed, line \d+, .* KeyError: ") as caught:
        failing.advance(1)
    assert isinstance(caught.value.__cause__, KeyError)
    failing.advance(1)
    with pytest.raises(QuorateError, match=r"session_ended failed.*nothing to end"):
        other.end()
    with pytest.raises(QuorateError, match=r"KeyError in Failing\.lose") as caught:
        failing.call("lose")
    assert isinstance(caught.value.__cause__, KeyError)
    failing.kind = FailingLater
    with pytest.raises(QuorateError, match=r"KeyError in FailingLater\.from_1"):
        failing.call("start")


def test_a_call_that_names_another_class_or_only_a_version_is_refused(tested) -> None:
    """Otherwise it could name a version that this machine's class does not have, and end every node."""
    auction = tested(Auction)
    caller = auction.client()
    for name, version in (("Other", 7), ("", 7), ("Other", 0)):
        with pytest.raises(ConfigMismatch, match="of the class Auction"):
            caller._send(
                auction._primitive,
                type=MachineMachine.TYPE,
                op=1,
                args=[name, version, "bid"],
                body=encode_value(["vase", 5]),
            )
    assert auction.ask("items") == []
