"""No call of a class with ``version=`` leaves a change in a list or dict outside its tables."""

from __future__ import annotations

import importlib
import sys
import threading
import warnings
from contextlib import nullcontext

import pytest

import quorate
import quorate.testing
from quorate.primitives.types.machine import machine_constants, machine_loading
from quorate.primitives.types.machine.constants import ELEMENTS_MANY, restoring
from quorate.shards.runtime.process.machine_watchdog import watching_machines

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
            del row["items"]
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
PROXY["items"] SPACE.items GROWING[1] CYCLE[1][0] SLOTTED.items PLAIN.items Choice.NONE.value closed() bound()
cached() imported() empty() shop_rules.EMPTY (lambda:DEFAULTS)()["items"]"""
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

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The source check sees some of these changes.
        yield imported
    for name in ("constant_shop", "shop_rules"):
        del sys.modules[name]
    for version in (1, 2):
        machine_loading.CLASSES.pop(("ConstantShop", version), None)


@pytest.mark.parametrize("statement", STATEMENTS)
def test_each_call_finds_the_constants_as_they_were(shop, statement):
    module = shop(statement)
    carts = quorate.testing.machine(module.Shop)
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


def test_a_node_stores_the_row_and_restores_the_constant(shop):
    carts = quorate.testing.machine(shop().Shop)
    machine_loading.load("constant_shop")
    carts.call("open")
    for _ in range(2):
        assert carts.call("add", False) == carts.ask("cart") == ["x"]


@pytest.mark.parametrize("change", ['row["a"] = True', 'row["a"] = row.pop("a")', "row.clear()"])
def test_an_equal_value_and_another_order_are_undone(shop, change):
    module = shop(f'row = DEFAULTS; {change}; row = {{"items": []}}')
    quorate.testing.machine(module.Shop).call("add", False)
    assert repr(module.DEFAULTS) == "{'items': [], 'a': 1, 'b': 2}"


def test_the_programs_own_change_stays(shop):
    module = shop()
    carts = quorate.testing.machine(module.Shop)
    module.EMPTY.append("gift")
    assert carts.call("add", False) == ["gift", "x"]
    assert module.EMPTY == ["gift"]


def test_the_next_call_completes_an_interrupted_restoration(shop, monkeypatch):
    module = shop()

    def interrupt(self):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(machine_constants._Contents, "restore", interrupt)
        restoring(module.Shop, lambda: module.EMPTY.append("x"))
    assert restoring(module.Shop, lambda: list(module.EMPTY)) == []


def test_a_node_in_another_thread_sees_no_change(shop):
    module, seen = shop(), []
    other = threading.Thread(target=restoring, args=(module.Shop, lambda: seen.append(list(module.EMPTY))))

    def call():
        module.EMPTY.append("x")
        other.start()
        other.join(0.1)
        assert other.is_alive()

    with watching_machines((), handles_signals=False):
        restoring(module.Shop, call)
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
def test_only_a_large_constant_that_calls_can_change_is_named_as_a_cost(shop, statement, table, warns):
    module = shop(statement, f"LARGE = {table % ELEMENTS_MANY}")
    with warnings.catch_warnings(record=True) as found:
        warnings.simplefilter("always")
        quorate.testing.machine(module.Shop)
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
    restoring(kind, kind.fill)
    assert [sys.modules[name].INNER for name in names[1:]] == [[], [1]]
