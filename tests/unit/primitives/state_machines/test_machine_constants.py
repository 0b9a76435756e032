"""No call leaves a change in a constant that its rows share."""

from __future__ import annotations

import importlib
import sys
import threading
import warnings
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

import quorate
from quorate.primitives.types.machine import constants
from quorate.primitives.types.machine.constants import WARN_ELEMENT_COUNT, call_restoring_constants
from quorate.primitives.types.machine.loading import load
from quorate.shards.runtime.process.machine_watchdog import run_machine_watchdog
from tests.helpers.machine_modules import tested as tested

pytestmark = pytest.mark.slow

RULES = """
EMPTY = []
INNER = []
def empty():
    return INNER
"""
SOURCE = """
import collections, dataclasses, enum, functools, types
import quorate, shop_rules
from shop_rules import empty

EMPTY = []
DEFAULTS = {{"items": [], "a": 1, "b": 2}}
PAIR = ({{"deep": [[]]}}, 1)
PROXY = types.MappingProxyType({{"items": []}})
SPACE = types.SimpleNamespace(items=[])
GROWING = collections.defaultdict(list)
CYCLE = [[]]
CYCLE.append(CYCLE)
UNUSED = []

@dataclasses.dataclass(frozen=True, slots=True)
class Slotted:
    items: list
class Plain:
    def __init__(self):
        self.items = []
class Choice(enum.Enum):
    NONE = []
SLOTTED, PLAIN = Slotted([]), Plain()

def closing():
    hidden = []
    return lambda: hidden
closed, bound = closing(), functools.partial(lambda given: given, [])
@functools.cache
def cached():
    return []
def imported():
    from shop_rules import EMPTY
    return EMPTY

class Base(quorate.StateMachine):
    INHERITED = []

class Shop(Base, version=1):
    NAME = "ConstantShop"
    OWN = []
    carts = quorate.StateTable()
    @property
    def shown(self):
        return EMPTY
    @staticmethod
    def static(items=[]):
        return items
    def fill(self, fails, default=[], *, keyword=[]):
        row = self.carts.get("ann", {{}})
        {statement}
        row["items"].append("x")
        seen = list(row["items"])
        if fails:
            raise KeyError
        return seen
    @quorate.command
    def open(self):
        self.carts["ann"] = {{}}
    @quorate.command
    def add(self, fails):
        return self.fill(fails)
    @quorate.command
    def later(self, fails):
        self.after(1, self.fill, fails)
    @quorate.query
    def preview(self, fails):
        return self.fill(fails)
    @quorate.query
    def cart(self):
        return self.carts["ann"]["items"]

class Shop2(Shop, version=2):
    def from_1(self):
        self.fill(False)
"""
PLACES = """EMPTY self.OWN self.INHERITED default keyword self.shown self.static() PAIR[0]["deep"][0]
PROXY["items"] SPACE.items CYCLE[1][0] SLOTTED.items PLAIN.items Choice.NONE.value closed() bound()
imported() empty() shop_rules.EMPTY (lambda:DEFAULTS)()["items"]"""
STATEMENTS = [
    *(f'row["items"] = {place}' for place in PLACES.split()),
    "row.update(DEFAULTS)",
    'row.setdefault("items", EMPTY)',
    'row = self.carts.get("bob", DEFAULTS)',
]


@pytest.fixture
def shop(tmp_path, monkeypatch):
    def imported(statement='row["items"] = EMPTY', more=""):
        (tmp_path / "shop_rules.py").write_text(RULES)
        (tmp_path / "constant_shop.py").write_text(SOURCE.format(statement=statement) + more)
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module("constant_shop")

    yield imported
    for name in ("constant_shop", "shop_rules"):
        del sys.modules[name]


def names_of(machine):
    """The variables of the module that a tested state machine runs."""
    return SimpleNamespace(**machine.kind.fill.__globals__)


@pytest.mark.parametrize("statement", STATEMENTS)
def test_each_call_finds_the_constants_as_they_were(tested, shop, statement):
    module = shop(statement)
    carts = tested(module.Shop)
    # Only what the rows contain at the end of the call is restored.
    for fails in (False, True):
        carts.call("later", fails)
        for run, *arguments in (
            (carts.call, "add", fails),
            (carts.ask, "preview", fails),
            (carts.advance, 1),
            (carts.retry, 1),
        ):
            carts.call("open")
            with pytest.raises(quorate.QuorateError) if fails else nullcontext():
                run(*arguments)
            carts.call("open")
            assert carts.ask("preview", False) == ["x"]
    carts.kind = module.Shop2
    carts.upgrade()
    carts.call("open")
    assert carts.call("add", False) == ["x"]


def test_a_node_stores_the_row_and_restores_the_constant(tested, shop):
    carts = tested(shop().Shop)
    load("constant_shop")
    carts.call("open")
    for _ in range(2):
        assert carts.call("add", False) == carts.ask("cart") == ["x"]


