"""Runs a drawn class as plain Python on dicts. It shares no code with the product."""

from __future__ import annotations

from collections import UserDict, defaultdict
from contextlib import contextmanager, suppress
from copy import deepcopy
from itertools import count
from types import SimpleNamespace


class CommandRefused(Exception):
    pass


ERRORS = (CommandRefused, KeyError, TypeError, AttributeError)
"""The errors that drawn code may raise."""


def rank(key):
    return (int, bytes, str).index(type(key)), key


class Table(UserDict):
    """A dict with the differences that the manual names: sorted keys, copied values, ranges and ``pop``."""

    lent = frozenset()
    """The keys whose values ``setdefault`` has returned in this call. Those are not copied."""

    def __getitem__(self, key):
        return self.data[key] if key in self.lent else deepcopy(self.data[key])

    def __setitem__(self, key, value):
        if key in self.lent and key in self and self[key] is value:
            return
        self.lent -= {key}
        self.data[key] = deepcopy(value)
        self.data = {key: self.data[key] for key in sorted(self.data, key=rank)}

    def __ior__(self, other):
        self.update(other)
        return self

    def __reversed__(self):
        return reversed(self.data)

    def items(self, start=None, end=None, *, reverse=False):
        if start is None:
            return super().items()
        keys = reversed(self) if reverse else self
        return [(key, self[key]) for key in keys if rank(start) <= rank(key) < rank(end)]

    def setdefault(self, key, default):
        if key not in self:
            self[key] = default
        self.lent |= {key}
        return self[key]

    def copy(self):
        return dict(self)

    def pop(self, key, default=None):
        return self.data.pop(key, default)

    def popitem(self):
        return self.data.popitem()


class StateTable:
    def __set_name__(self, owner, name):
        self.name = name

    def __get__(self, machine, owner):
        return machine.state.tables[self.name]


class State:
    def __init__(self):
        self.version, self.tables = 0, defaultdict(Table)
        self.timers, self.holds, self.events = {}, [], ()


class StateMachine:
    def __init__(self, host, state, session):
        self.host, self.state, self.session = host, state, session
        for table in state.tables.values():
            table.lent = frozenset()

    def after(self, seconds, method, *arguments):
        timer = b"timer %9d" % next(self.host.numbers)
        self.state.timers[timer] = (self.host.now + seconds, timer, method.__name__, deepcopy(arguments))
        return timer

    def cancel(self, timer):
        if timer and not isinstance(timer, bytes):
            raise TypeError
        self.state.timers = {key: call for key, call in self.state.timers.items() if key != timer}

    def emit(self, key, value=None):
        self.state.events += (repr((key, value)),)

    def hold(self):
        self.state.holds.append(self.session)

    def unhold(self, session):
        self.state.holds.remove(session)

    def is_alive(self, session):
        return session not in self.host.ended


QUORATE = SimpleNamespace(
    StateMachine=StateMachine,
    StateTable=StateTable,
    CommandRefused=CommandRefused,
    command=lambda method: method,
    query=lambda method: method,
)


class Plain:
    """The reference host. Other hosts have the same methods, as coroutines."""

    def __init__(self, module):
        self.module, self.names = module, {"quorate": QUORATE}
        exec(module.classes, self.names)
        self.states = defaultdict(State)
        self.now, self.numbers, self.ended = 0, count(), set()

    def call(self, name, client, version, method, *arguments):
        with self._undoing(name) as state:
            former, state.version = state.version or version, max(state.version, version)
            # The rule of upgrades, however `upgraded` is written: each conversion once, in order.
            for step in range(former + 1, version + 1):
                machine = self._machine(state, client, step)
                if hasattr(machine, f"convert_{step}"):
                    getattr(machine, f"convert_{step}")()
            return getattr(self._machine(state, client), method)(*arguments)

    def ask(self, name, method, *arguments):
        return getattr(self._machine(self.states[name]), method)(*arguments)

    def end(self, client):
        self.ended.add(client)
        for name, state in self.states.items():
            if client in state.holds:
                self._hook(name, "session_ended", [client])

    def wait(self, seconds):
        end = self.now + seconds
        for name in self.states:
            while (timers := self.states[name].timers) and min(timers.values())[0] <= end:
                self.now, timer, method, arguments = min(timers.values())
                del timers[timer]
                self._hook(name, method, arguments)
        self.now = end

    def copy(self, name, new_name):
        """An export has the version and the rows, but no timers, holds or events."""
        old, new = self.states[name], self.states[new_name]
        new.version, new.tables = old.version, deepcopy(old.tables)

    def _machine(self, state, session=0, version=0):
        return self.names[f"V{version or state.version}"](self, state, session)

    def _hook(self, name, method, arguments):
        with suppress(*ERRORS):  # No client waits for the error.
            self.call(name, 0, 0, method, *arguments)

    @contextmanager
    def _undoing(self, name):
        before = deepcopy(self.states[name])
        try:
            yield self.states[name]
        except ERRORS:
            self.states[name] = before
            raise
