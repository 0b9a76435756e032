"""Finds a node by the groups that it leads."""

from collections import Counter

import trio

import quorate
from quorate.testing import Cluster, Node


async def busiest(cluster: Cluster, client: quorate.Client) -> Node:
    """The node that leads most groups, as some node sees it."""
    while True:
        with trio.move_on_after(2):
            status = await client.status()
            leaders = Counter(one["leader"] for one in status["groups"] if one["leader"] is not None)
            if leaders:
                (leader, _), *_ = leaders.most_common(1)
                return cluster.nodes[int(leader) - 1]
        await trio.sleep(0.05)
