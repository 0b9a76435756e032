"""Below feature level 16, the log of a user's state machine has the same answers and rows on each Python that
can run a node. Later entries have only effects."""

from __future__ import annotations

import pickle
import subprocess
from pathlib import Path
from random import Random

import pytest
import trio

import quorate
from quorate.primitives.types.machine.legacy.loading import load_copy
from quorate.primitives.wire.records import decode_entry, decode_record
from tests.compat.apply_entries import Replica
from tests.helpers import ledger
from tests.helpers.chance import SEED, TIMES
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.drawn_machines.applied import Applied, compare_in, loaded
from tests.helpers.drawn_machines.classes import Module
from tests.helpers.logged_group import LoggedGroup
from tests.helpers.machine_modules import OLD_LEVEL
from tests.helpers.pythons import CLIENT_PYTHONS, PYTHONS, with_dependencies

pytestmark = pytest.mark.long("pythons")
APPLY = """
import runpy, sys
from quorate.primitives.types.machine.legacy.loading import load_copy
load_copy(sys.argv[1])
runpy.run_module("tests.compat.apply_entries", run_name="__main__")
"""


@pytest.fixture(scope="module", params=[one for one in PYTHONS if one not in CLIENT_PYTHONS])
def python(request, tmp_path_factory):
    return with_dependencies(request.param, tmp_path_factory.mktemp("python"))


def outcomes(python, group, source, folder):
    """Each entry's first record, and its outcomes here and on ``python``, where all lines have moved."""
    (folder / "moved.py").write_text("\n" + Path(source).read_text("utf-8"), "utf-8")
    printed = subprocess.check_output(
        [python, "-c", APPLY, "moved"],
        input=pickle.dumps(group.entries),
        cwd=folder,
        env=environment(PYTHONPATH=str(ROOT)),
    )
    records = [decode_record(decode_entry(entry)[1][0]) for entry in group.entries]
    return list(zip(records, map(Replica().apply, group.entries), pickle.loads(printed), strict=True))


@pytest.mark.parametrize("declares", [False, True], ids=["old", "declared"])
@pytest.mark.parametrize("seed", range(1000 * SEED, 1000 * SEED + 6 * TIMES))
def test_drawn_classes_have_the_same_answers_and_rows(python, seed, declares, tmp_path):
    module, group = Module(seed, declares=declares), LoggedGroup(OLD_LEVEL)
    with loaded(module, tmp_path, OLD_LEVEL):
        trio.run(compare_in, group, module)
        for record, here, there in outcomes(python, group, tmp_path / f"{module.name}.py", tmp_path):
            assert here == there, record


async def test_sums_and_errors_have_the_same_answers_and_rows(python, tmp_path):
    load_copy(ledger.__name__)
    host, random = Applied("Ledger", LoggedGroup(OLD_LEVEL)), Random(SEED)
    for version in (1, 2):
        await host.call("a", 1, version, "parse", "3.1.2027")
        for _ in range(20):
            prices = [random.choice((1, 0.01, 1e9)) * random.randint(-999, 999) for _ in range(9)]
            for method in ("add", "add_later", "describe"):
                await host.call("a", 1, version, method, prices)
            await host.wait(1)
        for mistake in ledger.MISTAKES:
            with pytest.raises(quorate.QuorateError):
                await host.call("a", 1, version, "fail", mistake)
            await host.call("a", 1, version, "fail_later", mistake)
            await host.wait(1)
    for record, here, there in outcomes(python, host.group, ledger.__file__, tmp_path):
        assert here == there, record


async def test_a_refusal_that_quotes_python_leaves_no_difference_after_its_session(python, tmp_path):
    """The rows include the digest, which would stop the state machine."""
    load_copy(ledger.__name__)
    host = Applied("Ledger", LoggedGroup(OLD_LEVEL))
    with pytest.raises(quorate.CommandRefused, match="empty"):
        await host.call("a", 1, 1, "refuse")
    await host.end(1)
    _, here, there = outcomes(python, host.group, ledger.__file__, tmp_path)[-1]
    assert here == there
