"""The search of a state machine's source objects to real mistakes only."""

from __future__ import annotations

import pytest

from quorate.primitives.types.machine.legacy.checks import Search

HEAD = 'import quorate, time\nfrom datetime import datetime\nDAY = "%Y-%m-%d"\nZONED = "%H %Z"\nrow = {}\n'
WALLET = "class Wallet(quorate.StateMachine, version=1):\n    rows = quorate.StateTable()\n"


@pytest.fixture
def search(tmp_path, monkeypatch):
    """Returns the refusals and the warnings for a module."""
    monkeypatch.syspath_prepend(tmp_path)

    def run(source, name="searched"):
        path = tmp_path / f"{name}.py"
        path.write_text(HEAD + source)
        found = Search(path, name)
        return [text for _, text in found.problems()], [text for *_, text in found.doubts()]

    return run


@pytest.mark.parametrize(
    "line",
    [
        "self.rows[key]['cents'] -= 1",
        "self.rows[key]['log'].append(1); del self.rows[key]['log'][0]",
        "row = self.rows.get(key); row['a'] = 1; row.update(b=2)",
        "for row in self.rows.values(): row.pop('a')",
        "[row.clear() for row in self.rows.values()]",
        "if row := self.rows.get(key): row.sort()",
        "self.rows.setdefault(key, []).append(1); self.rows[key] += [1]; self.rows |= {}",
        "return datetime.strptime(key, '%d.%m.%Y %H:%M:%S.%f %z %%Z').date()",
        "return datetime.strptime(key, DAY), time.strptime(key, DAY)",
    ],
)
def test_ordinary_code_gets_no_refusal_or_warning(search, line):
    method = f"    def run(self, key):\n        {line}\n"
    assert search(f"{WALLET}{method}class Next(Wallet, version=2):\n{method}") == ([], [])


@pytest.mark.parametrize("form", ["'%Z'", "'%d %b'", "'%c'", "'%%%p'", "ZONED", "DAY"])
def test_strptime_is_refused_if_its_format_may_depend_on_the_host(search, form):
    (refusal,), _ = search(f"{WALLET}    def run(self, DAY): return datetime.strptime('', {form})")
    assert "write a format of numbers" in refusal


def test_a_version_may_have_the_name_of_its_imported_base(search):
    search(WALLET, "first_wallet")
    assert search("from first_wallet import Wallet\nclass Wallet(Wallet, version=2): ...") == ([], [])


@pytest.mark.parametrize("name", ["_context", "_reads", "_view"])
def test_a_helper_with_an_internal_name_gets_one_warning(search, name):
    body = f":\n    def {name}(self): ...\n"
    search(f"class Own{body}", "own_mixin")
    for source in (
        f"class Own(quorate.StateMachine){body}class Next(Own): ...",
        f"class Own{body}class Wallet(Own, quorate.StateMachine, version=1): ...",
        "from own_mixin import Own\nclass Wallet(quorate.StateMachine, Own): ...",
    ):
        refusals, (warning,) = search(source)
        assert not refusals
        assert warning.startswith(f"Own.{name} clashes")
    assert search(f"class Own{body}{WALLET}    def run(self): Own()") == ([], [])
