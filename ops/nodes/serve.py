"""``quorate serve``: runs one node in this process until a signal."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from quorate.ops.backups.schedule import Schedule
from quorate.ops.cli.exits import DONE, INTERRUPTED, Failure, notice, pick_main_error
from quorate.ops.cli.signals import STOPPING, stop_signal, wait_for_end_of_input
from quorate.ops.nodes.config import Settings
from quorate.ops.nodes.notify import SERVES_OTHERS, ServiceManager
from quorate.ops.nodes.supervisor import HEARTBEAT_S
from quorate.router.lines import write_line
from quorate.shards.frontends.monitoring.health import describe_missing_machines
from quorate.shards.frontends.monitoring.measured import DatabaseStatus
from quorate.shards.logs import log
from quorate.shards.node.node import RunningNode, run_node
from quorate.shards.runtime.process.config import (
    NodeConfig,
    NodeFailed,
    NodeRemoved,
    StartError,
    format_host_port,
)
from quorate.shards.runtime.process.faults import keep_running

ROLE_POLL_S: Final = 0.1
"""Seconds between checks of whether a database-backed process has changed its role, for example from standby
to active."""

LOST_PERCENT_MAX: Final = 20


def node_config(settings: Settings) -> NodeConfig:
    """Returns the final configuration of the node. This adds two settings: simulated message loss for
    benchmarks, and backup streaming for the etcd API. They are added this late so that a supervisor process
    does not import their code or log their warnings."""
    node = replace(settings.node, engine=replace(settings.node.engine, lost_ppm=_lost_ppm()))
    if not node.etcd:
        return node
    from quorate.ops.backups.streaming import stream_backup  # only needed with the etcd API

    return replace(node, etcd_settings=replace(node.etcd_settings, stream_backup=stream_backup))


def _lost_ppm() -> int:
    """Returns the rate, in parts per million, at which the node deliberately drops messages between replicas.
    Benchmarks set it with ``QUORATE_LOSE_PERCENT``. Raises Failure."""
    text = os.environ.get("QUORATE_LOSE_PERCENT") or "0"
    if not (text.isascii() and text.isdigit() and int(text) <= LOST_PERCENT_MAX):
        raise Failure(f"QUORATE_LOSE_PERCENT={text}: expected a whole number from 0 to {LOST_PERCENT_MAX}")
    if int(text):
        log.warning("this node drops messages on purpose", variable="QUORATE_LOSE_PERCENT", percent=int(text))
    return int(text) * 10_000


async def run(
    settings: Settings,
    *,
    until_eof: bool,
    served: Callable[[], Awaitable[None]] | None = None,
    waits_for_supervisor: Callable[[RunningNode], str] | None = None,
) -> int:
    """Runs the node until a signal, or with ``until_eof`` until standard input ends. Returns the exit code.
    Once the node serves clients, calls ``served`` in the background. If ``waits_for_supervisor`` is given, it
    must return the condition that the node still waits for. That text is printed regularly, as a heartbeat
    for the supervisor process. Raises Failure if the node cannot start or fails."""
    received_signals: list[int] = []
    manager = ServiceManager()
    if settings.node.machines:
        sys.path.insert(0, os.getcwd())  # Machines are found where `python` would find them.
    try:
        with stop_signal(*STOPPING) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_stop_on_signal, signals, nursery.cancel_scope, manager, received_signals)
                if until_eof:
                    nursery.start_soon(wait_for_end_of_input, nursery.cancel_scope.cancel)
                run_when_ready = partial(_run_when_ready, settings, served)
                if settings.database is None:
                    await manager.notify(status=f"opening {settings.node.data}")
                    running = await nursery.start(run_node, node_config(settings))
                    nursery.start_soon(run_when_ready, running)
                    if waits_for_supervisor is not None:
                        nursery.start_soon(_print_heartbeats, running, waits_for_supervisor)
                    ready, waits_for = running.ready, running.waits_for
                    serves_others = running.serves_other_groups
                    serving = partial(_serving_status, settings, None)
                else:
                    from quorate.shards.node.on_database import run_on_database  # Other nodes do not load it.

                    run_database_node = partial(
                        run_on_database, node_config(settings), settings.database, run_when_ready
                    )
                    process = await nursery.start(run_database_node)
                    ready, waits_for = trio.Event(), partial(_database_unmet_condition, process)
                    serving, serves_others = partial(_serving_status, settings, process), bool
                    nursery.start_soon(_report_role_changes, settings, process, ready)
                report = partial(manager.report, ready, waits_for, serving, serves_others)
                nursery.start_soon(keep_running, "telling the service manager", report)
    except (StartError, NodeFailed, BaseExceptionGroup) as error:
        cause = pick_main_error(error)
        if isinstance(cause, NodeRemoved):
            # If this process exited before sending READY, systemd would count that as a failure and restart
            # it.
            await manager.notify("READY=1", status=str(cause))
            notice(str(cause))
            return DONE
        if isinstance(cause, StartError | NodeFailed):
            await manager.notify(status=str(cause))
            raise Failure(str(cause)) from None
        raise
    await manager.notify(status="stopped")
    return INTERRUPTED if received_signals == [signal.SIGINT] else DONE


async def _run_when_ready(
    settings: Settings, on_serving: Callable[[], Awaitable[None]] | None, running: RunningNode
) -> None:
    """Prints ``ready:`` once the node serves, and then runs ``on_serving`` and the backups."""
    await running.ready.wait()
    write_line(sys.stdout, f"ready: {format_host_port(settings.node.advertise)}")
    async with trio.open_nursery() as nursery:
        if on_serving is not None:
            nursery.start_soon(keep_running, "the work beside the node", on_serving)
        if settings.backup is not None:
            tls = settings.node.tls
            schedule = Schedule(settings.backup, running.name, running.address, running.cluster, tls)
            running.cluster.saves_backups = True
            nursery.start_soon(keep_running, "the scheduled backup", schedule.run)


async def _print_heartbeats(running: RunningNode, waits_for: Callable[[RunningNode], str]) -> None:
    while True:
        unmet_condition = waits_for(running)
        suffix = SERVES_OTHERS if unmet_condition and running.serves_other_groups() else ""
        write_line(sys.stdout, f"waits: {unmet_condition}{suffix}")
        if running.ready.is_set():
            await trio.sleep(HEARTBEAT_S)
        else:
            with trio.move_on_after(HEARTBEAT_S):
                await running.ready.wait()


async def _report_role_changes(settings: Settings, process: DatabaseStatus, ready: trio.Event) -> None:
    """Prints ``standby:`` each time the process becomes able to take over from the active process. Sets
    ``ready`` once the process has loaded its cache."""
    can_take_over, machine_problem = False, ""
    while True:
        role, previous_problem, machine_problem = (
            process.role,
            machine_problem,
            describe_missing_machines(process),
        )
        if machine_problem and machine_problem != previous_problem:
            notice(machine_problem)
        could_take_over, can_take_over = (
            can_take_over,
            role == "standby" and not (process.problem or process.is_lagging or machine_problem),
        )
        if role != "loading":
            ready.set()
        if can_take_over and not could_take_over:
            write_line(sys.stdout, f"standby: {format_host_port(settings.node.advertise)}")
        await trio.sleep(ROLE_POLL_S)


def _database_unmet_condition(process: DatabaseStatus) -> str:
    if process.problem:
        return f"the database ({process.problem})"
    return "its cache to be loaded" if process.role == "loading" else ""


def _serving_status(settings: Settings, process: DatabaseStatus | None) -> str:
    is_standby = process is not None and process.role == "standby"
    return "standing by" if is_standby else f"serving clients at {format_host_port(settings.node.advertise)}"


async def _stop_on_signal(
    signals: AsyncIterator[int], scope: trio.CancelScope, manager: ServiceManager, received_signals: list[int]
) -> None:
    received_signals.append(await anext(signals))
    await manager.notify("STOPPING=1", status="handing leaderships over to other nodes")
    scope.cancel()
