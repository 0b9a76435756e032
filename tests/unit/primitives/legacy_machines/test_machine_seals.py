"""A seal changes with the source that a version can run, and with nothing else."""

import hashlib
import importlib
import os
import subprocess
import sys

import pytest

from quorate.primitives.types.machine.legacy.loading import NEW_FEATURES, SEALS, load_copy
from quorate.primitives.types.machine.loading import CLASSES, OLD_CLASSES, BadMachine
from quorate.shards.replica.system.seals import diff_seals

pytestmark = pytest.mark.slow

MAIN = """
import dataclasses, enum
from math import floor
import quorate
import sealed.rules
from sealed_space import far
from . import tax
from .near import near
from .stars import *

LIMIT = 3
RATES = {"a": 1.5}
RATES["b"] = 2
RATES.update(c=3)
STEPS = []

def step(function):
    STEPS.append(function)

@step
def first():
    return "step"

class Colour(enum.Enum):
    RED = "red"

@dataclasses.dataclass
class Order:
    who: str

def helper(a, /, *rest, b=None, **more):
    total = [one for one in rest if one is not ...]
    match a:
        case {"k": [0, *_]} | None | False:
            return f"é{a!r:>{b}} {{x}}" "y" f"{total=}{b:}{b:.2f}", b"z", lambda: -0.0

class Base:
    SIZE = 7

class Sealed(Base, quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def place(self, who):
        from .late import late
        found = round(floor(LIMIT)), RATES, STEPS, Colour.RED, Order(who), helper(1)
        return found, sealed.rules.rule(), near(), starred(), late(), tax(), far.FAR
# end
"""
FILES = {
    "sealed/__init__.py": "from .tax import tax\n",
    "sealed/main.py": MAIN,
    "sealed/rules.py": "def rule(): return 11\ndef unused(): return 12\n",
    "sealed/near.py": "def near(): return 13\ndef other(): return 14\n",
    "sealed/stars.py": "def starred(): return 15\n",
    "sealed/late.py": "def late(): return 16\n",
    "sealed/tax.py": "def tax(): return 17\ndef spare(): return 18\n",
    "sealed_space/far.py": "FAR = 19\n",
}
LATER = "class Sealed2(Sealed, version=2):\n    def from_1(self): ...\n"


def forget():
    for name in [name for name in sys.modules if name.startswith("sealed")]:
        del sys.modules[name]
    for known in (CLASSES, OLD_CLASSES, NEW_FEATURES, SEALS):
        for version in (1, 2):
            known.pop(("Sealed", version), None)


@pytest.fixture
def seal(tmp_path_factory, monkeypatch):
    """Loads the project from a new directory, after an edit."""

    def loaded(old="", new="", files=FILES, module="sealed.main"):
        assert any(old in text for text in files.values())
        forget()
        folder = tmp_path_factory.mktemp("project")
        for name, text in files.items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_bytes(text.replace(old, new).encode())
        monkeypatch.syspath_prepend(folder)
        load_copy(module)
        return SEALS["Sealed", 1]

    yield loaded
    forget()


