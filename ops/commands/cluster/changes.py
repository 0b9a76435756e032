"""Waits for changes that the cluster makes by itself, and shows their progress."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final

import trio

from quorate.ops.cli.common import CommonOptions, administer
from quorate.ops.cli.exits import CONDITION, UNKNOWN, Failure, notice, one_line, pick_main_error
from quorate.ops.cli.output import Answer, write_result
from quorate.ops.cli.progress import Progress
from quorate.ops.commands.cluster.waits import changing, print_cause, waiting
from quorate.primitives.errors import ClusterMismatch, Overloaded, QuorateError, Unavailable
from quorate.router.client.client import Client
from quorate.router.wire.answers import Cluster

_POLL_S: Final = 0.5
UNFINISHED_MOVES: Final = "slots are still on their way; `quorate slot map` shows where they are"


class Change:
    """A change of the cluster that continues whether or not the command waits for it."""

    def __init__(self) -> None:
        self.unfinished = ""
        """The message to print if the command ends before the change does. It is set once the cluster has
        accepted the change."""


@asynccontextmanager
async def connect_for_long_change(common: CommonOptions) -> AsyncIterator[tuple[Client, Change]]:
    """Yields a client and a :class:`Change`, for a command that starts a change and waits for it to finish.
    Only ``--timeout`` limits the wait. If the command ends early, it reports that the change continues."""
    change = Change()
    try:
        async with waiting(common) as client:
            yield client, change
    except BaseException as error:
        main_error = pick_main_error(error)
        if not change.unfinished or not isinstance(main_error, Failure | QuorateError | KeyboardInterrupt):
            raise
        if isinstance(main_error, QuorateError):
            raise Failure(f"{one_line(main_error)}; {change.unfinished}", UNKNOWN) from None
        if isinstance(main_error, Failure) and main_error.code == CONDITION:
            raise Failure(change.unfinished, CONDITION) from None
        notice(change.unfinished)
        raise


async def wait_until(
    client: Client, what: str, left: Callable[[Cluster], int], is_done: Callable[[Cluster], bool]
) -> None:
    """Polls until ``is_done`` is true for the cluster's state, and shows progress on standard error. ``left``
    returns the number of remaining steps, and ``what`` is their label."""
    total, was_paused = 0, False
    with Progress(what, total, guesses=False) as progress:
        while True:
            try:
                cluster: Cluster = await client.admin("cluster")
            except ClusterMismatch:
                raise
            # Group 0 is electing a leader, or the node has just left.
            except (Unavailable, Overloaded) as error:
                progress.show_status(str(error))
            else:
                remaining = left(cluster)
                total = max(total, remaining)
                progress.set_completed(total - remaining, total)
                if is_done(cluster):
                    return
                # Slot moves that are in progress continue despite a pause.
                is_paused = cluster.get("paused", False) and not cluster["moves"]
                if is_paused and not was_paused:
                    print_cause("The balancer is paused. `quorate resume` lets it go on.")
                was_paused = is_paused
            await trio.sleep(_POLL_S)


async def until_slots_rest(client: Client) -> None:
    """Waits until no slots are moving, and no emptied group is waiting to be removed."""
    await wait_until(client, "slots moved", lambda cluster: cluster["slots_left"], _are_slots_settled)


def _are_slots_settled(cluster: Cluster) -> bool:
    return not (cluster["moves"] or cluster["evening_out_slots"] or cluster["emptied_groups"])


async def run_change(
    common: CommonOptions,
    operation: str,
    arguments: Sequence[int],
    *,
    background: bool,
    unfinished: str = UNFINISHED_MOVES,
    wait: Callable[[Client], Awaitable[None]] = until_slots_rest,
) -> int:
    """Starts a change and prints the cluster's answer. Unless ``background`` is true, first waits for the
    change to finish. If the command ends before the change does, prints the message ``unfinished``."""
    if background:
        async with changing(common) as client:
            answer = await administer(client, operation, *arguments)
    else:
        async with connect_for_long_change(common) as (client, change):
            answer = await administer(client, operation, *arguments)
            change.unfinished = unfinished
            await wait(client)
    return await write_result(common.write, Answer(answer))
