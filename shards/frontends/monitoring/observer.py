"""Polls all nodes of a cluster for their state and their waiting sessions, through a client connected to one
node. Used by the dashboard and the command line."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import trio

from quorate.primitives.errors import PermissionDenied, QuorateError
from quorate.router.client.client import Client
from quorate.router.wire.answers import (
    Claim,
    ClaimedPartition,
    Cluster,
    NodeObservation,
    PrimitiveDescription,
    PrimitiveRow,
    RunningPage,
    RunningTask,
    SessionClient,
)
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds

CONTENDED_GROUPS_MAX: Final = 32
"""The maximum number of groups that one poll asks for their waiting sessions. The groups with the most
waiting calls are chosen."""


class PollResult(NamedTuple):
    """The answers to one poll of the cluster."""

    answers: Mapping[int, NodeObservation]
    """The answer of each node that answered, by node id."""
    cluster: Cluster | None = None
    """The answer of the leader of group 0; None if it did not answer."""
    contended: Sequence[ClaimedPartition] = ()
    """The partitions for which sessions wait, sorted by the number of claims, highest first."""
    replicas: Mapping[int, Sequence[int]] = MappingProxyType({})
    """For each group: the nodes that should have a replica, according to the shard map. A group is listed
    even if none of its nodes answered."""


class Observer:
    """Polls a cluster. Between polls it remembers its position in each node's event journal, and each group's
    last answer about waiting sessions."""

    def __init__(self, ids: SessionIds) -> None:
        self._ids: Final = ids
        self._waiting_groups: Sequence[int] = ()
        """The groups with waiting calls, sorted by the number of those calls, highest first."""
        self._may_ask_waiting = True
        """False once the user turns out not to be an administrator; polls then skip the question about
        waiting sessions."""
        self._contended: Final[dict[int, Sequence[ClaimedPartition]]] = {}
        """By group: the partitions for which sessions wait."""
        self._journal_positions: Final[dict[int, tuple[str, int]]] = {}
        """By node: its boot id, and the last entry of its journal that has been read."""

    async def look(self, client: Client, nodes: Sequence[int], timeout_s: float) -> PollResult:
        """Polls ``nodes`` and the cluster, and returns the answers that arrive within ``timeout_s``."""
        answers: dict[int, NodeObservation] = {}
        cluster: list[Cluster] = []
        replicas: dict[int, Sequence[int]] = {}

        async def observe(node: int) -> None:
            boot, after = self._journal_positions.get(node, ("", 0))
            try:
                answer: NodeObservation = await client.admin("observe", node, boot, after)
            except QuorateError:
                return  # The node is shown as down unless it answers a later poll soon.
            self._journal_positions[node] = answer["journal"]["boot"], answer["journal"]["last"]
            answers[node] = answer

        async def ask_cluster() -> None:
            try:
                cluster.append(await client.admin("cluster"))
            except QuorateError:
                return  # Group 0 currently has no leader. The dashboard reports that.

        async def ask_groups() -> None:
            try:
                groups = (await client.shard_map()).groups
            except QuorateError:
                return
            for group, group_info in groups.items():
                replicas[int(group)] = [int(node) for _, node in group_info.replicas]

        # A poll has two steps. The nodes' answers name the groups with waiting calls, and the second step
        # asks these groups. But a silent node uses up the whole timeout, so the second step may never begin.
        # The first step therefore already asks the groups that the previous poll found.
        previous_groups = self._waiting_groups
        with trio.move_on_after(timeout_s):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask_cluster)
                nursery.start_soon(ask_groups)
                for node in nodes:
                    nursery.start_soon(observe, node)
                for group in previous_groups:
                    nursery.start_soon(self._ask_waiting, client, group)
            async with trio.open_nursery() as nursery:
                for group in _most_contended_groups(answers):
                    if group not in previous_groups:
                        nursery.start_soon(self._ask_waiting, client, group)
        waiting = _most_contended_groups(answers)
        # The nodes that did not answer may lead groups from the previous poll, so keep those groups.
        if len(answers) < len(nodes):
            waiting += [group for group in previous_groups if group not in waiting]
        self._waiting_groups = waiting[:CONTENDED_GROUPS_MAX]
        contended = [one for group in self._waiting_groups for one in self._contended.get(group, ())]
        contended.sort(key=lambda one: (-len(one["claims"]), one["slot"], one["id"], one["partition"]))
        return PollResult(answers, cluster[0] if cluster else None, contended, replicas)

    async def _ask_waiting(self, client: Client, group: int) -> None:
        """Asks a group's leader which sessions hold its primitives, and which wait for them. If the request
        fails, the previous answer is kept."""
        if not self._may_ask_waiting:
            return
        try:
            partitions: list[ClaimedPartition] = await client.admin("contended", group)
            await add_names(client, partitions)
        except PermissionDenied:
            self._may_ask_waiting = False  # Stop asking, because each refusal adds a line to the audit log.
            return
        except QuorateError:
            return
        for partition in partitions:
            self._ids.shorten_all(partition["claims"])
        self._contended[group] = partitions


def _most_contended_groups(answers: Mapping[int, NodeObservation]) -> list[int]:
    waiting = sorted(
        (pair for answer in answers.values() for pair in answer["waiting"]), key=lambda pair: -pair[1]
    )
    return [group for group, _ in waiting[:CONTENDED_GROUPS_MAX]]


async def add_names(client: Client, rows: Sequence[PrimitiveRow]) -> None:
    """Fills in the missing primitive names of the rows. The name of a partitioned primitive may be stored in
    another group."""
    owners = (await client.shard_map()).owners

    async def fetch_name(row: PrimitiveRow) -> None:
        slot, revision = row["id"]
        try:
            row["name"] = await client.admin("name", owners[slot], slot, revision) or None
        except QuorateError:
            return  # The primitive is shown without its name.

    async with trio.open_nursery() as nursery:
        for row in rows:
            if row["name"] is None:
                nursery.start_soon(fetch_name, row)


async def list_claims(
    ask: Callable[..., Awaitable[Any]], ids: SessionIds, info: PrimitiveDescription, partitions_max: int
) -> list[Claim]:
    """Returns the claims on a primitive such as a lock. Each claim is a session that holds the primitive or
    waits for it. The claims are sorted by partition, with holders first. ``ask`` sends admin requests, like a
    client's ``admin`` method."""
    claims_by_partition: list[tuple[int, list[Claim]]] = []

    async def ask_partition(index: int, slot: int, group: int) -> None:
        answer = await ask("claims", group, slot, *info["id"], index)
        ids.shorten_all(answer)
        claims_by_partition.append((index, answer))

    async with trio.open_nursery() as nursery:
        for partition in info["partitions"][:partitions_max]:
            nursery.start_soon(ask_partition, partition["partition"], partition["slot"], partition["group"])
    return [claim for _, claims in sorted(claims_by_partition, key=lambda pair: pair[0]) for claim in claims]


