"""An entry of an earlier release has the effect that it had there: the same answers and the same rows."""

from __future__ import annotations

import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.levels import Levels
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.types.machine.machine import MachineMachine
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Type, decode_entry, decode_record
from tests.compat.any_entries import Entries
from tests.compat.apply_entries import Replica
from tests.compat.former import LEVELS, RELEASES
from tests.helpers.devprocess import ROOT, environment

TYPES = [type_ for type_ in OPERATIONS if type_ > Type.SYSTEM and type_ != MachineMachine.TYPE]
"""Machines of users need their modules on each node."""


@pytest.mark.long("releases", but_first=True)
@pytest.mark.parametrize("release", RELEASES[::-1])
def test_entries_of_an_earlier_release_do_what_they_did_there(releases: list[Path], release: str) -> None:
    level, code = LEVELS[release], releases[RELEASES.index(release)]
    for seed in range(2):
        made = Entries(seed, Replica(levels=Levels(level, level)), TYPES)
        made.run(600)
        done = subprocess.run(
            [sys.executable, "-P", str(ROOT / "tests" / "compat" / "apply_entries.py")],
            input=pickle.dumps(made.entries),
            capture_output=True,
            check=True,
            env=environment(PYTHONPATH=str(code)),
        )
        for entry, now, then in zip(made.entries, made.outcomes, pickle.loads(done.stdout), strict=True):
            assert now == tuple(then), f"seed {seed}: {decode_record(decode_entry(entry)[1][0])}"


def test_entries_of_the_first_release_create_nothing_that_it_did_not_know() -> None:
    made = Entries(0, Replica(levels=Levels(1, 1)), TYPES)
    made.run(1)
    known = []
    for type_ in TYPES:
        args, body = create_arguments("", f"{type_}", type_, 0, None)
        code, *_ = made.command(made.sessions[0], CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body)
        if code == Code.OK:
            known.append(NAMES[type_])
    assert sorted(known) == ["counter", "election", "list", "lock", "map", "queue", "set", "value"]
