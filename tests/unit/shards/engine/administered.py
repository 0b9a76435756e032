"""Engines that take an administrator's requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_control, encode_control
from tests.helpers.growing_engines import Growing

CLIENT = 7


class Administered(Growing):
    """A cluster with an administrator."""

    asked = 0

    def ask(self, number: int, *request: Any) -> Any:
        """Asks a node, and returns the reply's value, or the text of a refusal."""
        self.asked += 1
        frame = encode_control(FrameKind.ADMIN, [self.asked, *request])
        node = NodeId(number)
        self.client_frame(node, CLIENT, FrameKind.ADMIN, frame[HEADER_BYTES:])
        replies = self.to_clients.setdefault((node, CLIENT), [])
        replies.clear()
        self.run_until(lambda: bool(replies))
        (_, code, text), value = decode_control(replies[0][HEADER_BYTES:])
        return decode_value(value) if code == Code.OK else text

    def run_until(self, is_done: Callable[[], bool], ms: int = 60_000) -> None:
        end_ms = self.clock.now_ms + ms
        while not is_done():
            assert self.clock.now_ms < end_ms, (self.state.members, self.state.placements)
            self.run(50)

    def are_on(self, *nodes: int) -> bool:
        """Whether all data groups are on exactly these nodes, by their placements and their replicas."""
        groups = [group for group in self.state.placements if group != SYSTEM_GROUP]
        return all({*self.members(group)} == {*nodes} == self.holders(group) for group in groups)
