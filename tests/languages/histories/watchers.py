"""Watches of every type that has them. Each must deliver what a watch in Python does."""

from __future__ import annotations

from base64 import b64encode
from contextlib import ExitStack, contextmanager

from quorate.bench.verify.checker import watches
from quorate.bench.verify.checker.kinds import KIND_BY_TYPE
from quorate.bench.verify.checker.silences import SILENCE_MS
from quorate.router.blocking import handles_generated
from tests.languages.histories.callers import Caller
from tests.languages.histories.programs import Failed

WATCHED = [
    type
    for type in KIND_BY_TYPE
    if hasattr(getattr(handles_generated, type.title().replace("_", ""), None), "watch")
]


@contextmanager
def watched_by_python(client, episode):
    """Gives a list for each type, to which the events of the episode's primitive are added."""
    expected = {type: [] for type in WATCHED}
    with ExitStack() as stack:
        for type in WATCHED:
            events = stack.enter_context(getattr(client, type)(f"{episode.name}-{type}").watch())
            client.submit(events.each, expected[type].append)
        yield expected


def _fields(event):
    """As a program shows them. Records are left out, and so is what is absent, which Go shows as zero."""
    fields = {name: getattr(event, name) for name in ("kind", "revision", "key", "value")}
    return {
        name: b64encode(one).decode() if isinstance(one, bytes) else one
        for name, one in fields.items()
        if isinstance(one, str | int | bytes)
    }


class Watcher(Caller):
    """A watch that begins before its primitive exists, and must last as long as its program. Its events also
    go into the history if the checker can judge them."""

    def __init__(self, episode, program, type, expected, *, is_prompt=False):
        """``is_prompt`` says that no fault strikes the program, so that the watch must not fall silent."""
        super().__init__(episode, program, type, False)
        self.expected, self.seen, self.is_closed = expected, [], False
        limits = {"silence_ms": SILENCE_MS} if is_prompt else {}
        self.note("invoke", kind="watch", name=self.name, op="open", args=[self.kind], **limits)
        self.watch = self.handle("watch")
        self.note("ok", result=None)

    def note(self, type, **fields):
        if self.kind in watches.WATCHED:
            self.episode.note(type, self.process, **fields)

    def run(self):
        while True:
            self.note("invoke", kind="watch", name=self.name, op="next")
            try:
                event = self.watch("next")
            except Failed:
                if self.is_closed or self.program.is_killed:
                    return
                raise
            self.note("ok", result=event)
            self.seen.append(event)

    def is_behind(self):
        """Fails if the events so far differ from Python's. Only those of one partition have an order."""
        seen, expected = [*self.seen], [*self.expected]
        for partition in {one.partition for one in expected}:
            wanted = [_fields(one) for one in expected if one.partition == partition]
            got = [one for one in seen if one["partition"] == partition]
            for event, fields in zip(got, wanted, strict=False):
                assert fields.items() <= event.items(), f"{self.name}: got {event}, but Python got {fields}"
        written = self.episode.written.get(self.type)
        missing = written and written - {one["value"] for one in seen}
        return not self.program.is_killed and (missing or len(seen) != len(expected))

    def close(self):
        self.is_closed = True
        if not self.program.is_killed:
            self.watch("close")
