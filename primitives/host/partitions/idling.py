"""Removes unused locks, read-write locks and elections. Programs often create one for each order or job, so
they would otherwise pile up.

A timer checks each such primitive ``IDLE_CHECK_INTERVAL_MS`` after its creation, and marks it as held or
idle. The next use removes the mark, and arms that timer again. So a busy lock costs two timers per interval,
and a single grant costs nothing extra. If the primitive is idle when it is marked, another timer removes it
``Machine.IDLE_MS`` later, unless the primitive is used first.

The next write creates the name again. Tokens are revisions, so they still grow. Watches are not replicated,
so a node that serves a watch reports the watch as a use (see ``shards/engine/watches/node_watches.py``).
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.host.execution import Execution
from quorate.primitives.host.partitions.catalog import CatalogMachine, decode_listing_row
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.layout import (
    HOST_TARGET,
    TARGET,
    TARGET_TIMER,
    HostTimer,
    Mark,
    decode_target,
    drop_payload,
)
from quorate.primitives.wire.ids import CATALOG_ID

NAMES_PER_SLICE: Final = 200

_STEP_CHECK: Final = 0
_STEP_REMOVE: Final = 1


class IdleRemover:
    """Handles the timers that automatically remove a group's unused locks and elections, which would
    otherwise pile up."""

    __slots__ = ("_execution", "_instances", "_slots", "_tables")

    def __init__(self, execution: Execution) -> None:
        context = execution.context
        self._execution: Final = execution
        self._instances: Final = context.instances
        self._tables: Final = context.tables
        self._slots: Final = context.slots

    def on_timer(self, payload: bytes) -> None:
        """Handles a due timer: checks whether a primitive is idle and marks it, or removes a primitive that
        has not been used since it was marked as idle."""
        _, step, target = TARGET_TIMER.unpack(payload)
        instance = self._instances.find(decode_target(target))
        if instance is None:
            return
        mark = self._execution.context.mark_of(instance)
        if step == _STEP_CHECK:
            if mark is None:
                self._check_idle(instance)
        elif mark is not None and mark[0] == Mark.IDLE:
            self._remove(instance)

    def _check_idle(self, instance: Instance) -> None:
        context, machine = self._execution.context, instance.machine
        context.begin(instance, 0, 0)
        self._tables.begin_query()
        is_held, is_awaited = machine.find_blocking_holder(context) is not None, machine.has_waiters(context)
        self._tables.begin()
        if is_held:
            context.set_mark(instance, bytes((Mark.HELD,)))
        elif is_awaited:
            context.schedule_idle_check(instance.target)
        else:
            payload = TARGET_TIMER.pack(HostTimer.IDLE, _STEP_REMOVE, instance.target)
            handle = context.timers.arm(context.log_time_ms + machine.IDLE_MS, HOST_TARGET, payload)
            context.set_mark(instance, bytes((Mark.IDLE,)) + handle)

    def _remove(self, instance: Instance) -> None:
        """Removes an idle primitive and its name. Unlike a deletion, this emits no event, and need not search
        for waiting calls."""
        context = self._execution.context
        slot, primitive, _ = instance.key
        catalog = self._instances.find((slot, CATALOG_ID, 0))
        if catalog is None or not isinstance(catalog.machine, CatalogMachine):
            return
        context.begin(catalog, 0, 0)
        catalog.machine.forget(context, primitive.revision)
        context.set_mark(instance, None)
        self._instances.close(instance.key)
        if instance.machine.HAS_IDLE_ROWS:
            context.timers.arm(context.log_time_ms, HOST_TARGET, drop_payload(instance.target))

    def begin_survey(self) -> None:
        """Starts a scan of the group's existing primitives. The scan gives each lock and election an idle
        timer, which removes the primitive once it is unused. A migration needs this for locks that
        were created without such a timer."""
        context = self._execution.context
        self._tables.begin()
        if next(context.group_names().scan(), None) is not None:
            self._slots.timers.arm(context.group_time_ms, HOST_TARGET, bytes((HostTimer.SURVEY,)))

    def survey(self, start: bytes) -> None:
        """Scans the next batch of the group's primitives, from the name ``start`` on. Gives each lock and
        election a timer that checks whether it is unused and can be removed. It does no harm if a primitive
        already has such a timer."""
        context = self._execution.context
        names = list(islice(context.group_names().scan(start), NAMES_PER_SLICE))
        next_start = b""
        for name, row in names:
            slot, revision, type, partitions = decode_listing_row(row)
            machine = self._instances.machine(type)
            if machine is not None and machine.IDLE_MS and not partitions and slot in self._slots.epochs:
                self._tables.begin()
                context.enter(self._slots.moved.get(slot))
                context.schedule_idle_check(TARGET.pack(slot, slot, revision, 0))
            next_start = name + b"\0"
        if len(names) == NAMES_PER_SLICE:
            self._slots.timers.arm(
                context.group_time_ms, HOST_TARGET, bytes((HostTimer.SURVEY,)) + next_start
            )
