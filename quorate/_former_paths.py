"""Keeps the old paths of modules working, because programs import them and pickles name them.

The old path of a module gives the same object as its current path. The old path of a package gives an empty
package, whose modules are found here in turn.

Add a line only when you move a module that ``docs/reference/compatibility.md`` makes public. Never remove
one.
"""

from __future__ import annotations

import sys
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec as find_today
from types import ModuleType
from typing import Any, Final, cast


class _Alias:
    """The loader of an old path."""

    def __init__(self, today: ModuleSpec) -> None:
        self._today: Final = today

    def create_module(self, spec: ModuleSpec) -> None:
        """Python makes a placeholder."""

    def exec_module(self, module: ModuleType) -> None:
        today = import_module(self._today.name)
        if hasattr(today, "__path__"):
            # With today's __path__, Python would load the package's modules again, under their old names.
            vars(module)["__getattr__"] = partial(getattr, today)
            return
        sys.modules[module.__name__] = today
        # Other threads that wait for this import already have the placeholder.
        vars(module).update({name: one for name, one in vars(today).items() if name != "__spec__"})

    def get_code(self, name: str) -> Any:
        """For ``python -m``."""
        return cast(Any, self._today.loader).get_code(self._today.name)


def find_spec(name: str) -> ModuleSpec | None:
    """Returns how to import an old path, or None for any other name."""
    path = name.removeprefix("quorate.")
    inside = (new + path[len(old) :] for old, new in PACKAGES.items() if f"{path}.".startswith(f"{old}."))
    moved = MOVED.get(path) or next(inside, None)
    today = None if moved is None else find_today(f"quorate.{moved}")
    if today is None:
        return None
    is_package = today.submodule_search_locations is not None
    return ModuleSpec(name, cast(Any, _Alias(today)), origin=today.origin, is_package=is_package)


def register_loaded(finished: str) -> None:
    """Registers each loaded module under its old paths, too. ``finished`` is on its last line, and counts as
    loaded. Celery looks for the class of a stored exception only among loaded modules."""
    for before, today in _PATHS:
        module = sys.modules.get(today)
        if module is None or before in sys.modules:
            continue
        package, _, name = before.rpartition(".")
        is_whole = today == finished or not getattr(module.__spec__, "_initializing", False)
        if is_whole and package in sys.modules:
            sys.modules[before] = vars(sys.modules[package])[name] = module


