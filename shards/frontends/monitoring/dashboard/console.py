"""Polls the whole cluster for the dashboard of one node, while a dashboard page is open or metrics are being
read."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from functools import partial
from typing import Final

import trio

from quorate.router.client.client import Client, attach
from quorate.router.links.link import ByteLink
from quorate.router.wire.status import Node
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.health.wording import Reason
from quorate.shards.frontends.gate.gate import LOCAL_CALLER
from quorate.shards.frontends.monitoring.dashboard.overview import (
    Overview,
    Sections,
    as_full_update,
    diff_sections,
)
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.measured import MeasuredNode
from quorate.shards.frontends.monitoring.observer import Observer

INTERVAL_S: Final = 1.0
GROUPS_PER_INTERVAL: Final = 1000
"""For every this many groups, the polling interval grows by ``INTERVAL_S``. Polls of large clusters are less
frequent because each poll takes CPU time from the nodes' own work."""
ANSWER_TIMEOUT_S: Final = 0.8
"""The seconds that a poll waits for the nodes' answers, with the default timing."""
ANSWER_S_MAX: Final = 4.0
VIEWERS_MAX: Final = 24
FRESH_S: Final = 5.0
"""Requests for metrics reuse the last poll of the cluster if it is newer than this many seconds."""


class Viewer:
    """One open dashboard page. After each poll it gets only the changes. If it has missed an update, it gets
    the complete state instead."""

    def __init__(self) -> None:
        self._pending: Sections | None = None
        self._updated = trio.Event()
        self._needs_all = True

    def publish(self, overview: Sections, changed_sections: Sections) -> None:
        """Offers the page the result of a new poll: ``overview`` is the complete state, and
        ``changed_sections`` has only its changes."""
        self._needs_all = self._needs_all or self._pending is not None
        self._pending = as_full_update(overview) if self._needs_all else changed_sections
        self._updated.set()

    async def next(self) -> Sections:
        """Waits for the next update of the page, and returns it."""
        await self._updated.wait()
        self._updated = trio.Event()
        update, self._pending, self._needs_all = self._pending or {}, None, False
        return update


class ClusterPoller:
    """Polls all nodes for the dashboard. The poller sends its requests through the local node, so it needs no
    network connection of its own."""

    def __init__(self, node: MeasuredNode, address: str, connect: Callable[[Caller], ByteLink]) -> None:
        """``connect`` opens an in-process connection to the local node for a given caller. ``address`` is
        that node's address."""
        self._node: Final = node
        self._address: Final = address
        self._connect: Final = connect
        self._overview: Final = Overview(node.name)
        self.ids: Final = SessionIds()
        self._viewers: Final[set[Viewer]] = set()
        self._wanted = trio.Event()
        """Set when a viewer or a request needs the poller to run."""
        self._observer: Final = Observer(self.ids)
        self._last_poll_s = -math.inf
        self._client: Client | None = None
        self._opened: trio.Event = trio.Event()

    async def run(self) -> None:
        """Polls the cluster while there are viewers, until cancelled. It does nothing before the first
        request."""
        await self._wanted.wait()
        try:
            async with self.connect_as(LOCAL_CALLER) as client:
                self._client = client
                self._opened.set()
                await self._poll_while_viewed(client)
        finally:
            self._client, self._opened = None, trio.Event()

    async def client(self) -> Client:
        """Returns the dashboard's client, which is connected to this node only. Waits for it to be opened on
        first use."""
        while self._client is None:
            self._wanted.set()
            await self._opened.wait()
        return self._client

    @property
    def is_full(self) -> bool:
        """Whether the node already serves the maximum number of open dashboards."""
        return len(self._viewers) >= VIEWERS_MAX

    @contextmanager
    def open_viewer(self) -> Iterator[Viewer]:
        """Yields a viewer that receives updates. The cluster is polled for as long as the block runs."""
        viewer = Viewer()
        self._viewers.add(viewer)
        self._wanted.set()
        try:
            yield viewer
        finally:
            self._viewers.discard(viewer)

    async def health(self) -> Sequence[Reason]:
        """Returns the health problems that ``quorate status`` would report. The result is empty if the nodes
        cannot be polled in time."""
        if trio.current_time() >= self._last_poll_s + FRESH_S:
            with trio.move_on_after(ANSWER_S_MAX + INTERVAL_S) as limit, self.open_viewer() as viewer:
                await viewer.next()
            if limit.cancelled_caught:
                return ()
        return self._overview.health

    def connect_as(self, caller: Caller) -> AbstractAsyncContextManager[Client]:
        """Returns a context manager that opens a client with the rights of ``caller``. Its actions appear in
        the audit log under the caller's name."""
        return attach([self._address], partial(self._dial, caller), name=f"dashboard of {self._node.name}")

    async def _dial(self, caller: Caller, address: str) -> ByteLink:
        await trio.lowlevel.checkpoint()
        if address != self._address:
            raise ConnectionRefusedError("the dashboard asks other nodes through this one")
        return self._connect(caller)

    async def _poll_while_viewed(self, client: Client) -> None:
        while True:
            if not self._viewers:
                self._wanted = trio.Event()
                await self._wanted.wait()
                continue
            began_s = trio.current_time()
            previous = self._overview.sections
            current = await self._poll(client)
            self._last_poll_s = trio.current_time()
            changed_sections = diff_sections(previous, current)
            for viewer in self._viewers:
                viewer.publish(current, changed_sections)
            groups = len(current["groups"])
            await trio.sleep_until(began_s + INTERVAL_S * max(1, math.ceil(groups / GROUPS_PER_INTERVAL)))

    async def _poll(self, client: Client) -> Sections:
        """Polls all connected nodes once, and returns the updated sections of the overview."""
        engine = self._node.engine
        shard_map = engine.shard_map
        infos = () if shard_map is None else sorted(shard_map.nodes.values(), key=lambda info: info.id)
        peers = engine.forwarding.connected_peers
        nodes: list[Node] = [
            {
                "node": info.id,
                "name": info.name,
                "client": info.client_address,
                "peer": info.peer_address,
                "connected": info.id == engine.node or info.id in peers,
            }
            for info in infos
        ]
        connected = [node["node"] for node in nodes if node["connected"]]
        limit_s = min(ANSWER_TIMEOUT_S * engine.timing.timeout_scale, ANSWER_S_MAX)
        observed = await self._observer.look(client, connected, limit_s)
        # A node may have gone while the others answered.
        connected = [node for node in connected if node == engine.node or node in peers]
        return self._overview.take(time.time(), nodes, connected, observed)
