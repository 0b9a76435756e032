"""What the programs call for each type, and how that is written into a history."""

from __future__ import annotations

import json
import random
import threading
import time
from itertools import count

from quorate.bench.verify.checker.kinds import KIND_BY_TYPE
from quorate.bench.verify.checker.record import FORMAT, VERSION
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.levels import LEVEL_MIN
from tests.languages.histories.programs import Failed

_ENTRIES = "put K V, put K V, get K, put_if_absent K V, remove K"
_ORDER = "remove K, contains K, first, last, floor K, higher K, pop_first, pop_last, size"
CALLS = {
    "barrier": "abort, reset, broken",
    "counter": "add N, increment, decrement, get_and_add N, compare_and_set N N, get",
    "counter_map": "add K N, increment K, get_and_add K N, set K N, get K, remove K",
    "etcd": _ENTRIES,
    "id_generator": "take N",
    "kv": f"{_ENTRIES}, contains K",
    "latch": "count_down, count, reset",
    "list": "append V, append V, remove OLD, index OLD, size",
    "log": "append V, append V, get N",
    "machine": "call add N, ask total",
    "map": f"{_ENTRIES}, entry K, get_and_put K V, compare_and_set K OLD V, pop K",
    "multimap": "put K V, remove K OLD, contains K OLD, count K, get K, remove_all K",
    "rate_limit": "try_acquire K, try_acquire K, reset K, size",
    "set": "add K, remove K, contains K",
    "sorted_map": f"put K V, put K V, put K V, get K, {_ORDER}",
    "sorted_set": f"add K, add K, add K, {_ORDER}",
    "tree": "put K V, set K V, get K, contains K, remove K, size",
    "value": "set V, set V, get, entry, get_and_set V, compare_and_set OLD V, unset",
}
"""K is one of a few keys, V a new value, OLD the caller's last one, and N a small number."""
OPTIONS = {"rate_limit": {"rate": 1, "per": 86_400}}
"""The options with which the interpreters open a type, if its model needs them."""
GRANTS = {
    "election": "campaign",
    "group": "join id, try_join id",
    "lock": "acquire, try_acquire",
    "read_write_lock": "read, write, write, try_read, try_write",
    "semaphore": "acquire, try_acquire",
}
STEPS = {"counter": "add N, get", "map": "put K V, get K", "value": "set V, compare_and_set OLD V"}
EXPECTED = {"Cancelled", "Killed", "OutcomeUnknown", "Overloaded", "SessionLost", "TimedOut", "Unavailable"}
"""The errors that faults and time limits may cause."""
NEW_TYPES = {NAMES[number] for number, described in OPERATIONS.items() if described.level > LEVEL_MIN}
"""A soak calls these before its upgrade, too."""
FAILED = object()


def now_us():
    return time.monotonic_ns() // 1000


class Episode:
    """The history of one fault. It has objects of its own."""

    def __init__(self, name):
        self.name = name
        self.numbers = count(1)
        self.keeps = False
        """Whether the first program keeps one grant of each type until it loses it."""
        self.lost = []
        """The types whose kept grants did not survive the failure of a direct program's node."""
        self.slot_moves = 0
        self.is_over = threading.Event()
        self.written = {"map": set(), "value": set()}
        self._events = []

    def note(self, type, process, time_us=None, **fields):
        self._events.append({"type": type, "process": process, "time_us": time_us or now_us(), **fields})

    def lines(self):
        events = sorted(self._events, key=lambda event: event["time_us"])
        return [json.dumps(one) + "\n" for one in ({"format": FORMAT, "version": VERSION}, *events)]