async def list_running(
    ask: Callable[..., Awaitable[Any]], ids: SessionIds, info: PrimitiveDescription
) -> list[RunningTask]:
    """Returns the tasks that workers have taken from a work queue, the longest-running first. ``ask`` sends
    admin requests, like a client's ``admin`` method."""
    tasks: list[RunningTask] = []
    start: bytes | None = b""
    while start is not None:
        page: RunningPage = await ask("running", info["partitions"][0]["group"], *info["id"], start)
        tasks += page["tasks"]
        start = page["following"]
    ids.shorten_all(tasks)
    return sorted(tasks, key=lambda task: -math.inf if task["running_s"] is None else -task["running_s"])


async def fetch_session_clients(
    client: Client, ids: SessionIds, sessions: Iterable[str]
) -> dict[str, SessionClient]:
    """Returns the name, host and user of each session's client. ``sessions`` and the keys of the result are
    shortened session ids."""
    full_ids = [full_id for session in sessions if (full_id := ids.cached_full_id(session)) is not None]
    raw_ids = [bytes.fromhex(session) for session in full_ids]
    by_session: dict[str, SessionClient] = {}

    async def ask(node: int) -> None:
        try:
            clients = await client.admin("clients", node, *raw_ids)
            by_session.update((ids.shorten(session), one) for session, one in clients.items())
        except QuorateError:
            # The node is down. The clients' names are optional, so ignore it.
            return

    if raw_ids:
        async with trio.open_nursery() as nursery:
            for node in (await client.shard_map()).nodes:
                nursery.start_soon(ask, int(node))
    return by_session
