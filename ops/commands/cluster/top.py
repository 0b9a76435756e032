"""``quorate top``: the load of nodes and groups, refreshed until interrupted.

```console
$ quorate top --count 1 | head -n 1
healthy   nodes 1 of 1 up   groups 5 of 5 led   entries/s -   cluster ...
$ quorate top --count 1 | grep -A 2 '^node '
node   client            up    groups   leads   entries/s   ...
...
n1     ...   yes        5       5           -   ...
$ quorate top --count 2 --interval 100ms -w jsonl | wc -l
2
```

On PostgreSQL, the page also shows the processes and the database, as [`status`](#status) does.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Final, cast

import trio

from quorate.ops.cli.arguments import Positive, Seconds
from quorate.ops.cli.common import DEFAULTS, CommonOptions, connected, reach
from quorate.ops.cli.output import Live, Row
from quorate.ops.commands.cluster.condition import HealthCheck, Verdict
from quorate.ops.commands.cluster.survey import Survey
from quorate.ops.commands.cluster.top_page import Page, fit_to_terminal, format_page, simple
from quorate.ops.commands.data.following import consume_rows, follow
from quorate.primitives.errors import QuorateError
from quorate.primitives.wire.limits import ELECTION_MS
from quorate.router.client.client import Client
from quorate.shards.engine.health.rates import Statuses, build_frame

INTERVAL_S: Final = 1.0
_NODE_TIMEOUT_S: Final = 1.0
"""A node that takes longer than this to answer is shown as down. The timeout is scaled by the cluster's
election timeout."""
_SHARD_MAP_TIMEOUT_S: Final = 3.0


async def top(
    *, interval: Seconds = INTERVAL_S, count: Positive | None = None, common: CommonOptions = DEFAULTS
) -> int:
    """Show whether the cluster is healthy, its load, who waits for whom, and slow calls of the last minute.

    The page is refreshed until interrupted, or until --timeout expires. A small terminal shows only the
    busiest groups, and fewer columns. -w jsonl prints one object for each refresh.

    "entries/s" counts committed log entries, "reads/s" the reads at all replicas of a group, and "calls/s"
    the calls that a node has served. "behind" is how many entries the slowest replica still has to apply.
    "cpu" is the node's share of one CPU since the last refresh.

    Parameters
    ----------
    interval
        Time between refreshes.
    count
        Stop after this many refreshes.
    """
    async with connected(common, tells=False) as client:
        await reach(client, common)
        survey = Survey(client, common.identity())
        health_check = HealthCheck(client, survey.last_answers)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(survey.run)
            frames = _generate_frames(client, survey, health_check, interval)
            if common.write == "table" and sys.stdout.isatty():
                code = await _show_full_screen(common, frames, count)
            else:
                code = await follow(common, _PAGE_FORMATS, frames, count=count)
            nursery.cancel_scope.cancel()
    return code


async def _generate_frames(
    client: Client, survey: Survey, health_check: HealthCheck, interval_s: float
) -> AsyncGenerator[Row]:
    previous_answers: Statuses | None = None
    previous_time = trio.current_time()
    # Ignore a failure here, because the page must also work with a node that is not ready.
    with trio.move_on_after(_SHARD_MAP_TIMEOUT_S), suppress(QuorateError):
        await client.shard_map()  # The shard map carries the cluster's election timeout.
    while True:
        now = trio.current_time()
        timeout_s = _NODE_TIMEOUT_S * client.driver.core.settings.election_ms / ELECTION_MS
        nodes, answers = await survey.ask(timeout_s)
        verdict: Verdict = {}
        with trio.move_on_after(timeout_s):
            verdict = await health_check.ask(survey.status, timeout_s)
        page = build_frame(nodes, answers, previous_answers, now - previous_time)
        if "database" in survey.status:
            page.setdefault("database", None)  # None means that no process answered.
        yield {**page, **verdict}
        previous_answers, previous_time = answers, now
        await trio.sleep_until(now + interval_s)


_PAGE_FORMATS: Final = Live(
    lambda row: format_page(cast(Page, row)), simple=lambda row: simple(cast(Page, row))
)


async def _show_full_screen(common: CommonOptions, frames: AsyncGenerator[Row], count: int | None) -> int:
    """Redraws a full-screen page with each frame; the terminal is restored at the end."""
    from rich.console import Console
    from rich.live import Live as Screen

    console = Console(file=sys.stdout, highlight=False)
    with Screen(console=console, screen=True, auto_refresh=False) as screen:

        async def draw(shown: Row) -> None:
            screen.update(fit_to_terminal(console, cast(Page, shown)), refresh=True)

        return await consume_rows(common, frames, draw, count=count)