@pytest.mark.parametrize("change", ['row["a"] = True', 'row["a"] = row.pop("a")', "row.clear()"])
def test_an_equal_value_and_another_order_are_undone(tested, shop, change):
    module = shop(f'row = self.carts["bob"] = DEFAULTS; {change}; row = {{"items": []}}')
    carts = tested(module.Shop)
    carts.call("add", False)
    assert repr(names_of(carts).DEFAULTS) == "{'items': [], 'a': 1, 'b': 2}"


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize(
    "removal",
    ['del self.carts["ann"]', 'self.carts.pop("ann")', "self.carts.clear()", 'self.carts["ann"] = {}'],
)
def test_a_constant_is_restored_although_the_call_has_removed_its_row(tested, shop, removal, fails):
    carts = tested(shop(f'row["items"] = EMPTY; {removal}').Shop)
    carts.call("open")
    with pytest.raises(quorate.QuorateError) if fails else nullcontext():
        carts.call("add", fails)
    assert names_of(carts).EMPTY == []


@pytest.mark.parametrize("fails", [False, True])
def test_a_change_that_no_row_shares_stays(tested, shop, fails):
    changes = 'UNUSED.append(1); GROWING[1] = 1; cached().append(1); row["items"] = EMPTY'
    carts = tested(shop(changes).Shop)
    carts.call("open")
    with pytest.raises(quorate.QuorateError) if fails else nullcontext():
        carts.call("add", fails)
    names = names_of(carts)
    assert names.EMPTY == []
    left = [names.UNUSED, list(names.GROWING), names.cached()]
    assert left == [[1]] * 3


def test_the_programs_own_change_stays(tested, shop):
    carts = tested(shop().Shop)
    carts.call("open")
    module = names_of(carts)
    module.EMPTY.append("gift")
    assert carts.call("add", False) == ["gift", "x"]
    assert module.EMPTY == ["gift"]


def test_the_next_call_completes_an_interrupted_restoration(shop, monkeypatch):
    module = shop()

    def interrupt(self):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(constants._Contents, "restore", interrupt)
        call_restoring_constants(module.Shop, lambda: module.EMPTY.append("x"), [module.EMPTY])
    assert call_restoring_constants(module.Shop, lambda: list(module.EMPTY), []) == []


def test_a_node_in_another_thread_sees_no_change(shop):
    module, seen = shop(), []
    looking = module.Shop, lambda: seen.append(list(module.EMPTY)), []
    other = threading.Thread(target=call_restoring_constants, args=looking)

    def call():
        module.EMPTY.append("x")
        other.start()
        other.join(0.1)
        assert other.is_alive()

    with run_machine_watchdog((), handles_signals=False):
        call_restoring_constants(module.Shop, call, [module.EMPTY])
    other.join()
    assert seen == [[]]


@pytest.mark.parametrize(
    ("statement", "table", "warns"),
    [
        ("LARGE", "{at: (at, 1) for at in range(%d)}", True),
        ("pass", "{at: (at, 1) for at in range(%d)}", False),
        ("LARGE", "types.MappingProxyType({at: (at, 1) for at in range(%d)})", False),
    ],
)
def test_only_a_large_constant_that_calls_can_change_is_named_as_a_cost(
    tested, shop, statement, table, warns
):
    module = shop(statement, f"LARGE = {table % WARN_ELEMENT_COUNT}")
    with warnings.catch_warnings(record=True) as found:
        warnings.simplefilter("always")
        tested(module.Shop)
    assert any("most of them in LARGE" in str(one.message) for one in found) == warns


def test_the_other_packages_of_an_installed_project_have_constants_too(tmp_path, monkeypatch, request):
    site = tmp_path / "site-packages"
    (site / "kiosk-1.dist-info").mkdir(parents=True)
    for name, text in {
        "kiosk-1.dist-info/METADATA": "Name: kiosk",
        "kiosk-1.dist-info/RECORD": "kiosk.py,,\nkiosk_rules.py,,",
        "kiosk.py": "import quorate\nfrom kiosk_rules import empty\nfrom kiosk_library import empty as own\n"
        "class Kiosk(quorate.StateMachine, version=1): fill = lambda: (empty().append(1), own().append(1))",
        "kiosk_rules.py": RULES,
        "kiosk_library.py": RULES,
    }.items():
        (site / name).write_text(text)
    monkeypatch.syspath_prepend(site)
    kind = importlib.import_module("kiosk").Kiosk
    names = "kiosk", "kiosk_rules", "kiosk_library"
    request.addfinalizer(lambda: [sys.modules.pop(name) for name in names])
    call_restoring_constants(kind, kind.fill, [sys.modules[name].INNER for name in names[1:]])
    assert [sys.modules[name].INNER for name in names[1:]] == [[], [1]]
