"""``quorate serve --processes``: runs several nodes on this host, and restarts those that die or hang.

The first node is the one that ``serve`` runs without that flag. The others join its cluster. Node *k* listens
*k* - 1 ports higher, and keeps its data in ``DIR/+k``. If ``--processes`` is lowered, each surplus node keeps
running until it has handed its replicas over. Then its store is deleted. A directory is never deleted if it
may have the last copy of a group. There is only one ``--health`` port, which answers for all nodes.
"""

from __future__ import annotations

import faulthandler
import math
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
import trio

from quorate.ops.cli import logs
from quorate.ops.cli.exits import DONE, INTERRUPTED, Failure, report
from quorate.ops.cli.signals import STOPPING, stop_signal, wait_for_end_of_input
from quorate.ops.nodes.config import Settings, build_settings, listen_addresses
from quorate.ops.nodes.event_loop import run_process
from quorate.ops.nodes.fitness import memory_limit, processors
from quorate.ops.nodes.hosts import Address
from quorate.ops.nodes.notify import SERVES_OTHERS, ServiceManager
from quorate.ops.nodes.options import CACHE_MIB_DEFAULT, Options
from quorate.ops.nodes.supervisor import Ended, Event, Ready, Service, supervise
from quorate.router.lines import write_line
from quorate.router.links.dialing import format_os_error
from quorate.router.links.network import SYSTEM
from quorate.shards.logs import log
from quorate.shards.replica.system.hosts import process_name
from quorate.shards.requirements import require_rocksdb
from quorate.shards.runtime.process.config import NodeConfig, format_host_port
from quorate.shards.runtime.process.faults import keep_running
from quorate.shards.runtime.process.siblings import (
    describe_foreign_store,
    describe_foreign_stores,
    describe_missing_directory,
    is_member,
)

if TYPE_CHECKING:
    from quorate.shards.node.node import RunningNode

PROCESSES_MAX: Final = 32
NODE_MIB: Final = 512
"""The memory in MiB that a node with the default cache size needs, according to docs/run/plan.md."""
STOP_S: Final = 25.0
"""Seconds that a node gets to hand over its leaderships and close its store. The systemd unit allows 30 s."""
_POLL_S: Final = 0.2
_STARTING: Final = "its process to start"
OnServing = Callable[[], Awaitable[None]]


def parse_process_count(option: int | str | None, cache_mib: int = CACHE_MIB_DEFAULT) -> int:
    """Returns the number of processes for a value of ``--processes``. With ``auto``, the number leaves a
    quarter of the cores free for disk syncs and compactions, and fits in the container's memory limit. Raises
    Failure."""
    text = "1" if option is None else str(option).strip().lower()
    if text == "auto":
        fit_in_memory = memory_limit() / ((NODE_MIB - CACHE_MIB_DEFAULT + cache_mib) << 20)
        return max(1, int(min(processors() * 3 / 4, fit_in_memory, PROCESSES_MAX)))
    if not (text.isascii() and text.isdigit() and 1 <= int(text) <= PROCESSES_MAX):
        raise Failure(f"--processes {option}: expected a number from 1 to {PROCESSES_MAX}, or auto")
    return int(text)


def directory_of(data: Path, number: int) -> Path:
    """Returns the data directory of the host's node with this number, counted from 1."""
    return data if number == 1 else data / f"+{number}"


def extra_node_numbers(data: Path) -> list[int]:
    """Returns the numbers of the extra nodes (2 and up) that have a data directory under ``data``."""
    return [number for number in range(2, PROCESSES_MAX + 1) if os.path.isdir(directory_of(data, number))]


def must_keep(directory: Path) -> bool:
    """Whether a node's directory must not be deleted automatically, because it may have the last copy of a
    group."""
    from quorate.shards.storage.store.directory import may_be_last_copy  # the supervisor rarely needs this

    return is_member(directory) or bool(describe_foreign_store(directory)) or may_be_last_copy(directory)


