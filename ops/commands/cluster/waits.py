"""Opens clients for operator commands. If a command has to wait, its client reports which node is holding the
command up, and what the operator can do.

These functions wrap the clients of ``ops/cli/common.py``. While a slow command runs, a background task checks
the cluster's health as ``status`` does. The cause is then already known when the command fails, so reporting
the cause does not extend the timeout. ``shards/engine/health/waits.py`` builds the text of the cause.
"""

from __future__ import annotations

import os
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

import trio

from quorate.ops.cli import common as plain
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import CONDITION, UNAVAILABLE, UNKNOWN, Failure, notice, pick_main_error
from quorate.ops.cli.tables import printable
from quorate.ops.commands.cluster.survey import status_of
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client
from quorate.router.wire.status import Node, NodeStatus

FIRST_POLL_S: Final = 1.0
"""Delay before the first health check, so that a quick command sends no additional request."""
POLL_S: Final = 3.0
ANSWER_TIMEOUT_S: Final = 2.0
REPORT_INTERVAL_S: Final = 10.0
"""The interval at which a waiting command prints any new reasons for its wait."""
CAUSES_MAX: Final = 3


def reading(common: CommonOptions) -> AbstractAsyncContextManager[Client]:
    """Opens a client for a command that only reads. The client reports why the command waits."""
    return _report_wait_causes(plain.connect_to_read(common))


def changing(common: CommonOptions) -> AbstractAsyncContextManager[Client]:
    """Opens a client for a command that writes. The client reports why the command waits."""
    return _report_wait_causes(plain.connect_to_write(common))


def waiting(common: CommonOptions) -> AbstractAsyncContextManager[Client]:
    """Opens a client for a command that has no timeout unless ``--timeout`` is given. The client reports why
    the command waits."""
    return _report_wait_causes(plain.waiting(common))


def print_cause(cause: str) -> None:
    """Prints why a command is waiting."""
    text = f"waiting: {printable(cause)}"
    # On a terminal, write through sys.stderr, so that a progress bar can make room for the line.
    if os.isatty(2):
        sys.stderr.write(f"quorate: {text}\n")
    else:
        notice(text)


@asynccontextmanager
async def _report_wait_causes(connection: AbstractAsyncContextManager[Client]) -> AsyncIterator[Client]:
    causes = _WaitCauses()
    try:
        async with connection as client, causes.track(client):
            yield client
    except BaseException as error:
        failure = pick_main_error(error)
        if isinstance(failure, Failure) and failure.code in (CONDITION, UNAVAILABLE, UNKNOWN):
            causes.print_new()
        raise


class _WaitCauses:
    """Tracks and prints the reasons why one command is waiting."""

    def __init__(self) -> None:
        self._latest: Sequence[str] = ()
        self._printed: Sequence[str] = ()

    def print_new(self) -> None:
        """Prints the causes that are new since the last call."""
        for cause in self._latest:
            if cause not in self._printed:
                print_cause(cause)
        self._printed = self._latest

    @asynccontextmanager
    async def track(self, client: Client) -> AsyncIterator[None]:
        """Keeps the causes up to date while the ``async with`` block runs. An exception from the block
        propagates without an ExceptionGroup around it."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._poll_causes, client)
                nursery.start_soon(self._print_periodically)
                yield
                nursery.cancel_scope.shield = True  # The block has ended, so no timeout may fail it now.
                nursery.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            error = pick_main_error(group)
            raise error from error.__cause__

    async def _print_periodically(self) -> None:
        while True:
            await trio.sleep(REPORT_INTERVAL_S)
            self.print_new()

    async def _poll_causes(self, client: Client) -> None:
        await trio.sleep(FIRST_POLL_S)
        # Imported late, so that quick commands start faster.
        from quorate.ops.commands.cluster.condition import HealthCheck

        health_check = HealthCheck(client, _skip_direct_queries)
        while True:
            try:
                verdict = await health_check.ask(await status_of(client), ANSWER_TIMEOUT_S)
            # Ignore the error. Either the command gets the same error itself, or the command is not affected.
            except QuorateError:
                verdict = {}
            self._latest = verdict.get("awaited", [])[:CAUSES_MAX]
            await trio.sleep(POLL_S)


async def _skip_direct_queries(nodes: Sequence[Node]) -> dict[int, NodeStatus]:
    """Returns no statuses, instead of asking nodes directly. Asking them would need another client, which
    would read the credentials again. That fails if the credentials came from a pipe."""
    return {}
