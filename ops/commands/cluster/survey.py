"""Asks each node directly for its status."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final, cast

import trio

from quorate.ops.cli.common import Identity
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client, attach
from quorate.router.wire.status import Node, NodeStatus


async def status_of(client: Client) -> NodeStatus:
    """Calls ``Client.status``, and casts the result to ``NodeStatus``."""
    return cast(NodeStatus, await client.status())


async def ask_directly(nodes: Iterable[Node], identity: Identity, limit_s: float) -> dict[int, NodeStatus]:
    """Asks each of these nodes for its status over a separate connection. Returns the answers that arrive
    within ``limit_s``, by node id."""
    answers: dict[int, NodeStatus] = {}

    async def ask(node: Node) -> None:
        try:
            async with attach([node["client"]], **identity) as client:
                await client.reach()  # Fails at once if nothing listens at the address.
                status = await status_of(client)
        except QuorateError:
            return  # Leave this node out of the result.
        if status["node"] == node["node"]:  # The client may have failed over to another node.
            answers[node["node"]] = status

    with trio.move_on_after(limit_s):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(ask, node)
    return answers


class Survey:
    """Asks every node for its status, over connections that :meth:`run` keeps open. Used by one task."""

    def __init__(self, client: Client, identity: Identity | None = None) -> None:
        """``identity`` holds the credentials and token that ``client`` uses; the connections to the other
        nodes use them too."""
        self._main_client: Final = client
        self._identity: Final = identity or Identity(credentials=None, token=None)
        self._clients: Final[dict[str, Client]] = {}
        """A client for each node, by the node's address."""
        self._ready: Final[dict[str, trio.Event]] = {}
        # The channel is unbounded, but holds at most one address per node.
        self._send, self._receive = trio.open_memory_channel[str](math.inf)
        self.status = cast(NodeStatus, {"nodes": []})
        """The latest status of the node to which ``client`` is connected. It is a placeholder until the first
        call of :meth:`ask`."""
        self._answers: Mapping[int, NodeStatus] = {}

    async def last_answers(self, nodes: Iterable[Node]) -> Mapping[int, NodeStatus]:
        """Returns the statuses that these nodes gave in the last call of :meth:`ask`, without asking them
        again."""
        node_ids = {node["node"] for node in nodes}
        return {node: status for node, status in self._answers.items() if node in node_ids}

    async def run(self) -> None:
        """Keeps a connection to each node that :meth:`ask` has found, until cancelled."""
        async with trio.open_nursery() as nursery:
            async for address in self._receive:
                nursery.start_soon(self._keep_connection, address)

    async def _keep_connection(self, address: str) -> None:
        # Connection failures are not logged, because the `top` page shows which nodes are down.
        async with attach([address], **self._identity) as client:
            self._clients[address] = client
            self._ready[address].set()
            await trio.sleep_forever()

    async def ask(self, limit_s: float) -> tuple[list[Node], dict[int, NodeStatus]]:
        """Returns the cluster's nodes, and the status of each node that answers within ``limit_s``. Only the
        first call waits indefinitely for the node list; later calls reuse the old list if the cluster is
        down."""
        with trio.move_on_after(limit_s if self.status["nodes"] else math.inf):
            self.status = await status_of(self._main_client)
        nodes = self.status["nodes"]
        for node in nodes:
            if node["client"] not in self._ready:
                self._ready[node["client"]] = trio.Event()
                self._send.send_nowait(node["client"])
        answers: dict[int, NodeStatus] = {}

        async def one(node: Node) -> None:
            await self._ready[node["client"]].wait()
            status = await status_of(self._clients[node["client"]])
            # The client may have learned of other nodes and asked one of them instead.
            if status["node"] == node["node"]:
                answers[node["node"]] = status

        with trio.move_on_after(limit_s):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(one, node)
        self._answers = answers
        return nodes, answers