def _is_unused(directory: Path) -> bool:
    """Whether a node's directory is known to hold no replicas. Call this for a directory without an
    ``admission`` file. Such a directory may still hold replicas, if only that file was lost."""
    from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
    from quorate.shards.storage.store.directory import DirectoryRefused, StoreDirectory, read_node_name
    from quorate.shards.storage.store.own_files import is_own_file
    from quorate.shards.storage.store.rocks import OFFLINE, RocksStore

    if not (directory / "store").exists():
        store_files = filter(is_own_file, directory.iterdir() if directory.is_dir() else ())
        return all(one.name == "lock" for one in store_files)
    try:
        with (
            closing(StoreDirectory.open(directory, read_node_name(directory))) as store_directory,
            closing(RocksStore.open(store_directory, OFFLINE)) as store,
        ):
            return not list(store.replicas())
    except DirectoryRefused, StoreDamaged, StoreFailed:
        return False


def _delete_node_store(directory: Path, is_needed: bool) -> None:
    """Deletes the store of an extra node (any node but the host's first). Pass ``is_needed`` if a new node
    will use the directory. Raises OSError."""
    from quorate.shards.storage.store.set_aside import delete_store, remove_if_empty

    if not directory.is_dir():
        return
    foreign_files_dir = delete_store(directory, for_new_node=is_needed)
    if foreign_files_dir is not None:
        log.warning(
            f"{directory} has no store any more; files that were not the node's stay in {foreign_files_dir}"
        )
    remove_if_empty(directory)


def settings_of(first: Settings, number: int, count: int) -> Settings:
    """Derives the settings of the host's node ``number`` (counted from 1) from those of the first node.
    ``count`` is the number of nodes that the host should run."""
    return replace(first, node=_derive_node_config(first.node, number, count))


def _derive_node_config(first: NodeConfig, number: int, count: int) -> NodeConfig:
    if number == 1:
        return replace(first, health=None)  # The supervisor serves the health port for all nodes.

    def shift_port(address: tuple[str, int]) -> Address:
        return Address(address[0], address[1] + number - 1)

    name = process_name(first.name, number)
    advertised = tuple((shift_port(one), space) for one, space in first.etcd_settings.advertise)
    members = first.cluster[first.name], *first.cluster.values(), *first.join
    return replace(
        first,
        name=name,
        data=directory_of(first.data, number),
        listen=first.listen and shift_port(first.listen),
        advertise=shift_port(first.advertise),
        peer=first.peer and shift_port(first.peer),
        admin=first.admin and shift_port(first.admin),
        health=None,
        grpc=first.grpc and shift_port(first.grpc),
        etcd=tuple((shift_port(one), space) for one, space in first.etcd),
        etcd_settings=replace(first.etcd_settings, advertise=advertised),
        # Include the first node's address, so that this node finds its cluster even after the host's
        # addresses have changed.
        cluster={**first.cluster, name: shift_port(first.cluster[first.name])},
        join=tuple(dict.fromkeys(members)),
        spare=False,
        engine=replace(first.engine, leaves=number > count),
    )


def _check_derivable(first: NodeConfig, count: int) -> None:
    """Raises Failure unless the first node's addresses leave room for ``count`` nodes on consecutive
    ports."""
    if first.peer is None:
        raise Failure(f"--peer is missing: the {count} processes of {first.name} must reach one another")
    for (host, port), _ in first.etcd_settings.advertise:
        if port + count - 1 > 65535:
            raise Failure(f"--etcd-advertise {Address(host, port)}: {count} ports must fit below 65536")
    ranges = sorted(listen_addresses(first), key=lambda one: one[1].port)
    for index, (flag, address) in enumerate(ranges):
        last = address.port + (0 if flag == "health" else count - 1)
        message = f"{count} processes need the ports {address.port} to {last} for --{flag}"
        if last > 65535:
            raise Failure(f"{message}: choose a lower port")
        for other_flag, other_address in ranges[index + 1 :]:
            is_same_host = (
                address.host == other_address.host or address.is_wildcard or other_address.is_wildcard
            )
            if is_same_host and other_address.port <= last:
                raise Failure(
                    f"{message}, but --{other_flag} has {other_address.port}: choose ports further apart"
                )