class Caller:
    """Uses one type in one program, a call at a time. Faults strike the program that ``is_first``."""

    def __init__(self, episode, program, type, is_first):
        self.episode, self.program, self.type, self.is_first = episode, program, type, is_first
        self.kind, self.name = KIND_BY_TYPE[type].name, f"{episode.name}-{type}"
        self.random = random.Random(f"{self.name} {is_first}")
        self.stem = self.process = f"p{program.process.pid}.{next(episode.numbers)}"
        self.old = "none"
        self.successes = self.wanted = self.losses = 0
        self.has_kept = False
        self.until_us = 0
        """The latest time that was promised for its last grant."""
        self.handle = program.client(type, self.name)

    def run(self):
        own = {"queue": self.use_queue, "work_queue": self.work, "together": self.transact}
        step = self.call if self.type in CALLS else self.hold if self.type in GRANTS else own[self.type]
        while not self.program.is_killed and not self.episode.is_over.wait(self.pause()):
            step()

    def pause(self):
        """Some types are always busy, so that faults meet calls under way."""
        is_busy = self.type in ("counter", "map", "queue") or self.successes < self.wanted
        return self.random.uniform(0, 0.04 if is_busy else 0.3 if self.type in GRANTS else 0.8)

    def choose(self, calls):
        """Keys and values are also Base64, as which the programs read bytes. Keys are also paths."""
        op, *words = self.random.choice(calls.split(", ")).split()
        n, value = self.random.randint(1, 3), f"{next(self.episode.numbers):08}"
        meanings = {"K": f"/ke{n}", "N": n, "V": value, "OLD": self.old}
        if "V" in words:
            self.old = value
        return op, [meanings.get(word, word) for word in words]

    def limit(self, share):
        """For that share of calls, a time from 0.1 to 100 ms, so that some are given up at each stage."""
        return 10 ** self.random.uniform(-4, -1) if self.random.random() < share else 0

    def record(self, op, args, call, shown=lambda result: result):
        """Returns the result of ``call``, or FAILED. The client is taken at its word: an error that it calls
        safe had no effect."""
        note, options = self.episode.note, OPTIONS.get(self.type, {})
        note("invoke", self.process, kind=self.kind, name=self.name, op=op, args=args, **options)
        try:
            result = call()
        except Failed as error:
            is_too_new = self.type in NEW_TYPES and (
                error.kind == "UpgradeNeeded" or "the service may be older than the client" in str(error)
            )
            assert error.kind in EXPECTED or is_too_new, (self.name, op, args)
            note("fail" if error.retry == "safe" else "info", self.process, error=str(error))
            self.process = f"{self.stem}#{next(self.episode.numbers)}"
            return FAILED
        if result is None and op.startswith("try_"):  # A call that was then withdrawn may have held it.
            note("fail", self.process, error="not free")
        else:
            note("ok", self.process, result=shown(result))
        return result

    def call(self):
        op, args = self.choose(CALLS[self.type])
        given = [args[0], args[1:]] if self.type == "machine" else args
        shown = (lambda total: total or 0) if self.type == "machine" else (lambda result: result)
        if self.record(op, args, lambda: self.handle(op, *given, limit=self.limit(0.02)), shown) is FAILED:
            return
        self.successes += 1
        if self.type in self.episode.written and op in ("put", "set"):
            self.episode.written[self.type].add(args[-1])

    def use_queue(self):
        """Only one program takes: an element that is put back would overtake those of another."""
        op, args = self.choose("take, take, take, poll" if self.is_first else "offer V")
        limit = self.limit(0.8) or 1 if self.is_first else 0
        result = self.record(op, args, lambda: self.handle(op, *args, limit=limit))
        self.successes += result is not FAILED
        if not self.is_first:  # So that takes wait.
            self.episode.is_over.wait(0.1)

    def drain(self):
        """Polls until the queue is empty, which it cannot be for the checker if an element was lost."""
        while self.record("poll", [], lambda: self.handle("poll")) is not None:
            pass

    def work(self):
        _, args = self.choose("submit V")
        self.record("submit", args, lambda: self.handle("submit", *args))
        task = self.record(
            "take",
            [],
            lambda: self.handle("take", limit=self.limit(0.3) or 1),
            lambda task: {"id": task.id, "token": task.token},
        )
        if task is not FAILED:
            op, _ = self.choose("complete, complete, fail, release")
            self.successes += self.record(op, [task.id, task.token], lambda: task(op)) is True

    def transact(self):
        steps = [(type, *self.choose(STEPS[type])) for type in self.random.sample([*STEPS], 3)]
        steps.append(("counter", "add", [1]))  # So that it is a change.

        def call():
            made = [self.handle(type, type)("step")(op, *args).number for type, op, args in steps]
            try:
                return {"results": self.program.client("transact", *made)}
            except Failed as error:
                if error.kind != "NotApplied":
                    raise
                return {"failed": error.index}

        shown = [[KIND_BY_TYPE[type].name, type, op, *args] for type, op, args in steps]
        result = self.record("transact", [shown], call)
        self.successes += result is not FAILED and "results" in result

    def acquire(self, op, args):
        handle, method = self.handle, "stand" if op == "campaign" else op
        if self.type == "read_write_lock":
            side = op.removeprefix("try_")
            handle, method = handle(side), op.replace(side, "acquire")
        return handle(method, *args, limit=self.limit(0.2))

    def hold(self):
        """A promise counts from before the program was asked, so delays make it shorter and never wrong."""
        op, args = self.choose(GRANTS[self.type])
        valid_us, self.until_us = now_us(), 0
        may_keep = self.is_first and not self.has_kept  # A second kept grant would block the rival for ever.
        grant = self.record(op, args, lambda: self.acquire(op, args), lambda grant: grant.token)
        if grant in (None, FAILED):
            return
        try:
            while (asked_us := now_us()) and (left_ns := grant("remaining")):
                self.successes += not self.until_us
                valid_us, self.until_us = asked_us, max(self.until_us, asked_us + left_ns // 1000)
                time.sleep(0.05)
                if not (may_keep and self.episode.keeps):
                    end = "resign" if op == "campaign" else "release"
                    if self.record(end, [grant.token], lambda end=end: grant(end)) is True:
                        return
                    break
                self.has_kept = True
            else:  # It is not released, since that would end the promise.
                grant("await_loss")
        except Failed as error:
            if error.kind != "Killed":
                raise
        self.losses += 1
        self.episode.note(
            "invoke",
            f"lease {self.name} {grant.token}",
            valid_us,
            kind=self.kind,
            name=self.name,
            op="expire",
            args=[grant.token],
            until_us=self.until_us,
        )
