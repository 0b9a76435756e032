"""Admin requests to every group, against a driver that plays a node with a limit on requests."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from quorate.primitives.errors import Code, Overloaded, Unavailable
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import Revision
from quorate.primitives.wire.records import Answer
from quorate.router.client.admin import CONCURRENT_GROUPS_MAX, Administrator
from quorate.router.client.trio_driver import TrioDriver

TICK_S = 0.05


class BoundedNode:
    """Answers for all groups except ``silent``, and accepts ``bound`` requests a tick. Also plays the
    client's driver."""

    def __init__(self, groups: int, bound: int, silent: tuple[int, ...] = ()) -> None:
        self.bound, self.silent = bound, silent
        self.taken = self.tick = self.refused = self.open = self.open_most = 0
        self.cancelled: list[int] = []
        self.core: Any = SimpleNamespace(
            shard_map=SimpleNamespace(groups=dict.fromkeys(range(groups))),
            node_requests=self,
            catalog=SimpleNamespace(map=lambda _: None),
            cancel=self.cancel,
        )

    def clock(self) -> int:
        return 0

    begin = clock

    def admin(self, operation: str, arguments: list[Any]) -> Any:
        tick = int(trio.current_time() / TICK_S)
        if tick != self.tick:
            self.tick, self.taken = tick, 0
        self.taken += 1
        self.open += 1
        self.open_most = max(self.open_most, self.open)
        return (arguments[0], self.taken <= self.bound)

    async def outcome(self, call: Any) -> Answer | None:
        await trio.lowlevel.checkpoint()
        if call is None:
            return None
        group, taken = call
        if group in self.silent:
            await trio.sleep_forever()
        self.open -= 1
        if not taken:
            self.refused += 1
            raise Overloaded("too many requests of administrators at once")
        if group == 3:
            raise Unavailable("the group's leader does not answer")
        return Answer(Code.OK, Revision(0), encode_value({"group": group}))

    def cancel(self, now_ms: int, call: Any) -> None:
        self.cancelled.append(call[0])


def administrator(node: BoundedNode) -> Administrator:
    return Administrator(cast(TrioDriver, node))


async def test_more_groups_than_a_node_accepts_requests_for_are_all_reported_in_order(
    autojump_clock: trio.testing.MockClock,
) -> None:
    node = BoundedNode(groups=500, bound=20)
    answers = await administrator(node).ask("", "groups", [])
    assert [one["group"] for one in answers] == list(range(500))
    assert [one for one in answers if "error" in one] == [
        {"group": 3, "error": "the group's leader does not answer"}
    ]
    assert node.refused
    assert node.open_most <= CONCURRENT_GROUPS_MAX


async def test_cancelling_an_admin_call_cancels_its_requests(autojump_clock: trio.testing.MockClock) -> None:
    node = BoundedNode(groups=8, bound=100, silent=(5,))
    with pytest.raises(trio.TooSlowError):
        with trio.fail_after(1):
            await administrator(node).ask("", "groups", [])
    assert node.cancelled == [5, 6, 7]