def test_seals_are_the_same_in_every_release_and_on_every_python(seal):
    """Clusters store them. If this fails, nodes would refuse to start after an upgrade."""
    assert seal() == {
        "": "sealed.main",
        "sealed.late.late": "b70e21b2a3d0",
        "sealed.main.Base": "073b313344a9",
        "sealed.main.Colour": "812bd8ed3912",
        "sealed.main.LIMIT": "2de4639e19af",
        "sealed.main.Order": "984241dd96c0",
        "sealed.main.RATES": "34019084ef69",
        "sealed.main.STEPS": "c88b338221be",
        "sealed.main.Sealed": "53def75c5538",
        "sealed.main.dataclasses": "167581daced7",
        "sealed.main.enum": "f3ebea48a05f",
        "sealed.main.far": "83903da4de9a",
        "sealed.main.first": "363f1e9eb1aa",
        "sealed.main.floor": "437992c01811",
        "sealed.main.helper": "89461370298c",
        "sealed.main.near": "ed3c254a8ec8",
        "sealed.main.quorate": "52a4a0939587",
        "sealed.main.sealed": "c9d0036bed67",
        "sealed.main.starred": "0db11b5a4c59",
        "sealed.main.step": "637faeef70fb",
        "sealed.main.tax": "7d96438dda4f",
        "sealed.near.near": "56abc062065e",
        "sealed.rules.rule": "975f7bf6e159",
        "sealed.stars.starred": "7a816daa38b7",
        "sealed.tax.tax": "349d0f3cafb1",
        "sealed_space.far.FAR": "7ba76772cfbb",
    }


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("# end", LATER),
        ("# end", "def total(): ...\ndef one(): ...\nwho = 1"),
        ("# end", "if __name__ == '__main__':\n    LIMIT = 4\n    RATES.clear()"),
        ("# end", "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from other import Order"),
        ("# end", "@dataclasses.dataclass\nclass Other: ...\n__all__ = ['Sealed']\nLatest = Sealed"),
        ("# end", "import sealed.near, quorate.testing\nfrom string import *"),
        ("import dataclasses, enum", "import enum, json\nimport dataclasses"),
        ("import floor", "import ceil, floor"),
        ("from .near", "from sealed.near"),
        ("from .tax import tax", "from . import rules\nfrom .tax import tax"),
        ("LIMIT = 3", "LIMIT: int = (\n    0x3  # a comment\n)"),
        ("SIZE = 7", "SIZE: int = 7"),
        ("rows =", "rows: quorate.StateTable ="),
        ("found =", "found: tuple ="),
        ("# end", "MORE = {**RATES}\nMORE['a'] = 2"),
        ("(self, who):", "(self, who: str) -> tuple:\n        'A docstring.'"),
        ('"red"', "u'r' 'ed'"),
        ("\n", "\r\n"),
        ("return 12", "return 0"),
        ("return 18", "return 0"),
    ],
)
def test_an_edit_that_a_version_cannot_run_keeps_its_seal(seal, old, new):
    assert seal() == seal(old, new)


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        ("LIMIT = 3", "LIMIT = 3.0", "sealed.main.LIMIT"),
        ("# end", "if True:\n    LIMIT += 1", "sealed.main.LIMIT"),
        ('"b"] = 2', '"b"] = 0', "sealed.main.RATES"),
        ("c=3", "c=4", "sealed.main.RATES"),
        ('"step"', '"other"', "sealed.main.STEPS"),
        ('"red"', '"rot"', "sealed.main.Colour"),
        ("who: str", "who: str\n    express: bool", "sealed.main.Order"),
        ("who: str", "who: dataclasses.InitVar[str]", "sealed.main.Order"),
        ("who: str", "who: str | None", "sealed.main.Order"),
        ("# end", "ALIAS = RATES\nALIAS['a'] = ALIAS", "sealed.main.RATES"),
        ("b=None", "b=0", "sealed.main.helper"),
        ("| None | False", "| None | None", "sealed.main.helper"),
        (".2f", ".3f", "sealed.main.helper"),
        ("SIZE = 7", "SIZE = 8", "sealed.main.Base"),
        ("# end", "Sealed.SIZE = 8", "sealed.main.Sealed"),
        ("# end", "def round(x): ...", "sealed.main.round"),
        ("import floor", "import ceil as floor", "sealed.main.floor"),
        ("import near", "import other as near", "sealed.main.near"),
        ("return 11", "return 0", "sealed.rules.rule"),
        ("return 13", "return 0", "sealed.near.near"),
        ("return 15", "return 0", "sealed.stars.starred"),
        ("return 16", "return 0", "sealed.late.late"),
        ("return 17", "return 0", "sealed.tax.tax"),
        ("FAR = 19", "FAR = 0", "sealed_space.far.FAR"),
    ],
)
def test_an_edit_that_a_version_can_run_is_named(seal, old, new, name):
    assert name in diff_seals(seal(), seal(old, new))


