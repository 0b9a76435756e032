"""Runs a drawn class as plain Python on dicts. It shares no code with the product."""

from __future__ import annotations

from collections import UserDict, defaultdict
from contextlib import contextmanager, suppress
from copy import copy, deepcopy
from itertools import count
from types import SimpleNamespace


class CommandRefused(Exception):
    pass


class UpgradeNeeded(Exception):
    pass


ERRORS = (CommandRefused, UpgradeNeeded, KeyError, TypeError, AttributeError)
"""The errors that a drawn call may raise."""


def rank(key):
    return (int, bytes, str).index(type(key)), key


def separate(value):
    """A copy in which, unlike in a ``deepcopy``, no list or dict occurs twice."""
    if isinstance(value, dict):
        return {key: separate(part) for key, part in value.items()}
    return [separate(part) for part in value] if isinstance(value, (list, tuple)) else value


class Table(UserDict):
    """A dict with the differences that the manual names: sorted keys, ranges and ``pop``."""

    def __setitem__(self, key, value):
        self.data[key] = value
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
        self.version, self.tables = 0, {}
        self.timers, self.holds, self.events = {}, [], ()


class StateMachine:
    """An object serves one call or conversion."""

    def __init_subclass__(cls, version):
        cls.VERSION = version

    def __init__(self, host, state, session):
        self.host, self.state, self.session = host, state, session
        stored, state.tables = state.tables, defaultdict(Table)
        for name, table in stored.items():
            state.tables[name].data = separate(table.data)

    def after(self, seconds, method, *arguments):
        timer = b"timer %9d" % next(self.host.numbers)
        self.state.timers[timer] = (self.host.now + seconds, timer, method.__name__, separate(arguments))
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
            self._convert(state, client, version)
            return getattr(self._machine(state, client), method)(*separate(arguments))

    def upgrade(self, name, client, version):
        with self._undoing(name) as state:
            self._convert(state, client, version)
            return state.version

    def ask(self, name, method, *arguments):
        return getattr(self._machine(copy(self.states[name])), method)(*separate(arguments))

    def ask_as(self, name, version, method, *arguments):
        if version > self.states[name].version:
            raise UpgradeNeeded
        return self.ask(name, method, *arguments)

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

    def _convert(self, state, client, wanted):
        """The highest class with its own ``from_N`` converts version N."""
        state.version = state.version or wanted
        while state.version < wanted:
            method = f"from_{state.version}"
            owners = [one for one in range(1, wanted + 1) if method in vars(self.names[f"V{one}"])]
            state.version = max(owners)
            getattr(self._machine(state, client), method)()

    def _machine(self, state, session=0):
        return self.names[f"V{state.version}"](self, state, session)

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
