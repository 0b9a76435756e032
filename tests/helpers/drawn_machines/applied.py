"""Runs a drawn class in one group's applier, in memory."""

from __future__ import annotations

import sys
from collections import defaultdict
from contextlib import contextmanager

from quorate.primitives.errors import ERRORS, Code, QuorateError
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.host.partitions.history import read_event
from quorate.primitives.host.rows.layout import TARGET
from quorate.primitives.types.machine.loading import load
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_value, read_key, read_value
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.records import Type
from tests.helpers.drawn_machines.calls import Comparison
from tests.helpers.local_group import Session
from tests.helpers.machine_modules import forgetting_classes

SLOT = 7
TYPE = MachineMachine.TYPE


@contextmanager
def loaded(module, folder):
    """Loads the module as a node does. Later tests do not see its classes."""
    module.write(folder)
    sys.path.insert(0, str(folder))
    try:
        with forgetting_classes():
            load(module.name)
            yield
    finally:
        sys.path.remove(str(folder))
        sys.modules.pop(module.name, None)


async def compare_in(group, module):
    """Makes drawn calls in the group. Returns the differences from plain Python."""
    comparison = Comparison(module, Applied(module.name, group))
    await comparison.begin()
    for _ in range(8):
        for _ in range(5):
            await comparison.step()
        await comparison.both("wait", module.random.randint(1, 4))
    return comparison.differences


def result_of(answer):
    if answer.code != Code.OK:
        raise ERRORS.get(answer.code, QuorateError)(answer.result.decode())
    return answer.result


class Applied:
    """A host whose machines share a slot, and so a table of timers."""

    def __init__(self, kind, group):
        self.kind, self.group, self.ids = kind, group, {}
        self.sessions = defaultdict(lambda: Session(group))

    async def call(self, name, client, version, method, *arguments):
        if name not in self.ids:
            creation = create_arguments("", name, TYPE, 0, self.kind.encode())
            found = self._send(client, CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, *creation)
            self.ids[name] = PrimitiveId(SLOT, decode_catalog_entry(found).revision)
            self.group.applier.watched.add(self._target(name))
        request = [self.kind, version, method], encode_value(list(arguments))
        return read_value(self._send(client, self.ids[name], TYPE, Op.CALL, *request))

    async def upgrade(self, name, client, version):
        return read_value(self._send(client, self.ids[name], TYPE, Op.UPGRADE, [self.kind, version], b""))

    async def ask(self, name, method, *arguments):
        return await self.ask_as(name, 0, method, *arguments)

    async def ask_as(self, name, version, method, *arguments):
        request = [self.kind if version else "", version, method], encode_value(list(arguments))
        return read_value(result_of(self.group.query(SLOT, self.ids[name], 0, TYPE, QueryOp.ASK, *request)))

    async def end(self, client):
        self.sessions[client].expire()
        self.group.settle()

    async def wait(self, seconds):
        for _ in range(seconds):
            self.group.advance(1000)

    async def events(self, name):
        own = self._target(name)
        events = [read_event(*event) for target, *event in self.group.events if target == own]
        return [(read_key(event.key), read_value(event.value)) for event in events]

    def _target(self, name):
        return TARGET.pack(SLOT, *self.ids[name], 0)

    def _send(self, client, primitive, *request):
        session = self.sessions[client]
        return result_of(session.answers[SLOT, session.send(SLOT, primitive, 0, *request)])
