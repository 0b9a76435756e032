"""At the feature levels of releases 1.0 to 1.2, drawn state machines have their answers, rows and faults."""

from __future__ import annotations

import pickle
import subprocess
import sys

import pytest
import trio

from quorate.primitives.host.applier import Applier
from quorate.primitives.host.levels import Levels
from quorate.primitives.levels import LEVEL_OF_UNIX_TIME, LEVEL_OF_VERSIONS
from quorate.primitives.wire.records import decode_entry, decode_record
from tests.compat.apply_entries import SLOTS, Replica
from tests.compat.former import LEVELS, VERSIONS, take_former_release
from tests.helpers.chance import SEED, TIMES
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.drawn_machines.applied import compare_in, loaded
from tests.helpers.drawn_machines.classes import Module
from tests.helpers.local_group import Group

APPLY = """
import runpy, sys
from quorate.primitives.types.machine.machine_loading import load
load(sys.argv[1])
runpy.run_path(sys.argv[2], run_name="__main__")
"""


class RecordingGroup(Group):
    """Runs at the release's level, and keeps the entries."""

    def __init__(self, level):
        super().__init__(slots=SLOTS)
        self.flush()
        self.applier = Applier(1, self.rows, self.machines, levels=Levels(level, level))
        self.entry_level, self.entries = level, []

    def apply_logged(self, *records):
        self.unix_ms = 1_800_000_000_000 + self.now_ms if self.entry_level >= LEVEL_OF_UNIX_TIME else 0
        self.entries.append(self.encode(*records))
        return super().apply_logged(*records)


@pytest.fixture(scope="module", params=VERSIONS)
def release(request, tmp_path_factory):
    commit = VERSIONS[request.param]
    return take_former_release(tmp_path_factory.mktemp(commit), commit), LEVELS[commit]


@pytest.mark.interpreted  # Like the archive: a compiled 1.0 has other errors for arguments of a wrong type.
@pytest.mark.long("releases")
@pytest.mark.parametrize("seed", range(1000 * SEED, 1000 * SEED + 15 * TIMES))
def test_old_entries_of_a_machine_keep_their_effect(seed, release, tmp_path):
    code, level = release
    module = Module(seed, declares=level >= LEVEL_OF_VERSIONS and seed % 3 > 0)
    group, replica = RecordingGroup(level), Replica(levels=Levels(level, level))
    with loaded(module, tmp_path, level):
        trio.run(compare_in, group, module)  # At level 13, it may differ from plain Python.
        outcomes = [replica.apply(entry) for entry in group.entries]
    printed = subprocess.check_output(
        [sys.executable, "-c", APPLY, module.name, ROOT / "tests" / "compat" / "apply_entries.py"],
        input=pickle.dumps(group.entries),
        cwd=tmp_path,
        env=environment(PYTHONPATH=str(code)),
    )
    for entry, now, then in zip(group.entries, outcomes, pickle.loads(printed), strict=True):
        assert now == then, decode_record(decode_entry(entry)[1][0])