@asynccontextmanager
async def serve_health(
    address: tuple[str, int] | None,
    hosts: Sequence[str],
    problems: Callable[[], dict[str, str]],
    warnings: Callable[[], dict[str, str]] = dict,
) -> AsyncIterator[None]:
    """Serves the ``--health`` port during the block, for a process that runs no node itself. ``hosts`` are
    the names of this host. ``problems`` returns a dict that maps each readiness condition to its problem, or
    to an empty string if it is met. ``warnings`` returns a similar dict of problems that do not affect
    readiness. Raises Failure if it cannot listen."""
    if address is None:
        yield
        return
    from quorate.shards.engine.health.readiness import Check  # Imported only if there is a health port.
    from quorate.shards.frontends.gate.host_names import host_names
    from quorate.shards.frontends.monitoring.http_port import HttpPort

    def conditions() -> list[Check]:
        checks = [Check(name, problem) for name, problem in problems().items()]
        return checks + [Check(name, text, is_serving=True) for name, text in warnings().items() if text]

    try:
        listeners = await SYSTEM.listen(*address)
    except OSError as error:
        raise Failure(
            f"cannot listen at --health {format_host_port(address)}: {format_os_error(error)}"
        ) from error
    port = HttpPort(None, host_names(*hosts, address[0]), only_health=True, conditions=conditions)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.run, listeners)
        yield
        nursery.cancel_scope.cancel()


class Plan:
    """Decides from the options which nodes to run, and runs them. A single node runs in this process, and
    several nodes run in separate processes."""

    def __init__(self, options: Options) -> None:
        """Checks the options, and works out which nodes to run. Raises Failure."""
        self.options: Final = msgspec.structs.replace(options, processes=None)
        self.settings: Final = build_settings(self.options)
        self.first: Final = self.settings.node
        self.count: Final = parse_process_count(options.processes, options.parse_option("cache_mib"))
        extra_numbers = [] if self.settings.database else extra_node_numbers(self.first.data)
        self.numbers: Final = sorted({*range(1, self.count + 1), *extra_numbers})
        """The numbers of the nodes to run. Nodes above ``count`` are left over from an earlier start, and
        will leave the cluster."""
        if len(self.numbers) > 1:
            if self.settings.database is not None:
                raise Failure("--processes is for Raft nodes; with --database, one process does all the work")
            _check_derivable(self.first, self.numbers[-1])

    async def run(self, *, until_eof: bool, served: OnServing | None = None) -> int:
        """Runs the nodes until a signal, or until the cluster has removed them. Once the first node serves
        clients, calls ``served`` in the background. Returns the exit code. Raises Failure."""
        first = self.first
        if len(self.numbers) == 1:
            from quorate.ops.nodes import serve  # loads the store, which no other command needs

            return await serve.run(self.settings, until_eof=until_eof, served=served)
        require_rocksdb()
        await self._check_ports_free()
        host = _HostSupervisor(self, served)
        names = first.name, first.advertise[0], first.cluster[first.name][0]
        with stop_signal(*STOPPING) as signals:
            async with (
                serve_health(first.health, names, host.problems, host.warnings),
                trio.open_nursery() as nursery,
            ):
                host.scope = nursery.cancel_scope
                nursery.start_soon(host.stop_on_signal, signals)
                if until_eof:
                    nursery.start_soon(wait_for_end_of_input, nursery.cancel_scope.cancel)
                nursery.start_soon(host.run)
        await host.manager.notify(status="stopped")
        return host.code

    async def _check_ports_free(self) -> None:
        for number in self.numbers:
            for flag, address in listen_addresses(_derive_node_config(self.first, number, self.count)):
                try:
                    for listener in await SYSTEM.listen(*address):
                        await listener.aclose()
                except OSError as error:
                    raise Failure(
                        f"process {number} cannot listen at {address}: {format_os_error(error)}; "
                        f"choose another port with --{flag}"
                    ) from None


