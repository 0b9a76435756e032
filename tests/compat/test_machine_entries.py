"""The entries of users' state machines give the same answers and rows as in the previous release."""

from __future__ import annotations

import pickle
import subprocess
import sys

import pytest

import quorate
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.rows.layout import TARGET
from quorate.primitives.host.user_machines.digest_rows import CHECK_MS, NEW_DIGEST_ROW, REMIND_STOPPED_MS
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.machine import MachineMachine
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.records import Compare, Open, Type, encode_compare, encode_open
from tests.compat.former import VERSIONS, take_former_release
from tests.helpers.called_machine import Called
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.drawn_machines.applied import compare_in, loaded
from tests.helpers.drawn_machines.classes import Module
from tests.helpers.local_group import Group, Session
from tests.helpers.machine_modules import forgetting_classes

pytestmark = pytest.mark.slow
APPLY = """
import pickle, runpy, sys
from quorate.primitives.host.applier import Applier
from quorate.primitives.registry import machines
rows, entries = pickle.load(sys.stdin.buffer)
replica = runpy.run_path(sys.argv[1])["Replica"]()
replica.rows.write(b"", rows)
replica.applier = Applier(1, replica.rows, machines())
outcomes = [(replica.apply(entry).answers, dict(replica.rows.rows)) for entry in entries]
pickle.dump(outcomes, sys.stdout.buffer)
"""


class Noting(quorate.StateMachine, version=1):
    notes = quorate.StateTable()

    @quorate.command
    def note(self):
        self.notes["last"] = "noted"

    @quorate.query
    def last(self):
        return self.notes["last"]


class Recorded(Group):
    """A group that records its entries and their outcomes, from the rows at :meth:`begin_recording` on."""

    def __init__(self):
        super().__init__()
        self.entry_level = LEVEL_MIN
        self.begin_recording()

    def begin_recording(self):
        self.first_rows, self.entries, self.outcomes = dict(self.state()), [], []

    def apply_logged(self, *records):
        self.entries.append(self.encode(*records))
        answers = super().apply_logged(*records)
        self.outcomes.append((answers, dict(self.state())))
        return answers

    def log_due_records(self):
        """Logs the COMPARE records that a leader would. Returns their number."""
        due = self.applier.digests.due_records
        records = [one._replace(digests=[*one.digests[:-1], ("n1", one.digests[-1][1])]) for one in due]
        due.clear()
        for record in records:
            self.apply(encode_compare(record))
        return len(records)


@pytest.fixture(scope="module")
def previous(tmp_path_factory):
    return take_former_release(tmp_path_factory.mktemp("previous"), VERSIONS["1.3"])


@pytest.fixture
def group(previous):
    """Afterwards, the previous release must get the same outcomes from the group's entries."""
    group = Recorded()
    with forgetting_classes():
        register(Noting)
        yield group
    printed = subprocess.check_output(
        [sys.executable, "-P", "-c", APPLY, ROOT / "tests" / "compat" / "apply_entries.py"],
        input=pickle.dumps((group.first_rows, group.entries)),
        env=environment(PYTHONPATH=str(previous)),
    )
    for number, (here, there) in enumerate(zip(group.outcomes, pickle.loads(printed), strict=True)):
        assert here == there, f"entry {number}"


def noting(group):
    machine = Called(Session(group), "noting", "Noting")
    assert machine.call("note").code == Code.OK
    return machine


def open_armed(group):
    """Opens a partition by a record, which arms a checkpoint. Returns the fields that address it."""
    place = 3, PrimitiveId(99, 1), 0
    assert group.one(encode_open(Open(*place, MachineMachine.TYPE, 0, b"Noting"))).code == Code.OK
    return place


@pytest.mark.parametrize("seed", range(4))
async def test_the_previous_release_applies_the_effects_of_drawn_classes(group, seed, tmp_path):
    module = Module(seed)
    with loaded(module, tmp_path):
        assert not await compare_in(group, module)


def test_a_checkpoint_repeats_until_it_is_logged(group):
    place = open_armed(group)
    for _ in range(3):
        group.advance(CHECK_MS)
    first, _, last = group.applier.digests.due_records
    group.applier.digests.due_records.clear()
    group.apply(encode_compare(first))
    group.apply(encode_compare(Compare(*place, last.at_ms, [])))
    group.advance(CHECK_MS)
    assert group.log_due_records() == 1
    for _ in range(3):
        group.advance(CHECK_MS)
    assert group.log_due_records() == 0


@pytest.mark.parametrize(
    ("digests", "differs"),
    [
        ({"a": b"1", "b": b"2"}, "a and b differ"),
        ({"a": b"1", "b": b"2", "c": b"1"}, "b differs from a and c"),
        ({"a": b"1", "b": b"2", "c": b"3"}, "a, b and c differ"),
        ({"it was slow": b"reason", "a": b"1"}, "it was slow"),
    ],
)
def test_a_stopped_machine_only_answers_queries_and_is_reported_until_it_is_deleted(group, digests, differs):
    machine, pairs = noting(group), list(digests.items())
    for count in range(2, len(pairs) + 1):  # Each replica adds its digest with a record of its own.
        group.apply(encode_compare(Compare(machine.slot, machine.primitive, 0, group.now_ms, pairs[:count])))
    group.reload()
    group.advance(REMIND_STOPPED_MS)
    assert [(one.name, one.differs) for one in group.applier.reports.alarms] == [("noting", differs)]
    refused = machine.call("note")
    assert refused.code == Code.MACHINE_FAILED
    assert b"noting was stopped 30 s ago" in refused.result and differs.encode() in refused.result
    assert machine.ask("last") == "noted"
    name = ["", "noting", MachineMachine.TYPE]
    machine.session.send(machine.slot, CATALOG_ID, 0, Type.CATALOG, CatalogOp.DELETE, name)
    group.advance(2 * REMIND_STOPPED_MS)
    assert not group.applier.reports.alarms
    noting(group)


def test_a_halted_machine_asks_for_its_stop_until_that_is_logged(group):
    slot, primitive, partition = open_armed(group)
    target = TARGET.pack(slot, *primitive, partition)
    ((key, row),) = [
        (key, row)
        for key, row in group.state().items()
        if key.endswith(target) and len(row) == len(NEW_DIGEST_ROW)
    ]
    group.rows.put(key, row[:1] + b"\xff" * 8 + row[9:])
    group.reload()
    group.begin_recording()
    group.advance(CHECK_MS)
    group.advance(CHECK_MS)
    assert not group.applier.reports.alarms
    assert group.log_due_records() == 2
    assert "before a restart" in group.applier.reports.alarms[0].because
    group.advance(REMIND_STOPPED_MS)
    assert group.log_due_records() == 0