@pytest.mark.parametrize(
    ("head", "name"),
    [
        ("class Line: n = 21\nclass Used(dict): lines: list[Line]", "Line"),
        ("class Line: n = 21\nclass Used(dict): lines: 'list[Line]'", "Line"),
        ("Used = {'a': {}}\nCOPY = Used.copy()\nCOPY['a']['n'] = 21", "Used"),
        ("class Used: RATES = []\nclass Next(Used): ...\nNext.RATES += [21]", "Used"),
        ("class Used:\n ALL = []\n def __init_subclass__(c): c.ALL.append(c)\nclass A(Used): n = 21", "A"),
    ],
)
def test_an_indirect_edit_is_named(seal, head, name):
    source = f"import quorate\n{head}\nclass Sealed(quorate.StateMachine, version=1): use = lambda _: Used"
    files = FILES | {"sealed/main.py": source}
    assert diff_seals(seal(files=files), seal("21", "22", files)) == [f"sealed.main.{name}"]


def test_an_installed_project_is_sealed_with_all_its_packages_but_no_library(seal, tmp_path, monkeypatch):
    site = tmp_path / "site-packages"
    (site / "shop-1.dist-info").mkdir(parents=True)
    for name, text in {
        "shop-1.dist-info/METADATA": "Name: shop",
        "shop-1.dist-info/RECORD": "sealed_shop.py,,\nsealed_fees.py,,",
        "sealed_shop.py": "import quorate, sealed_fees, sealed_library\n"
        "class Sealed(quorate.StateMachine, version=1): FEE = sealed_fees.FEE + sealed_library.FEE",
        "sealed_fees.py": "FEE = 1",
        "sealed_library.py": "FEE = 1",
    }.items():
        (site / name).write_text(text)
    monkeypatch.syspath_prepend(site)
    assert [name for name in seal(module="sealed_shop") if "FEE" in name] == ["sealed_fees.FEE"]


def test_a_methods_import_gets_the_code_that_was_sealed(seal):
    seal()
    assert sys.modules["sealed.late"].late() == 16


def test_a_version_must_stay_in_the_module_of_the_previous_one(seal):
    files = FILES | {"sealed/old.py": MAIN, "sealed/main.py": f"from .old import Sealed\n{LATER}"}
    with pytest.raises(BadMachine, match=r"previous version is in sealed\.old: move it"):
        seal(files=files)


def test_a_seal_describes_the_modules_that_the_process_has_imported(seal):
    before, rules = seal(), sys.modules["sealed.rules"]
    with open(rules.__file__, "w") as file:
        file.write("def rule(): ...")
    load_copy("sealed.main")
    assert SEALS["Sealed", 1] == before
    importlib.reload(rules)
    load_copy("sealed.main")
    assert diff_seals(before, SEALS["Sealed", 1]) == ["sealed.rules.rule"]


CORE = """
import dataclasses, functools
TABLE, ALL = {}, []
def register(one):
    ALL.append(one)
    return one
class Plugin:
    KINDS = {}
    def __init_subclass__(cls): cls.KINDS[cls.__name__] = cls
class Registry:
    def __init__(self): self._entries, self._cache = {}, {}
    def add(self, key, one): self._entries[key] = one
    def get(self, key): return self._cache.setdefault(key, self._entries.get(key))
BOOK = Registry()
@functools.singledispatch
def show(one): ...
@dataclasses.dataclass
class Rule:
    n: object
    @functools.cached_property
    def twice(self): return self.n * 2
    def apply(self): return self.n
def times(n): return lambda x: x * n
def memoized(function):
    cache = {}
    return lambda x: cache.setdefault(x, function(x))
class Settings:
    def __init__(self): self.hosts, self.fees = [], []
SETTINGS = Settings()
"""
USER = """
import quorate
from . import core, plugin
class Sealed(quorate.StateMachine, version=1):
    def use(self): return core.TABLE, core.ALL, core.Plugin.KINDS, core.BOOK.get(1), core.show
    def fees(self): return core.SETTINGS.fees
"""
ENTRIES = [
    "@register\ndef f(): return 21",
    "N = 21\n@register\ndef f(): return N",
    "@register\n@functools.cache\ndef f(): return 21",
    "@register\n@memoized\ndef f(x): return 21",
    "if True:\n @register\n def f(): return 21",
    "class A(Plugin): n = 21",
    "@show.register(int)\ndef _(one): return 21",
    "TABLE['k'] = lambda: 21",
    "def f(): return 21\nregister(lambda: f())",
    "def f(): ...\ndef g(): ...\nTABLE[21], TABLE[43 - 21] = f, g",
    "NS = [21]\nALL += [lambda n=n: n for n in NS]",
    "NS = [21]\nALL += [lambda: n for n in NS]",
    "register(times(21))",
    "register(functools.partial(max, 21))",
    "def f(x): return 21\nregister(functools.partial(f, x=1))",
    "register(Rule(21).apply)",
    "class A:\n @classmethod\n def f(cls): return 21\nregister(A.f)",
    "class A:\n class B: n = 21\nregister(A.B)",
    "register(Rule(21))",
    "register(Rule(Rule({'é', 'b', 21})))",
    "class A:\n def f(self): return 21\nregister(A())",
    "class A: __slots__ = ('n',)\nregister(A()).n = 21",
    "class A(dict): n = 21\nregister(A())",
    "class E(enum.Enum): A = 21\nregister(E.A)",
    "E = enum.Enum('E', 'A B')\nregister(E(21 - 20))",
    "register(collections.namedtuple('P', 'a b')(21, 43 - 21))",
    "register(re.compile('a{21}'))",
    "register(datetime.date(2020, 1, 21))",
    "register(types.SimpleNamespace(n=21))",
    "register([calendar.MONDAY, calendar.SUNDAY][21 % 2])",
    "register([operator.add, operator.sub][21 % 2])",
    "BOOK.add('k', lambda: 21)",
    "BOOK.add('k', Rule(21))",
    "SETTINGS.fees.append(21)",
    "def f(): return 21\nregister(sys.modules[__name__])",
    "WEB = [Rule(n) for n in range(21)]\nfor one in WEB: one.others = WEB[:]\nALL += WEB",
]


