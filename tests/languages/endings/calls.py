"""One call of each kind, in each form that a language has."""

from __future__ import annotations

from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import Failed

WAITING = ("take", "acquire", "next item", "next entry", "next event")
"""These wait even while the service is well."""
KINDS = ("read", "write", "bulk write", "release", "transaction", "listing", "watch", *WAITING)
"""``listing`` and ``watch`` begin a stream. The next item is a listing's, and the next entry a consumer's."""
BULK = {f"key {number}": "x" * 100_000 for number in range(12)}
"""The clients send this in two parts."""


def outcome(future, seconds=GUARD_S):
    """``result``, ``hangs``, or the kind of the error and its advice."""
    try:
        future.result(seconds)
    except Failed as error:
        return f"{error.kind} {error.retry}"
    except TimeoutError:
        return "hangs"
    return "result"


class Calls:
    """The calls of one form, on primitives of their own. It needs a service that is well to prepare them."""

    def __init__(self, program, python, name, form, limit):
        self.client, self.python, self.name = program.client, python, name
        self.form, self.limit = form, limit
        self.futures, self.streams = {}, {}
        python.map(f"{name} watched", partitions=1).put("key", "old")
        self.position = str(python.map(f"{name} watched").position())
        python.log(f"{name} log").append("old")
        self.rival = python.lock(f"{name} taken").acquire()
        self.term = python.election(f"{name} election").stand()
        self.map, self.watched = self.client("map", f"{name} map"), self.client("map", f"{name} watched")
        self.queue, self.lock = self.client("queue", f"{name} queue"), self.client("lock", f"{name} taken")
        self.step = self.client("counter", f"{name} counter")("step")("add", 1)
        self.open("next item", self.client("election", f"{name} election"), "observe")
        self.open("next entry", self.client("log", f"{name} log"), "consume", "reader")
        self.open("next event", self.watched, "watch")
        self.grant = self.client("lock", f"{name} held")("acquire")

    def open(self, kind, handle, method, *args):
        """Reads a stream up to where it waits. Its limit is short, so that may take several attempts."""

        def attempt():
            stream = None
            try:
                stream = handle(method, *args, limit=self.limit)
                if method == "watch":  # Go tells only with an item whether a watch has begun.
                    self.python.map(f"{self.name} watched").put("key", "old")
                stream("next")
            except Failed as error:
                if error.kind != "TimedOut":
                    raise
                if stream:
                    stream("close")
                return False
            self.streams[kind] = stream
            return True

        wait_until(attempt)

    def begin(self, kinds):
        limit = {"limit": self.limit}
        requests = {
            "read": (self.watched, ["get", "key"], limit),
            "write": (self.map, ["put", "key", "value"], limit),
            "bulk write": (self.map, ["put_many", BULK], limit),
            "release": (self.grant, ["release"], limit),
            "transaction": (self.client, ["transact", self.step.number], limit),
            "listing": (self.watched, ["items"], {"first": True, **limit}),
            "watch": (self.watched, ["watch"], {"first": True, "after": self.position, **limit}),
            "take": (self.queue, ["take"], limit),
            "acquire": (self.lock, ["acquire"], limit),
            **{kind: (stream, ["next"], {}) for kind, stream in self.streams.items()},
        }
        for kind in kinds:
            if (kind, self.form) != ("watch", "async"):  # Java begins a watch only by waiting for it.
                on, words, how = requests[kind]
                self.futures[kind] = on.begin(*words, form=self.form, **how)

    def feed(self):
        """Provides what the waiting calls wait for."""
        self.python.map(f"{self.name} watched").put("key", "new")
        self.python.log(f"{self.name} log").append("new")
        self.python.queue(f"{self.name} queue").offer("element")
        self.term.release()
        self.rival.release()

    def end(self):
        """Lets go of all that the program has. Calls that failed must have left nothing in the cluster."""
        for stream in self.streams.values():
            stream("close")
        if "release" not in self.futures:
            self.grant("release")
        if outcome(self.futures["acquire"], 0) == "result":
            self.futures["acquire"].result()("release")
        for name in (f"{self.name} taken", f"{self.name} held"):
            lock = self.python.lock(name)
            wait_until(lambda lock=lock: not lock.waiting() and not lock.holder(), state=name.__str__)
        if outcome(self.futures["take"], 0).endswith(("safe", "untold")):
            queue = self.python.queue(f"{self.name} queue")
            wait_until(lambda: queue.poll() == "element", state=lambda: f"{self.name}: the element is lost")
