"""Tables, timers and the Unix time of users' state machines, also with rows in other stored forms."""

from __future__ import annotations

import pytest

import quorate
from quorate.primitives.errors import Code
from quorate.primitives.host.rows.layout import TARGET
from quorate.primitives.levels import LEVEL
from quorate.primitives.registry import machines
from quorate.primitives.types.machine import tables
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.machine import MachineMachine, Op
from quorate.primitives.wire.codec import decode_value, encode_value
from tests.helpers.local_group import Group


class Aged(quorate.StateMachine, version=1):
    first = quorate.StateTable()
    second = quorate.StateTable()

    @quorate.command
    def write_twice(self):
        one, other = self.first, self.first
        one["a"] = other["b"] = 0

    @quorate.command
    def set_name_row(self, key, row):
        """Edits table 0, to make rows that only stored data has."""
        names = self._context().table(tables.NAMES)
        names.delete(key) if row is None else names.put(key, row)

    @quorate.command
    def fill(self, start, end):
        for key in range(start, end):
            self.second[key] = 0

    @quorate.command
    def keys(self):
        return [list(self.first), list(self.second)]

    @quorate.command
    def length(self):
        return len(self.second)

    @quorate.command
    def arm(self):
        return self.after(1, self.fill, 0, 1)

    @quorate.command
    def disarm(self, timer):
        self.cancel(timer)

    @quorate.command
    def stay(self):
        self.hold()
        return self.session

    @quorate.command
    def lives(self, session):
        return self.is_alive(session)

    @quorate.command
    def remind(self):
        self.after(60, self.note_time)

    def note_time(self):
        self.first[self.unix_ms] = 0

    def session_ended(self, session):
        self.arm()
        self.first[session] = 0

    @quorate.command
    def time(self):
        return self.unix_ms


class Host(Group):
    """A group with two state machines, whose entries carry a level and a Unix time."""

    def __init__(self):
        register(Aged)
        super().__init__(machines())
        self.entry_level = LEVEL
        self.caller = self.client("caller")
        self.both = [self.create(self.caller, name, MachineMachine.TYPE, config=b"Aged") for name in "ab"]

    def forget_length(self):
        """Removes the length of the table that was written first."""
        assert self.call("set_name_row", tables.NAMES_END + b"\1", None) is None

    def arm_bare_timer(self):
        """Arms a timer whose handle names no owner, and whose payload has no deadline."""
        context, primitive = self.applier.context, self.both[0]
        target = TARGET.pack(primitive.slot, *primitive, 0)
        self.call("keys")
        context.begin(context.instance, 0, 0)
        payload = encode_value(["fill", 0, 1])
        return context.timers.arm_user_timer(self.now_ms + 1000, context.revision, target, payload)

    def call(self, method, *arguments, machine=0):
        """Returns the result, or the error's text."""
        args, body = ["Aged", 1, method], encode_value(list(arguments))
        answer = self.command(self.caller, self.both[machine], Op.CALL, args, body, type=MachineMachine.TYPE)
        return decode_value(answer.result) if answer.code == Code.OK else answer.result.decode()


def test_two_references_to_a_new_table_share_its_rows():
    host = Host()
    host.call("write_twice")
    host.call("fill", 0, 1)
    assert host.call("keys") == [["a", "b"], [0]]


def test_a_new_table_shares_no_rows_with_one_that_skipped_a_number():
    host = Host()
    host.call("set_name_row", b"first", b"\2")
    host.call("write_twice")
    host.call("fill", 0, 1)
    assert host.call("keys") == [["a", "b"], [0]]


def test_a_table_without_a_length_gets_one_without_using_up_the_limit_of_scans():
    host = Host()
    for start in range(0, 3600, 900):
        host.call("fill", start, start + 900)
    host.forget_length()
    assert len(host.call("keys")[1]) == 3600
    assert host.call("fill", 3500, 4500) is None
    assert host.call("length") == 4500


def test_a_table_without_a_length_that_is_too_large_to_count_can_still_be_listed(monkeypatch):
    monkeypatch.setattr(tables, "COUNTED_MAX", 2)
    host = Host()
    host.call("fill", 0, 3)
    host.forget_length()
    assert "export and import" in host.call("length")
    assert host.call("keys") == [[], [0, 1, 2]]


@pytest.mark.parametrize("is_bare", [False, True])
@pytest.mark.parametrize("canceller", [0, 1])
def test_only_its_own_state_machine_cancels_a_timer(is_bare, canceller):
    host = Host()
    timer = host.arm_bare_timer() if is_bare else host.call("arm")
    assert host.call("disarm", timer, machine=canceller) is None
    host.advance(1000)
    assert host.call("keys")[1] == ([0] if canceller else [])


def test_each_state_machine_keeps_the_timer_that_it_sets_at_the_end_of_a_session():
    host = Host()
    host.call("stay")
    host.call("stay", machine=1)
    host.expire(host.caller)
    host.settle()
    host.advance(1000)
    host.caller = host.client("next")
    assert [host.call("keys", machine=machine)[1] for machine in (0, 1)] == [[0], [0]]


def test_the_unix_time_follows_the_leaders_but_never_goes_back():
    host, seen = Host(), []
    for host.unix_ms in (5000, 9000, 7000, 0, 9001):
        seen.append(host.call("time"))
        host.reload()
    assert seen == [5000, 9000, 9000, 9000, 9001]


@pytest.mark.parametrize(("clock_ms", "seen_ms"), [(60_999, 61_000), (61_005, 61_005), (9000, 9000)])
def test_a_timer_sees_its_deadline_unless_a_clock_is_far_off(clock_ms, seen_ms):
    host = Host()
    host.unix_ms = 1000
    host.call("remind")
    host.unix_ms = clock_ms
    host.advance(60_000)
    assert host.call("keys")[0] == [seen_ms]


def test_an_imported_machine_takes_no_stored_session_for_a_live_one():
    host = Host()
    host.unix_ms = 1000
    exported = host.call("stay", machine=1)
    host.command(host.caller, host.both[0], Op.LOAD, ["Aged", 1, "", b"\3"], b"\0", type=MachineMachine.TYPE)
    session = host.call("stay")
    assert [host.call("lives", one) for one in (exported, session)] == [False, True]
    host.expire(host.caller)
    host.settle()
    host.caller = host.client("next")
    assert host.call("keys")[0] == [session]