def with_plugin(source):
    head = "import calendar, collections, datetime, enum, operator, os, re, sys, types\nfrom .core import *\n"
    return FILES | {"sealed/core.py": CORE, "sealed/main.py": USER, "sealed/plugin.py": head + source}


@pytest.mark.parametrize("entry", ENTRIES)
def test_an_edit_of_what_another_module_registers_is_noticed(seal, entry):
    files = with_plugin(entry)
    before = seal(files=files)
    assert before == seal("from .core", "# A comment.\n\nfrom .core", files)
    assert diff_seals(before, seal("21", "22", files))


@pytest.mark.parametrize(
    "more",
    [
        "ALL.reverse()",
        "BOOK.get(5)",
        "ALL[0].twice",
        "ALL[1](5)",
        "ALL[2](5)",
        "show(5)",
        "SETTINGS.hosts.append('here')",
        "BOOK.pid = os.getpid()",
        "def unused(): ...",
    ],
)
def test_order_caches_and_unused_settings_keep_a_seal(seal, more):
    source = "ALL += [Rule(1), memoized(abs), functools.cache(times(2))]\n"
    assert seal(files=with_plugin(source)) == seal(files=with_plugin(source + more))


def test_a_librarys_enum_is_sealed_as_its_plain_value(seal):
    """The constants of ``calendar`` are ints until Python 3.11."""
    enums = with_plugin("import http\nALL += [http.HTTPStatus.OK, http.HTTPMethod.GET, calendar.SUNDAY]")
    assert seal(files=enums) == seal(files=with_plugin("ALL += [200, 'GET', 6]"))


def test_the_seals_of_registries_are_the_same_in_every_release_and_on_every_python(seal):
    seals = [seal(files=with_plugin(entry)) for entry in ENTRIES]
    assert hashlib.sha256(ascii(seals).encode()).hexdigest()[:12] == "7e93dcce485e"


@pytest.mark.parametrize(
    ("source", "is_refused"), [("@register\ndef f(x): assert x", True), ("def unused(x): assert x", False)]
)
def test_a_process_that_drops_a_reachable_assert_refuses_the_class(seal, source, is_refused):
    seal(files=with_plugin(source))
    script = f"from {load_copy.__module__} import load_copy; load_copy('sealed.main')"
    environment = os.environ | {"PYTHONOPTIMIZE": "1"}
    done = subprocess.run(
        [sys.executable, "-c", script],
        cwd=sys.path[0],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, "sealed.plugin.f uses assert" in done.stderr) == (is_refused, is_refused)
