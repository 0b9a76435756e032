"""``quorate rebalance``, ``pause``, ``resume`` and ``cluster upgrade``."""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import Flag
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer, changing, reading
from quorate.ops.cli.exits import notice
from quorate.ops.cli.output import Answer, Rows, write_result
from quorate.ops.cli.program import App
from quorate.ops.commands.cluster.changes import run_change, wait_until
from quorate.ops.commands.cluster.distance import leader_zone, timing
from quorate.ops.commands.cluster.leaderships import move_leaderships
from quorate.primitives.levels import LEVEL
from quorate.router.client.client import Client
from quorate.router.wire.answers import BalancePlan, Cluster

app: Final = App("cluster", help="The cluster as a whole: its features, timing and leaders.")
app.command(timing)
app.command(leader_zone)


@app.command
async def upgrade(*, common: CommonOptions = DEFAULTS) -> int:
    """Switch on the features of this release, once all nodes run it.

    After that, no node can go back to the previous release. Exit code 1: a node is down, or still runs the
    previous release. Then nothing has changed.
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
            plan: BalancePlan = await administer(client, "plan", True)
            cluster: Cluster = await administer(client, "cluster")
        if plan["more"]:
            notice(f"these are only the first {len(plan['steps'])} steps")
        if moving := cluster["changing_groups"]:
            notice(f"replicas are still moving in {moving} of the groups: see `quorate status`")
        elif not plan["steps"]:
            notice("the cluster is balanced: there is nothing to do")
        return await write_result(common.write, Rows(["step"], [{"step": step} for step in plan["steps"]]))
    unfinished = "the cluster is still being balanced; `quorate pause` stops that"
    return await run_change(common, "rebalance", [], background=background, unfinished=unfinished, wait=_even)


async def _even(client: Client) -> None:
    def is_even(now: Cluster) -> bool:
        return not (now["balancing"] or now["moves"] or now["evening_out_slots"] or now["changing_groups"])

    await wait_until(client, "slots moved", lambda now: now["slots_left"], is_even)
    await move_leaderships(client)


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
        answer = await administer(client, "pause", paused)
    return await write_result(common.write, Answer(answer))
