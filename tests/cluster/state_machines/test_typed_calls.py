"""One table of behaviours holds for ``quorate.testing.machine`` and for a node."""

from __future__ import annotations

import json
import os
from datetime import datetime
from decimal import Decimal
from itertools import count
from uuid import UUID

import pytest

import quorate
import quorate.testing
from tests.cluster.state_machines.ledger import Ledger, Order, Other, Patch, Plan, Receipt, Refund, Withdrawal
from tests.helpers import devprocess
from tests.helpers.devprocess import ROOT
from tests.helpers.machine_modules import forgetting_classes
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
NUMBERS = count()
ITEM = UUID(int=7)
NEW = (Decimal(100), 0, Receipt(Decimal(0)))


@pytest.fixture(scope="module")
def cluster():
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(ROOT)
        with quorate.testing.cluster(
            1, groups=1, machines=["tests.cluster.state_machines.ledger"]
        ) as running:
            yield running


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.blocking_client() as client:
        yield client


@pytest.fixture(params=["in memory", "on a node"])
def ledger(request):
    if request.param == "on a node":
        yield request.getfixturevalue("client").machine(f"ledger {next(NUMBERS)}", kind=Ledger)
    else:
        with forgetting_classes():
            yield quorate.testing.machine(Ledger)


def let_timers_run(ledger, state):
    if isinstance(ledger, quorate.testing.TestedMachine):
        ledger.advance(1)
        assert ledger.ask(Ledger.state) == state
    else:
        wait_until(lambda: ledger.ask(Ledger.state) == state)


def test_a_method_gets_and_returns_its_annotated_types(ledger):
    assert ledger.call(Ledger.charge, Decimal(5), count=3) == Receipt(Decimal(15))
    order = Order(itemId=ITEM, price=Decimal("0.25"))
    assert ledger.call(Ledger.place, order, Decimal(1), Decimal(2), post=Decimal(4)) == {
        ITEM: Decimal("7.25")
    }
    assert ledger.call(Ledger.place, order=order) == {ITEM: Decimal("0.25")}
    assert ledger.ask(Ledger.state) == (Decimal(85), *NEW[1:])


def test_only_annotations_that_are_not_plain_convert(ledger):
    arguments = Plan.PAID, datetime.fromisoformat("2027-01-01"), [Decimal(1)], Decimal(1)
    assert ledger.ask(Ledger.describe, *arguments) == ["Plan", "datetime", "str", "str"]


def test_a_name_gives_a_plain_result_and_leaves_plain_arguments_unchecked(ledger):
    assert ledger.call("note", "1") == ["1"] and ledger.ask("options", 1)[0] == 1
    assert ledger.call("charge", "0.25", count=4) == {"total": "1.00", "notes": []}


def test_a_new_state_machine_answers_from_its_defaults(ledger):
    assert ledger.ask(Ledger.state) == NEW
    assert ledger.ask("state") == ["100", 0, {"total": "0", "notes": []}]
    with pytest.raises(quorate.CallMismatch, match="no query 'stat'"):
        ledger.ask("stat")


@pytest.mark.parametrize(
    ("method", "arguments", "keywords", "text"),
    [
        ("charge_more", [], {}, "no command 'charge_more'"),
        (Ledger.state, [], {}, "no command 'state'"),
        (Ledger.charge, [], {}, "missing a required argument: 'price'"),
        (Ledger.charge, [1, 2], {}, "too many positional"),
        (Ledger.charge, [1], {"times": 2}, "unexpected keyword argument 'times'"),
        (Ledger.charge, [1], {"count": "3"}, "cannot take the text '3' as count"),
        (Ledger.note, [1001], {}, "cannot take 1001 as text"),
        (Ledger.book, [Withdrawal(amount=1)], {}, "Withdrawal, and would be read as Deposit"),
        ("book", [], {"receipt": Refund(Decimal(1))}, "Refund, and would be read as Receipt"),
        (Ledger.charge, ["five"], {}, "cannot take this price, because it does not fit type=Decimal"),
        (Ledger.place, [{"itemId": "7", "price": 1}], {}, "cannot take this order.*itemId"),
        (Ledger.place, [{"itemId": str(ITEM), "price": 1, "gift": True}], {}, "would drop the field 'gift'"),
    ],
)
def test_a_call_that_does_not_fit_is_told_from_a_refusal(ledger, method, arguments, keywords, text):
    with pytest.raises(quorate.CallMismatch, match=f"{text}[^\ufffd]*$"):
        ledger.call(method, *arguments, **keywords)
    assert ledger.ask(Ledger.state) == NEW


@pytest.mark.parametrize("text", ["no credit", "Ledger has no command 'x'", "\xff", "\ufffd"])
def test_no_refusal_of_the_class_looks_like_a_mismatch(ledger, text):
    with pytest.raises(quorate.CommandRefused) as refused:
        ledger.call(Ledger.refuse, text)
    assert (type(refused.value), str(refused.value)) == (quorate.CommandRefused, text)