class _HostSupervisor:
    """Supervises the node processes of this host."""

    def __init__(self, plan: Plan, served: OnServing | None) -> None:
        first, numbers = plan.first, plan.numbers
        self._first: Final = first
        self._count: Final = plan.count
        self._numbers: Final = numbers
        self._on_serving: Final = served
        self._options_json: Final = msgspec.json.encode(plan.options).decode()
        self.manager: Final = ServiceManager()
        os.environ.pop("NOTIFY_SOCKET", None)  # Only this process reports to systemd.
        self._send, self._events = trio.open_memory_channel[Event](math.inf)
        self._first_is_serving: Final = trio.Event()
        """Set once the first node serves clients. At that point, the data directory exists, and the cluster
        has not replaced the first node."""
        self._ready: Final = trio.Event()
        self._unmet_conditions: Final = {
            process_name(first.name, number): _STARTING
            for number in numbers
            if number == 1 or is_member(directory_of(first.data, number))
        }
        """Maps each node's name to the condition that the node waits for, or to an empty string if it serves
        clients. A new node joins the cluster in the background, and is added here only after it has
        joined."""
        self.scope = trio.CancelScope()
        self.code = DONE

    async def stop_on_signal(self, signals: AsyncIterator[int]) -> None:
        self.code = INTERRUPTED if await anext(signals) == signal.SIGINT else DONE
        await self.manager.notify("STOPPING=1", status="handing leaderships over to other hosts")
        self.scope.cancel()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._handle_events)
            nursery.start_soon(self._run_on_serving)
            nursery.start_soon(
                self.manager.report, self._ready, self._waits_for, self._serving_status, self._serves_others
            )
            for number in self._numbers[1:]:
                nursery.start_soon(self._run_extra_node, number)
            await self._supervise(1)
            # The first node has exited, so the cluster has removed this host. Wait until the other nodes have
            # handed over their replicas.
            others = [directory_of(self._first.data, number) for number in self._numbers[1:]]
            while any(map(is_member, others)):  # noqa: ASYNC110 - other processes change them
                await trio.sleep(_POLL_S)
            # If this process exited before sending READY, systemd would count that as a failure and restart
            # it.
            await self.manager.notify("READY=1")
            self.scope.cancel()

    async def _run_on_serving(self) -> None:
        await self._first_is_serving.wait()
        if self._on_serving is not None:
            await keep_running("the work beside the nodes", self._on_serving)

    async def _run_extra_node(self, number: int) -> None:
        directory = directory_of(self._first.data, number)
        while True:
            # A new node must wait for the first node, which creates the data directory and lets the new node
            # join.
            if not is_member(directory):
                await self._first_is_serving.wait()
                if (self._first.data / "removed").exists():
                    return
                if must_keep(directory):
                    log.error(
                        describe_foreign_store(directory)
                        or f"{directory} stays, and its process does not run: the cluster has replaced its "
                        "node, but it may have the last copy of a group. If `quorate status --replicas` "
                        "succeeds, empty it and restart; otherwise `quorate recover` reads it"
                    )
                    return
                is_removed = (directory / "removed").exists()
                if is_removed or number > self._count:
                    try:
                        if not is_removed and not await trio.to_thread.run_sync(_is_unused, directory):
                            log.error(
                                f"{directory} stays, since it has data but no file named admission: start "
                                f"once with --processes {number}, so that its node can hand its replicas over"
                            )
                            return
                        await trio.to_thread.run_sync(_delete_node_store, directory, number <= self._count)
                    except OSError as error:
                        log.error(
                            f"cannot empty {directory}: {format_os_error(error)}; empty it, and restart"
                        )
                        return
                if number > self._count:  # The node has left, and no new node takes its place.
                    return
            await self._supervise(number)

    async def _supervise(self, number: int) -> None:
        """Runs a node until the cluster has removed it."""
        arguments = number, self._count, self._options_json, *self._numbers
        command = sys.executable, "-P", "-m", __name__, *map(str, arguments)
        removed = directory_of(self._first.data, number) / "removed"
        name = process_name(self._first.name, number)
        service = Service(name, command, removed, STOP_S, partial(self._on_status, name))
        await supervise(service, self._send, restart=True)

    def _on_status(self, name: str, waits_for: str) -> None:
        if name in self._unmet_conditions:
            self._unmet_conditions[name] = waits_for
            self._check_ready()

    async def _handle_events(self) -> None:
        async for event in self._events:
            is_first = event.name == self._first.name
            if isinstance(event, Ready):
                self._unmet_conditions.setdefault(event.name, "")
                if is_first:
                    self._first_is_serving.set()
            elif not isinstance(event, Ended):
                log.info("a process has started", node=event.name, pid=event.pid)
            elif event.pause_s is None:
                self._unmet_conditions.pop(event.name, None)
            elif is_first and event.code > 0 and not self._first_is_serving.is_set():
                self.code = event.code  # The first node cannot start, and has printed why.
                self.scope.cancel()
                return
            else:
                log.warning("a process has ended, and starts again", node=event.name, code=event.code)
                if event.name in self._unmet_conditions:
                    self._unmet_conditions[event.name] = _STARTING
            self._check_ready()

    def _check_ready(self) -> None:
        if (
            self._first_is_serving.is_set()
            and not self._ready.is_set()
            and not any(self._unmet_conditions.values())
        ):
            write_line(sys.stdout, f"ready: {format_host_port(self._first.advertise)}")
            self._ready.set()

    def problems(self) -> dict[str, str]:
        """Maps each readiness condition of the host to its problem, or to an empty string if the condition is
        met."""
        node_problems = {
            name: condition and f"it waits for {condition}"
            for name, condition in self._unmet_conditions.items()
        }
        is_stopping = self.scope.cancel_called or self._first.name not in node_problems
        return {**node_problems, "stopping": "the host is about to stop" if is_stopping else ""}

    def warnings(self) -> dict[str, str]:
        """Conditions that need attention although the host serves."""
        extra_names = [process_name(self._first.name, number) for number in self._numbers[1:]]
        return {"directories": describe_foreign_stores(self._first.data, extra_names)}

    def _waits_for(self) -> str:
        return "; ".join(
            f"{condition} ({name})" for name, condition in self._unmet_conditions.items() if condition
        )

    def _serves_others(self) -> bool:
        waits = [what for what in self._unmet_conditions.values() if what]
        return bool(waits) and all(what.endswith(SERVES_OTHERS) for what in waits)

    def _serving_status(self) -> str:
        return f"serving clients at {format_host_port(self._first.advertise)} and the following ports"


