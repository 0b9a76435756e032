"""Whole simulated nodes that take several administrators' requests at once."""

from collections.abc import Sequence
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_control, encode_control
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.engine import Engine
from tests.fuzz.whole_nodes import Stage

Request = Sequence[Any]


class Administered(Stage):
    def __init__(self) -> None:
        super().__init__()
        self.begin(Caller("test", is_trusted=True))

    @property
    def leader(self) -> Engine:
        [found] = [one.engine for one in self.cluster.up.values() if one.engine.groups[SYSTEM_GROUP].leads]
        return found

    def send(self, *requests: Request) -> None:
        self.received.clear()
        for at, request in enumerate(requests):
            self.frame(FrameKind.ADMIN, encode_control(FrameKind.ADMIN, [at, *request])[HEADER_BYTES:])

    def done(self) -> list[bool]:
        """Whether each request has succeeded."""
        frames = [frame for frame in self.received if frame[4] == FrameKind.ADMIN_REPLY]
        return [one[1] == Code.OK for one in sorted(decode_control(one[HEADER_BYTES:])[0] for one in frames)]

    def together(self, *requests: Request) -> list[bool]:
        self.send(*requests)
        self.run(300)
        return self.done()