PACKAGES: Final = {
    "bench.ageing": "bench.load.ageing",
    "bench.budget": "bench.load.budget",
    "bench.cancellations": "bench.verify.cancellations",
    "bench.catchup": "bench.load.catchup",
    "bench.checker": "bench.verify.checker",
    "bench.cost": "bench.load.cost",
    "bench.etcd_api": "bench.verify.etcd_api",
    "bench.fleet": "bench.load.fleet",
    "bench.growth": "bench.load.growth",
    "bench.holding": "bench.verify.holding",
    "bench.jobs": "bench.load.jobs",
    "bench.large": "bench.load.large",
    "bench.micro": "bench.load.micro",
    "bench.names": "bench.load.names",
    "bench.peers": "bench.load.peers",
    "bench.postgres": "bench.verify.postgres",
    "bench.pressure": "bench.load.pressure",
    "bench.processes": "bench.verify.processes",
    "bench.runs": "bench.load.runs",
    "bench.scale": "bench.load.scale",
    "bench.streams": "bench.verify.streams",
    "bench.tasks": "bench.load.tasks",
    "bench.workloads": "bench.verify.workloads",
    "shards.etcd": "shards.frontends.etcd",
    "shards.process": "shards.runtime.process",
}
"""The programs and modules of ``bench`` that the manual names, and the parents of paths in ``MOVED``."""
MOVED: Final = {
    "ops.app": "ops.cli.app",
    "ops.arguments": "ops.cli.arguments",
    "ops.commands.access": "ops.commands.security.access",
    "ops.commands.balancing": "ops.commands.cluster.balancing",
    "ops.commands.barrier": "ops.commands.data.types.barrier",
    "ops.commands.bench": "ops.commands.tools.bench",
    "ops.commands.bench_reading": "ops.commands.tools.bench_reading",
    "ops.commands.bench_run": "ops.commands.tools.bench_run",
    "ops.commands.busiest": "ops.commands.cluster.busiest",
    "ops.commands.cert": "ops.commands.security.cert",
    "ops.commands.changes": "ops.commands.cluster.changes",
    "ops.commands.check": "ops.commands.tools.check",
    "ops.commands.check_machine": "ops.commands.tools.check_machine",
    "ops.commands.client_group": "ops.commands.data.types.client_group",
    "ops.commands.completion": "ops.commands.tools.completion",
    "ops.commands.condition": "ops.commands.cluster.condition",
    "ops.commands.context": "ops.commands.tools.context",
    "ops.commands.counter": "ops.commands.data.types.counter",
    "ops.commands.counter_map": "ops.commands.data.types.counter_map",
    "ops.commands.election": "ops.commands.data.types.election",
    "ops.commands.etcd": "ops.commands.data.types.etcd",
    "ops.commands.following": "ops.commands.data.following",
    "ops.commands.group": "ops.commands.cluster.group",
    "ops.commands.id_generator": "ops.commands.data.types.id_generator",
    "ops.commands.kubernetes": "ops.commands.cluster.kubernetes",
    "ops.commands.kv": "ops.commands.data.types.kv",
    "ops.commands.latch": "ops.commands.data.types.latch",
    "ops.commands.list": "ops.commands.data.types.list",
    "ops.commands.lock": "ops.commands.data.types.lock",
    "ops.commands.log": "ops.commands.data.types.log",
    "ops.commands.machine": "ops.commands.data.types.machine",
    "ops.commands.map": "ops.commands.data.types.map",
    "ops.commands.member": "ops.commands.cluster.member",
    "ops.commands.multimap": "ops.commands.data.types.multimap",
    "ops.commands.namespace": "ops.commands.data.namespace",
    "ops.commands.primitive": "ops.commands.data.primitive",
    "ops.commands.queue": "ops.commands.data.types.queue",
    "ops.commands.quota": "ops.commands.cluster.quota",
    "ops.commands.read_write_lock": "ops.commands.data.types.read_write_lock",
    "ops.commands.recover": "ops.commands.cluster.recover",
    "ops.commands.role": "ops.commands.security.role",
    "ops.commands.semaphore": "ops.commands.data.types.semaphore",
    "ops.commands.session": "ops.commands.cluster.session",
    "ops.commands.set": "ops.commands.data.types.set",
    "ops.commands.simulate": "ops.commands.tools.simulate",
    "ops.commands.slot": "ops.commands.cluster.slot",
    "ops.commands.snapshot": "ops.commands.cluster.snapshot",
    "ops.commands.sorted_map": "ops.commands.data.types.sorted_map",
    "ops.commands.sorted_set": "ops.commands.data.types.sorted_set",
    "ops.commands.sorting": "ops.commands.data.sorting",
    "ops.commands.start": "ops.commands.cluster.start",
    "ops.commands.status": "ops.commands.cluster.status",
    "ops.commands.support_bundle": "ops.commands.tools.support_bundle",
    "ops.commands.survey": "ops.commands.cluster.survey",
    "ops.commands.token": "ops.commands.security.token",
    "ops.commands.top": "ops.commands.cluster.top",
    "ops.commands.top_page": "ops.commands.cluster.top_page",
    "ops.commands.transact": "ops.commands.data.transact",
    "ops.commands.tree": "ops.commands.data.types.tree",
    "ops.commands.typed": "ops.commands.data.typed",
    "ops.commands.user": "ops.commands.security.user",
    "ops.commands.value": "ops.commands.data.types.value",
    "ops.commands.version": "ops.commands.tools.version",
    "ops.commands.work_queue": "ops.commands.data.types.work_queue",
    "ops.common": "ops.cli.common",
    "ops.completing": "ops.cli.completing",
    "ops.confirming": "ops.cli.confirming",
    "ops.contexts": "ops.cli.contexts",
    "ops.exits": "ops.cli.exits",
    "ops.helptext": "ops.cli.helptext",
    "ops.logs": "ops.cli.logs",
    "ops.main": "ops.cli.main",
    "ops.mistakes": "ops.cli.mistakes",
    "ops.names": "ops.cli.names",
    "ops.output": "ops.cli.output",
    "ops.program": "ops.cli.program",
    "ops.progress": "ops.cli.progress",
    "ops.signals": "ops.cli.signals",
    "ops.sources": "ops.cli.sources",
    "ops.step_words": "ops.cli.step_words",
    "ops.tables": "ops.cli.tables",
    "ops.toml_files": "ops.cli.toml_files",
    "ops.tracing": "ops.cli.tracing",
    "ops.values": "ops.cli.values",
    "primitives.arguments": "primitives.replicated.arguments",
    "primitives.barrier": "primitives.types.barrier.handle",
    "primitives.barrier_machine": "primitives.types.barrier.machine",
    "primitives.binary": "primitives.wire.binary",
    "primitives.blocks": "primitives.handles.blocks",
    "primitives.cached_map": "primitives.types.map.handle_cached",
    "primitives.callers": "primitives.handles.callers",
    "primitives.cancelling": "primitives.runtime.cancelling",
    "primitives.claims": "primitives.wire.claims",
    "primitives.codec": "primitives.wire.codec",
    "primitives.counter": "primitives.types.counter.handle",
    "primitives.counter_machine": "primitives.types.counter.machine",
    "primitives.counter_map": "primitives.types.counter_map.handle",
    "primitives.counter_map_machine": "primitives.types.counter_map.machine",
    "primitives.election": "primitives.types.election.handle",
    "primitives.election_machine": "primitives.types.election.machine",
    "primitives.entries": "primitives.replicated.entries",
    "primitives.etcd": "primitives.types.etcd.handle",
    "primitives.etcd_alarms": "primitives.types.etcd.machine_alarms",
    "primitives.etcd_counts": "primitives.types.etcd.handle_counts",
    "primitives.etcd_entries": "primitives.types.etcd.machine_entries",
    "primitives.etcd_leases": "primitives.types.etcd.machine_leases",
    "primitives.etcd_machine": "primitives.types.etcd.machine",
    "primitives.etcd_moments": "primitives.types.etcd.handle_moments",
    "primitives.etcd_reading": "primitives.types.etcd.handle_reading",
    "primitives.etcd_removals": "primitives.types.etcd.handle_removals",
    "primitives.etcd_revisions": "primitives.types.etcd.machine_revisions",
    "primitives.etcd_sending": "primitives.types.etcd.handle_sending",
    "primitives.etcd_steps": "primitives.types.etcd.wire",
    "primitives.etcd_transactions": "primitives.types.etcd.machine_transactions",
    "primitives.etcd_verdicts": "primitives.types.etcd.machine_verdicts",
    "primitives.etcd_watch": "primitives.types.etcd.handle_watch",
    "primitives.gate": "primitives.replicated.gate",
    "primitives.gathering": "primitives.handles.gathering",
    "primitives.group": "primitives.types.group.handle",
    "primitives.group_machine": "primitives.types.group.machine",
    "primitives.handle": "primitives.handles.handle",
    "primitives.handles.cancelling": "primitives.runtime.cancelling",
    "primitives.holding": "primitives.handles.holding",
    "primitives.host.export": "primitives.host.moving.export",
    "primitives.host.joining": "primitives.host.moving.joining",
    "primitives.host.moves": "primitives.host.moving.moves",
    "primitives.host.staging": "primitives.host.moving.staging",
    "primitives.id_generator": "primitives.types.id_generator.handle",
    "primitives.id_generator_machine": "primitives.types.id_generator.machine",
    "primitives.ids": "primitives.wire.ids",
    "primitives.integers": "primitives.wire.integers",
    "primitives.items": "primitives.handles.items",
    "primitives.kv": "primitives.types.kv.handle",
    "primitives.kv_lease": "primitives.types.kv.handle_lease",
    "primitives.kv_leases": "primitives.types.kv.machine_leases",
    "primitives.kv_machine": "primitives.types.kv.machine",
    "primitives.kv_moments": "primitives.types.kv.handle_moments",
    "primitives.kv_steps": "primitives.types.kv.handle_steps",
    "primitives.kv_versions": "primitives.replicated.versions",
    "primitives.kv_watch": "primitives.types.kv.handle_watch",
    "primitives.latch": "primitives.types.latch.handle",
    "primitives.latch_machine": "primitives.types.latch.machine",
    "primitives.lease_endings": "primitives.handles.lease_endings",
    "primitives.lease_grace": "primitives.replicated.lease_grace",
    "primitives.limits": "primitives.wire.limits",
    "primitives.line": "primitives.replicated.line",
    "primitives.list": "primitives.types.list.handle",
    "primitives.list_machine": "primitives.types.list.machine",
    "primitives.lock": "primitives.types.lock.handle",
    "primitives.lock_machine": "primitives.types.lock.machine",
    "primitives.log": "primitives.types.log.handle",
    "primitives.log_machine": "primitives.types.log.machine",
    "primitives.machine": "primitives.replicated.machine",
    "primitives.machine_checks": "primitives.types.machine.legacy.checks",
    "primitives.machine_loading": "primitives.types.machine.loading",
    "primitives.machine_rewriting": "primitives.types.machine.legacy.rewriting",
    "primitives.machine_sets": "primitives.types.machine.legacy.sets",
    "primitives.machine_sizes": "primitives.types.machine.legacy.sizes",
    "primitives.machine_steps": "primitives.types.machine.legacy.steps",
    "primitives.many": "primitives.handles.many",
    "primitives.map": "primitives.types.map.handle",
    "primitives.map_machine": "primitives.types.map.machine",
    "primitives.map_waiting": "primitives.types.map.handle_waiting",
    "primitives.multimap": "primitives.types.multimap.handle",
    "primitives.multimap_machine": "primitives.types.multimap.machine",
    "primitives.operations": "primitives.wire.operations",
    "primitives.own": "primitives.types.machine.handle",
    "primitives.own_machine": "primitives.types.machine.machine",
    "primitives.pages": "primitives.wire.pages",
    "primitives.permits": "primitives.replicated.permits",
    "primitives.position": "primitives.wire.position",
    "primitives.queue": "primitives.types.queue.handle",
    "primitives.queue_machine": "primitives.types.queue.machine",
    "primitives.ranges": "primitives.handles.ranges",
    "primitives.read_write_lock": "primitives.types.read_write_lock.handle",
    "primitives.read_write_lock_machine": "primitives.types.read_write_lock.machine",
    "primitives.records": "primitives.wire.records",
    "primitives.reference": "primitives.handles.reference",
    "primitives.semaphore": "primitives.types.semaphore.handle",
    "primitives.semaphore_machine": "primitives.types.semaphore.machine",
    "primitives.sequence": "primitives.types.list.machine_sequence",
    "primitives.set": "primitives.types.set.handle",
    "primitives.set_machine": "primitives.types.set.machine",
    "primitives.sorted_entries": "primitives.replicated.sorted_entries",
    "primitives.sorted_map": "primitives.types.sorted_map.handle",
    "primitives.sorted_map_machine": "primitives.types.sorted_map.machine",
    "primitives.sorted_set": "primitives.types.sorted_set.handle",
    "primitives.sorted_set_machine": "primitives.types.sorted_set.machine",
    "primitives.state_machine": "primitives.types.machine.base",
    "primitives.steps": "primitives.handles.steps",
    "primitives.succession": "primitives.wire.succession",
    "primitives.together": "primitives.wire.together",
    "primitives.transaction": "primitives.handles.transaction",
    "primitives.transaction_records": "primitives.wire.transaction_records",
    "primitives.tree": "primitives.types.tree.handle",
    "primitives.tree_machine": "primitives.types.tree.machine",
    "primitives.unreadable": "primitives.wire.unreadable",
    "primitives.value": "primitives.types.value.handle",
    "primitives.types.machine.machine_branches": "primitives.types.machine.unversioned.branches",
    "primitives.types.machine.machine_conversions": "primitives.types.machine.unversioned.conversions",
    "primitives.types.machine.machine_features": "primitives.types.machine.legacy.features",
    "primitives.value_machine": "primitives.types.value.machine",
    "primitives.watch": "primitives.handles.watch",
    "primitives.watching": "primitives.handles.watching",
    "primitives.work_queue": "primitives.types.work_queue.handle",
    "primitives.work_queue_machine": "primitives.types.work_queue.machine",
    "primitives.work_queue_pace": "primitives.types.work_queue.machine_pace",
    "primitives.work_queue_tasks": "primitives.types.work_queue.machine_tasks",
    "router.asynciolink": "router.links.asynciolink",
    "router.blocking.handles": "router.blocking.handles_generated",
    "router.certificates": "router.tls.certificates",
    "router.connection": "router.wire.connection",
    "router.dialing": "router.links.dialing",
    "router.frames": "router.wire.frames",
    "router.link": "router.links.link",
    "router.memorylink": "router.links.memorylink",
    "router.network": "router.links.network",
    "router.pem": "router.tls.pem",
    "router.poller": "router.links.poller",
    "router.revoked": "router.tls.revoked",
    "router.tlslink": "router.links.tlslink",
    "router.tlsrecords": "router.tls.tlsrecords",
    "router.tlssession": "router.tls.tlssession",
    "router.watchframes": "router.wire.watchframes",
    "router.x509": "router.tls.x509",
    "shards.etcd.alarms": "shards.frontends.etcd.services.alarms",
    "shards.etcd.answers": "shards.frontends.etcd.wire.answers",
    "shards.etcd.backlog": "shards.frontends.etcd.watching.backlog",
    "shards.etcd.calls": "shards.frontends.grpc.calls",
    "shards.etcd.candidates": "shards.frontends.etcd.services.candidates",
    "shards.etcd.changes": "shards.frontends.etcd.watching.changes",
    "shards.etcd.cluster": "shards.frontends.etcd.services.cluster",
    "shards.etcd.compaction": "shards.frontends.etcd.services.compaction",
    "shards.etcd.cursors": "shards.frontends.etcd.watching.cursors",
    "shards.etcd.feed": "shards.frontends.etcd.watching.feed",
    "shards.etcd.grpc_exchange": "shards.frontends.grpc.grpc_exchange",
    "shards.etcd.json_calls": "shards.frontends.etcd.serving.json_calls",
    "shards.etcd.json_messages": "shards.frontends.etcd.wire.json_messages",
    "shards.etcd.json_writer": "shards.frontends.etcd.wire.json_writer",
    "shards.etcd.keys": "shards.frontends.etcd.services.keys",
    "shards.etcd.lanes": "shards.frontends.grpc.call_limits",
    "shards.etcd.leases": "shards.frontends.etcd.services.leases",
    "shards.etcd.link": "shards.frontends.grpc.link",
    "shards.etcd.locks": "shards.frontends.etcd.services.locks",
    "shards.etcd.messages": "shards.frontends.etcd.wire.messages",
    "shards.etcd.methods": "shards.frontends.grpc.methods",
    "shards.etcd.plain_http": "shards.frontends.grpc.plain_http",
    "shards.etcd.plain_requests": "shards.frontends.etcd.serving.plain_requests",
    "shards.etcd.port": "shards.frontends.grpc.port",
    "shards.etcd.probes": "shards.frontends.etcd.services.probes",
    "shards.etcd.refusals": "shards.frontends.etcd.wire.refusals",
    "shards.etcd.renewals": "shards.frontends.etcd.services.renewals",
    "shards.etcd.rights": "shards.frontends.etcd.logins",
    "shards.etcd.serving.grpc_exchange": "shards.frontends.grpc.grpc_exchange",
    "shards.etcd.serving.lanes": "shards.frontends.grpc.call_limits",
    "shards.etcd.serving.link": "shards.frontends.grpc.link",
    "shards.etcd.serving.plain_http": "shards.frontends.grpc.plain_http",
    "shards.etcd.serving.port": "shards.frontends.grpc.port",
    "shards.etcd.serving.websocket": "shards.frontends.grpc.websocket",
    "shards.etcd.slices": "shards.frontends.etcd.watching.slices",
    "shards.etcd.snapshots": "shards.frontends.etcd.services.snapshots",
    "shards.etcd.source": "shards.frontends.etcd.watching.source",
    "shards.etcd.spans": "shards.frontends.etcd.watching.spans",
    "shards.etcd.translation": "shards.frontends.etcd.wire.translation",
    "shards.etcd.unserved": "shards.frontends.etcd.services.unserved",
    "shards.etcd.varints": "shards.frontends.etcd.wire.varints",
    "shards.etcd.watches": "shards.frontends.etcd.watching.watches",
    "shards.etcd.websocket": "shards.frontends.grpc.websocket",
    "shards.etcd.weights": "shards.frontends.etcd.wire.weights",
    "shards.node.blocking_embedding": "shards.node.embedded.blocking_embedding",
    "shards.node.cluster_news": "shards.frontends.gate.cluster_news",
    "shards.node.config": "shards.runtime.process.config",
    "shards.node.embedding": "shards.node.embedded.embedding",
    "shards.process.accepting": "shards.frontends.gate.accepting",
    "shards.process.authenticator": "shards.frontends.gate.authenticator",
    "shards.process.config": "shards.runtime.process.config",
    "shards.process.connection_limits": "shards.frontends.gate.connection_limits",
    "shards.process.on_behalf": "shards.frontends.gate.on_behalf",
    "shards.process.refused_clients": "shards.frontends.gate.refused_clients",
}
_PATHS: Final = [(f"quorate.{before}", f"quorate.{today}") for before, today in MOVED.items()]