def _unmet_condition(config: NodeConfig, running: RunningNode) -> str:
    """Returns the condition that keeps a node from serving, or an empty string. For the host's first node, a
    voter on the same host that cannot start also counts as such a condition."""
    return running.waits_for() or describe_missing_directory(
        config.name, config.data, config.siblings, running.cluster.disconnected_voters
    )


def _main(number: int, count: int, numbers: list[int], options_json: str) -> int:
    """Runs one of the nodes."""
    from quorate.ops.nodes import serve  # loads the store, which the supervisor does not need

    try:
        options = msgspec.json.decode(options_json, type=Options)
        node_settings = settings_of(build_settings(options), number, count)
        logs.configure(node_settings.log_level)
        structlog.contextvars.bind_contextvars(process=node_settings.node.name)  # All nodes write to one log.
        faulthandler.enable()  # Dumps the stacks if the node is killed because it hangs.
        if number == 1:
            siblings = frozenset(process_name(node_settings.node.name, other) for other in numbers[1:])
            node_settings = replace(node_settings, node=replace(node_settings.node, siblings=siblings))
        unmet_condition = partial(_unmet_condition, node_settings.node)
        return run_process(
            options, partial(serve.run, node_settings, until_eof=True, waits_for_supervisor=unmet_condition)
        )
    except BaseException as error:  # No caller would report the error to the user.
        return report(error)


if __name__ == "__main__":
    sys.exit(_main(int(sys.argv[1]), int(sys.argv[2]), list(map(int, sys.argv[4:])), sys.argv[3]))
