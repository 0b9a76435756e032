"""``quorate rebalance``, ``pause``, ``resume`` and ``cluster upgrade``."""

from __future__ import annotations

from typing import Any, Final

from quorate.ops.cli.arguments import Flag
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer, changing, reading
from quorate.ops.cli.exits import notice
from quorate.ops.cli.output import Answer, Rows, write_result
from quorate.ops.cli.program import App
from quorate.ops.commands.cluster.changes import Cluster, changing_slowly, slots_to_move, wait_until
from quorate.ops.commands.cluster.distance import leader_zone, timing
from quorate.ops.commands.cluster.leaderships import move_leaderships
from quorate.primitives.levels import LEVEL

app: Final = App("cluster", help="The cluster as a whole: its features, timing and leaders.")
app.command(timing)
app.command(leader_zone)


@app.command
async def upgrade(*, common: CommonOptions = DEFAULTS) -> int:
    """Switch on the features of this release, once all nodes run it.

    After that, no node can go back to the former release. Exit code 1: a node is down, or still runs the
    former release. Then nothing has changed.
    """
    async with changing(common) as client:
        answer = await administer(client, "upgrade", LEVEL)
    return await write_result(common.write, Answer(answer, f"level {answer['level']}"))


async def rebalance(
    *, dry_run: Flag = False, background: Flag = False, common: CommonOptions = DEFAULTS
) -> int:
    """Even out the slots of groups, and the replicas and leaderships of nodes.

    The balancer evens out replicas and leaderships by itself. Slots move only with this command, and when
    groups are added or removed. The command ends when slots, replicas and leaderships have moved.

    Parameters
    ----------
    dry_run
        Only print the steps.
    background
        Do not wait for the end.
    """
    if dry_run:
        async with reading(common) as client:
            answer = await administer(client, "plan", True)
            changing = (await administer(client, "cluster"))["changing_groups"]
        if answer["more"]:
            notice(f"these are only the first {len(answer['steps'])} steps")
        if changing:
            notice(f"replicas are still moving in {changing} of the groups: see `quorate status`")
        elif not answer["steps"]:
            notice("the cluster is balanced: there is nothing to do")
        return await write_result(common.write, Rows(["step"], [{"step": step} for step in answer["steps"]]))
    if background:
        async with changing(common) as client:
            answer = await administer(client, "rebalance")
    else:
        async with changing_slowly(common) as (client, change):
            answer = await administer(client, "rebalance")
            change.unfinished = "the cluster is still being balanced; `quorate pause` stops that"
            await wait_until(client, "slots moved", slots_to_move, _is_even)
            await move_leaderships(client)
    return await write_result(common.write, Answer(answer))


def _is_even(cluster: Cluster) -> bool:
    changes = ("balancing", "moves", "evening_out_slots", "changing_groups")
    return not any(cluster[change] for change in changes)


async def pause(*, common: CommonOptions = DEFAULTS) -> int:
    """Stop the balancer: it moves no replicas, leaderships or slots, and no spare takes over.

    `quorate slot move` and `quorate group split` still move slots.
    """
    return await _set_paused(common, True)


async def resume(*, common: CommonOptions = DEFAULTS) -> int:
    """Let the balancer go on."""
    return await _set_paused(common, False)


async def _set_paused(common: CommonOptions, paused: bool) -> int:
    async with changing(common) as client:
        answer: dict[str, Any] = await administer(client, "pause", paused)
    return await write_result(common.write, Answer(answer))
