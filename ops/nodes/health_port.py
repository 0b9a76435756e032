"""Serves ``--health`` in a process that runs no node itself."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

import trio

from quorate.ops.cli.exits import Failure
from quorate.router.links.dialing import plain_reason
from quorate.router.links.network import SYSTEM
from quorate.shards.runtime.process.config import Address, address_text


@asynccontextmanager
async def answering(
    address: Address | None, hosts: Sequence[str], problems: Callable[[], dict[str, str]],
    warnings: Callable[[], dict[str, str]] = dict,
) -> AsyncIterator[None]:
    """Answers health checks during the block. ``hosts``: the host's names. ``problems`` returns the
    conditions by name, each with what is wrong, or an empty text. ``warnings`` returns those that do not
    keep the host from serving. Raises Failure if it cannot listen."""
    if address is None:
        yield
        return
    from quorate.shards.frontends.monitoring.health import Check  # Without the port, none of this is loaded.
    from quorate.shards.frontends.monitoring.http_port import HttpPort, host_names

    def conditions() -> list[Check]:
        found = [Check(name, problem) for name, problem in problems().items()]
        return found + [Check(name, text, is_serving=True) for name, text in warnings().items() if text]

    try:
        listeners = await SYSTEM.listen(*address)
    except OSError as error:
        raise Failure(f"cannot listen at --health {address_text(address)}: {plain_reason(error)}") from error
    port = HttpPort(None, host_names(*hosts, address[0]), only_health=True, conditions=conditions)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.run, listeners)
        yield
        nursery.cancel_scope.cancel()
