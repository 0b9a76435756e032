"""Asks all nodes of a cluster how they are, and who waits for whom, through a client of one of them. For the
dashboard and the command line."""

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
    OfPrimitive,
    PrimitiveDescription,
    RunningPage,
    RunningTask,
    SessionClient,
)
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds

CONTENDED_GROUPS_MAX: Final = 32
"""Groups that are asked who waits for whom: those with the most waiting calls."""


class Observed(NamedTuple):
    """The answers to one poll of the cluster."""

    answers: Mapping[int, NodeObservation]
    """By node id: the answer of each node that gave one."""
    cluster: Cluster | None = None
    """The answer of the leader of group 0; None if it did not answer."""
    contended: Sequence[ClaimedPartition] = ()
    """The partitions for which sessions wait, those with the most first."""
    replicas: Mapping[int, Sequence[int]] = MappingProxyType({})
    """By group: the nodes that should have a replica, as far as a node said. Some may have no node that
    answers."""


class Observer:
    """Remembers up to where it knows each node's journal, and the last answer about waiting sessions."""

    def __init__(self, ids: SessionIds) -> None:
        self._ids: Final = ids
        self._waiting: Sequence[int] = ()
        """The groups with waiting calls, those with the most first."""
        self._may_ask_waiting = True
        """False: the user is no administrator, so only the other questions are asked."""
        self._contended: Final[dict[int, Sequence[ClaimedPartition]]] = {}
        """By group: the partitions for which sessions wait."""
        self._after: Final[dict[int, tuple[str, int]]] = {}
        """By node: its start, and the last entry of its journal that is known."""

    async def look(self, client: Client, nodes: Sequence[int], limit_s: float) -> Observed:
        """Asks these nodes, and takes the answers that come within ``limit_s``."""
        answers: dict[int, NodeObservation] = {}
        cluster: list[Cluster] = []
        replicas: dict[int, Sequence[int]] = {}

        async def observe(node: int) -> None:
            boot, after = self._after.get(node, ("", 0))
            try:
                answer: NodeObservation = await client.admin("observe", node, boot, after)
            except QuorateError:
                return  # It is shown as down unless it answers soon.
            self._after[node] = answer["journal"]["boot"], answer["journal"]["last"]
            answers[node] = answer

        async def ask_cluster() -> None:
            try:
                cluster.append(await client.admin("cluster"))
            except QuorateError:
                return  # Group 0 has no leader at present. The page says so.

        async def ask_groups() -> None:
            try:
                groups = (await client.shard_map()).groups
            except QuorateError:
                return
            for group, one in groups.items():
                replicas[int(group)] = [int(node) for _, node in one.replicas]

        # The answers name the groups with waiting calls. Those of the last poll are asked at once, too: a
        # silent node uses up the whole timeout, and the second step would never begin.
        previous = self._waiting
        with trio.move_on_after(limit_s):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask_cluster)
                nursery.start_soon(ask_groups)
                for node in nodes:
                    nursery.start_soon(observe, node)
                for group in previous:
                    nursery.start_soon(self._ask_waiting, client, group)
            async with trio.open_nursery() as nursery:
                for group in _most(answers):
                    if group not in previous:
                        nursery.start_soon(self._ask_waiting, client, group)
        waiting = _most(answers)
        if len(answers) < len(nodes):  # The others may lead the groups that were known.
            waiting += [group for group in previous if group not in waiting]
        self._waiting = waiting[:CONTENDED_GROUPS_MAX]
        contended = [one for group in self._waiting for one in self._contended.get(group, ())]
        contended.sort(key=lambda one: (-len(one["claims"]), one["slot"], one["id"], one["partition"]))
        return Observed(answers, cluster[0] if cluster else None, contended, replicas)

    async def _ask_waiting(self, client: Client, group: int) -> None:
        """Asks a group's leader who waits for whom. Until it answers, the last answer is shown."""
        if not self._may_ask_waiting:
            return
        try:
            found: list[ClaimedPartition] = await client.admin("contended", group)
            await add_names(client, found)
        except PermissionDenied:
            self._may_ask_waiting = False  # Each refusal is a line in the audit log.
            return
        except QuorateError:
            return
        for one in found:
            self._ids.shorten_all(one["claims"])
        self._contended[group] = found


def _most(answers: Mapping[int, NodeObservation]) -> list[int]:
    waiting = sorted(
        (pair for answer in answers.values() for pair in answer["waiting"]), key=lambda pair: -pair[1]
    )
    return [group for group, _ in waiting[:CONTENDED_GROUPS_MAX]]


async def add_names(client: Client, found: Sequence[OfPrimitive]) -> None:
    """Adds the names of partitioned primitives, which other groups may have."""
    owners = (await client.shard_map()).owners

    async def ask(one: OfPrimitive) -> None:
        slot, revision = one["id"]
        try:
            one["name"] = await client.admin("name", owners[slot], slot, revision) or None
        except QuorateError:
            return  # It is shown without its name.

    async with trio.open_nursery() as nursery:
        for one in found:
            if one["name"] is None:
                nursery.start_soon(ask, one)


async def claims_to(
    ask: Callable[..., Awaitable[Any]], ids: SessionIds, info: PrimitiveDescription, partitions_max: int
) -> list[Claim]:
    """The sessions that hold a primitive, such as a lock, or wait for it: by partition, holders first.
    ``ask`` is a client's ``admin``, or does the same."""
    found: list[tuple[int, list[Claim]]] = []

    async def ask_partition(at: int, slot: int, group: int) -> None:
        answer = await ask("claims", group, slot, *info["id"], at)
        ids.shorten_all(answer)
        found.append((at, answer))

    async with trio.open_nursery() as nursery:
        for one in info["partitions"][:partitions_max]:
            nursery.start_soon(ask_partition, one["partition"], one["slot"], one["group"])
    return [claim for _, claims in sorted(found, key=lambda pair: pair[0]) for claim in claims]


async def list_running(
    ask: Callable[..., Awaitable[Any]], ids: SessionIds, info: PrimitiveDescription
) -> list[RunningTask]:
    """The tasks that workers have taken from a work queue, the longest first. ``ask`` is as above."""
    tasks: list[RunningTask] = []
    start: bytes | None = b""
    while start is not None:
        page: RunningPage = await ask("running", info["partitions"][0]["group"], *info["id"], start)
        tasks += page["tasks"]
        start = page["following"]
    ids.shorten_all(tasks)
    return sorted(tasks, key=lambda task: -math.inf if task["running_s"] is None else -task["running_s"])


async def clients_of(client: Client, ids: SessionIds, sessions: Iterable[str]) -> dict[str, SessionClient]:
    """By session, shortened like those given: what its client calls itself, its host and its user."""
    known = [whole for session in sessions if (whole := ids.known(session)) is not None]
    wanted = [bytes.fromhex(session) for session in known]
    found: dict[str, SessionClient] = {}

    async def ask(node: int) -> None:
        try:
            clients = await client.admin("clients", node, *wanted)
            found.update((ids.shorten(session), one) for session, one in clients.items())
        except QuorateError:
            return  # It is down, or runs an older release. The names are an addition.

    if wanted:
        async with trio.open_nursery() as nursery:
            for node in (await client.shard_map()).nodes:
                nursery.start_soon(ask, int(node))
    return found
