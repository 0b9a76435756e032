"""A group's driver that leads, with a registered session."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from quorate.primitives.host.applier import Applier
from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.registry import machines
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import Register, decode_answer, encode_entry, encode_register
from quorate.raftgroup.types import Entry, EntryKind, HardState, Index, Membership, ReplicaId, Role, Term
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, decode_control
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.linearizable_reads import LeaseCheck
from quorate.shards.replica.interfaces.requests import Origin, ProposedEntry
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from quorate.shards.replica.messages.outbox import Outbox
from quorate.shards.storage.store.log_times import LogTimes, MemoryNotes
from tests.helpers.local_group import MemoryRows

GROUP, NODE, SESSION_ID = GroupId(1), NodeId(1), b"s" * 16
REGISTER = Register(SESSION_ID, 1, 1000)


class Led:
    """A group's driver with a replica that leads term 3 and does nothing by itself."""

    def __init__(self) -> None:
        replica: Any = SimpleNamespace(
            role=Role.LEADER, term=3, leader=1, commit=0, on_applied=lambda index: None
        )
        store: Any = SimpleNamespace(
            log=lambda group: SimpleNamespace(last_index=lambda: Index(0)),
            log_times=LogTimes(MemoryNotes(), b""),
        )
        applier = Applier(GROUP, MemoryRows(), machines())
        applier.initialize([0, 1, 2])
        members = Membership(incoming=(ReplicaId(1),))
        stored = StoredReplica(ReplicaIdentity(GROUP, ReplicaId(1)), members, HardState(), Index(0), 1)
        self.driver = GroupDriver(NODE, stored, replica, applier, store, {ReplicaId(1): NODE})
        self.outbox = Outbox(NODE, 64)

    def commit(self, index: int, term: int, *, proposed_in: int) -> tuple[int, int]:
        """Commits a registration of ``term`` at an index where one was proposed in ``proposed_in``. Returns
        the code and revision of the answer."""
        data = encode_register(REGISTER)
        origin = Origin(NODE, 5, index)
        proposed = ProposedEntry(Term(proposed_in), (REGISTER,), (origin,))
        self.driver.applying.waiters.add(Index(index), proposed)
        entry = Entry(Term(term), Index(index), EntryKind.NORMAL, encode_entry(0, [data]))
        self.driver.applying.take([entry])
        self.driver.apply(0, self.outbox, 1 << 20, WorkBudget())
        [frame] = self.outbox.take().clients[5]
        [(request, answer)] = decode_answers(frame[HEADER_BYTES:])
        assert request == index
        code, revision, _ = decode_answer(answer)
        return code, revision

    def keepalive(self, number: int, **asked: int) -> list[list[Any]]:
        """The sessions that a keepalive's reply confirms, those it reports gone, and those whose slots are on
        the move."""
        self.driver.reads._serve_confirm(LeaseCheck(NODE, 5, 77, SESSION_ID, number, **asked), self.outbox)
        frames = self.outbox.take().clients.get(5, [])
        parts: list[list[Any]] = [[], []]
        for frame in frames:
            assert frame[4] == FrameKind.KEEPALIVE_REPLY
            [keepalive, *lists], _ = decode_control(frame[HEADER_BYTES:])
            assert keepalive == 77
            parts += [[]] * (len(lists) - len(parts))
            parts = [part + more for part, more in zip(parts, lists, strict=True)]
        return parts