def test_a_value_keeps_changes_in_place_and_its_default_stays_fresh(ledger):
    for _ in range(2):
        assert ledger.call(Ledger.note, "a") == ["a"]
        assert ledger.call(Ledger.note, "b") == ["a", "b"]
        assert ledger.ask(Ledger.state)[2].notes == ["a", "b"]
        ledger.call(Ledger.reset)


@pytest.mark.parametrize(
    ("what", "remedy"),
    [
        ("a new attribute", "spent = quorate.StateValue"),
        ("a class attribute", "limit = quorate.StateValue"),
        ("a list of the class", "seen = quorate.StateValue"),
        ("an attribute of a row", "discount.* would be lost: declare it as a field"),
        ("maxlen", "maxlen.* would be lost: trim the deque"),
    ],
)
def test_a_command_that_would_lose_state_fails_whole(ledger, what, remedy):
    with pytest.raises(quorate.QuorateError, match=remedy):
        ledger.call(Ledger.lose, what)
    assert ledger.ask(Ledger.state) == NEW and Ledger.seen == {"all": []}


def test_a_timer_gets_its_annotated_types(ledger):
    ledger.call(Ledger.refund_soon, Decimal(5))
    let_timers_run(ledger, (Decimal(115), *NEW[1:]))


def test_a_timer_that_could_not_run_is_refused_at_once(ledger):
    with pytest.raises(quorate.QuorateError, match="refund cannot take this amount") as failed:
        ledger.call(Ledger.start_badly)
    assert type(failed.value) is quorate.QuorateError


def test_a_repeating_timer_fires_at_each_due_time(ledger):
    ledger.call(Ledger.tick, 5)
    let_timers_run(ledger, (NEW[0], 6, NEW[2]))


@pytest.mark.parametrize("timeout", [0, None])
def test_a_methods_parameter_goes_before_an_option_of_the_call(ledger, timeout):
    assert ledger.ask(Ledger.options, query="q", timeout=timeout, read=True) == ["q", timeout, True]
    assert ledger.ask("options", "q", timeout=timeout) == ["q", timeout, False]
    assert ledger.ask(Ledger.options, "q") == ["q", 7, False]


@pytest.mark.parametrize("how", ["text", "a subclass"])
def test_a_result_that_would_not_come_back_equal_fails_its_command(ledger, how):
    with pytest.raises(quorate.QuorateError, match="boast cannot return this"):
        ledger.call(Ledger.boast, how)
    assert ledger.ask(Ledger.state) == NEW


def test_a_model_arrives_with_the_senders_defaults_and_the_same_fields_set(ledger):
    patch = Patch(email=None)
    assert patch.pid == os.getpid()
    assert ledger.ask(Ledger.list_set, patch) == (patch, ["email"])


def test_a_literal_takes_only_its_values(ledger):
    assert ledger.ask(Ledger.echo_side, "buy") == "buy" and ledger.ask(Ledger.echo_side, None) is None
    for method in (Ledger.echo_side, "echo_side"):
        with pytest.raises(quorate.CallMismatch, match=r"cannot take this side.*Buy"):
            ledger.ask(method, "Buy")


@pytest.mark.parametrize("method", [Other.state, Ledger.refund, None])
def test_only_a_marked_method_of_the_class_is_sent(ledger, method):
    with pytest.raises(TypeError, match="is no method"):
        ledger.ask(method)


def test_a_query_creates_nothing_and_needs_a_class(client):
    assert (
        client.machine("unused", kind=Ledger).ask(Ledger.state, read=quorate.Stale(1), timeout=GUARD_S) == NEW
    )
    nameless = client.machine("unused")
    assert not nameless.exists() and nameless.ask("state") is None
    with pytest.raises(quorate.CallMismatch, match="open it with kind"):
        nameless.ask(Ledger.state)
    with pytest.raises(quorate.UpgradeNeeded, match="Legder"):
        client.machine("unused", kind="Legder").ask("state")


async def test_the_async_client_makes_typed_calls(cluster):
    async with cluster.client() as client:
        ledger = client.machine("async", kind=Ledger)
        assert await ledger.call(Ledger.charge, price=Decimal(2)) == Receipt(Decimal(2))
        assert await client.machine("async").ask(Ledger.options, "q", 1, True, read=quorate.Stale(9)) == [
            "q",
            1,
            True,
        ]


def test_the_shell_passes_a_number_for_a_decimal_but_not_for_text(cluster):
    def call(*words):
        return devprocess.quorate("machine", "call", "shell", *words, "--kind=Ledger", url=cluster.url)

    assert json.loads(call("charge", "0.25").stdout)["total"] == "0.25"
    assert """write '"1001"'""" in call("note", "1001").stderr
    assert json.loads(call("note", '"1001"').stdout) == ["1001"]
