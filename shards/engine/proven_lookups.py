"""Answers name lookups for partitioned primitives while the group that owns the name has no leader.

A replica without a leader may be stale, so its entry for a name is only a *hint*. But a partition in another
group can prove the hint:

- A name keeps its primitive until the group of every partition has logged the deletion
  (``jobs/deletions.py``), and a deleted partition never opens again (``group/opening.py``).
- Ids are never reused, and the type, partitions and configuration of an id never change.

So the node asks the leaders of the hint's partitions, by linearizable reads that begin after the lookup has
arrived. If one of them has its partition open, the name still belonged to that id at that read. The hint is
then a linearizable answer. It has revision 0, since it tells nothing else about the group. It may wrongly
lack the flag ``deleting``. That is harmless, because a client with a cached id would not see the flag either.

Nothing proves that a name is missing, or that a pinned primitive still exists. These lookups are refused like
all other requests, and so are lookups for which no open partition is found.

One complication: after a refusal, a client sends all its requests to that group again, and ignores the
answers to the earlier copies. If any other call were waiting for the group, the client would never see a
proven answer. So the group's refusals wait for the proofs that are in progress.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_catalog_entry, lookup_id_query
from quorate.primitives.wire.ids import GroupId, PrimitiveId
from quorate.primitives.wire.records import (
    QUERY_OPERATION_AT,
    QUERY_TYPE_AT,
    BadRecord,
    Kind,
    Type,
    decode_answer,
    decode_query,
    encode_answer,
    encode_query,
)
from quorate.router.slots import slot_of_partition
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest
from quorate.shards.replica.messages.outbox import Outbox
from quorate.shards.replica.system.known_cluster import KnownCluster

PROOF_TIMEOUT_MS: Final = 1000
"""The timeout for proving a catalog entry, that is, for finding an open partition of its primitive. The value
applies at the default election timeout. It is below the 1.5 s that a client waits for an answer."""
REFUSAL_DELAY_MS: Final = 50
"""After a lookup has been answered successfully, the refusals of other requests to the same group are delayed
this long. The lookup's answer must reach the client first, and may still have to pass an access check."""
PROOFS_MAX: Final = 256
PROBES_MAX: Final = 16
"""``PROOFS_MAX`` limits the proofs in progress on a node. ``PROBES_MAX`` limits the unanswered reads of one
proof."""
_NEVER_MS: Final = 1 << 60


class _Proof:
    """The search for an open partition of one primitive. Finding one proves that a possibly stale catalog
    entry for the primitive is still valid."""

    __slots__ = ("answer", "is_over", "lookups", "next_partition", "partitions", "primitive", "unanswered")

    def __init__(self, primitive: PrimitiveId, partitions: int, answer: bytes) -> None:
        self.primitive: Final = primitive
        self.partitions: Final = partitions
        self.answer: Final = answer
        self.lookups: Final[list[tuple[Origin, bytes]]] = []
        """The lookups that wait for the proof, each with the refusal that it gets if the proof fails."""
        self.next_partition = 0
        """The first partition that was not asked yet."""
        self.unanswered: Final[set[int]] = set()
        """The numbers of the unanswered reads."""
        self.is_over = False


class _Batch:
    """The requests that arrived in one round for one group that has no reachable leader."""

    __slots__ = ("due_ms", "group", "has_proven", "is_searching", "proofs", "refusals")

    def __init__(self, group: GroupId) -> None:
        self.group: Final = group
        self.proofs: Final[dict[PrimitiveId, _Proof]] = {}
        self.refusals: Final[list[tuple[Origin, bytes]]] = []
        self.is_searching = True
        """Whether any of the batch's proofs may still be in progress."""
        self.has_proven = False
        self.due_ms = 0
        """The time at which the batch's refusals are sent."""


class ProvenLookups:
    """Refuses requests for groups whose local replica cannot reach a leader. Name lookups are the exception.
    The local replica answers such a lookup if an open partition in another group proves that the local
    catalog entry is still valid."""

    def __init__(
        self,
        cluster: KnownCluster,
        groups: Mapping[GroupId, GroupDriver],
        outbox: Outbox,
        send_request: SendRequest,
    ) -> None:
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._outbox: Final = outbox
        self._send_request: Final = send_request
        self._new_batches: Final[dict[GroupId, _Batch]] = {}
        self._held_batches: Final[dict[GroupId, deque[_Batch]]] = {}
        self._probes: Final[dict[int, tuple[_Batch, _Proof]]] = {}
        self._last_number = 0
        self._proof_count = 0
        self.due_ms = _NEVER_MS
        """The time at which :meth:`round` next has work, even if no request or answer arrives."""

    @property
    def is_idle(self) -> bool:
        """Whether :meth:`round` has nothing to do."""
        return self.due_ms == _NEVER_MS

    def refuse(self, origin: Origin, driver: GroupDriver, record: bytes, refusal: bytes) -> None:
        """Answers a request to the group of ``driver``, whose leader is unreachable. The answer is
        ``refusal``, unless the request is a name lookup whose local result another group can confirm."""
        is_lookup = _is_lookup(record)
        # Refuse this node's internal requests at once, except lookups, which it makes on behalf of its
        # clients.
        if origin.connection < 0 and not is_lookup:
            self._outbox.answer(origin, refusal)
            return
        batch = self._new_batches.get(driver.group)
        if batch is None:
            batch = self._new_batches[driver.group] = _Batch(driver.group)
        self.due_ms = 0
        proof = self._get_or_create_proof(batch, driver, record) if is_lookup else None
        (batch.refusals if proof is None else proof.lookups).append((origin, refusal))

    def _get_or_create_proof(self, batch: _Batch, driver: GroupDriver, record: bytes) -> _Proof | None:
        """Returns the proof that a lookup must wait for, and creates it if necessary. Returns None if this
        replica has no catalog entry that a partition could confirm, or if too many proofs are in progress."""
        try:
            query = decode_query(record)
        except BadRecord:
            return None
        # A query with more arguments also asks for settings. Settings can change, so an open partition does
        # not prove them.
        if len(query.args) != 2:
            return None
        code, _, result = decode_answer(driver.applier.query(query))
        if code != Code.OK:
            return None
        entry = decode_catalog_entry(result)
        primitive = PrimitiveId(query.slot, entry.revision)
        proof = batch.proofs.get(primitive)
        if proof is None and entry.partitions and self._proof_count < PROOFS_MAX:
            proof = _Proof(primitive, entry.partitions, encode_answer(Code.OK, 0, result))
            batch.proofs[primitive] = proof
            self._proof_count += 1
        return proof

    def round(self, now_ms: int) -> None:
        """Starts the proofs for this round's lookups, and sends the refusals that need not wait any more.
        Call it after the round's last request."""
        new_batches = list(self._new_batches.values())
        self._new_batches.clear()
        for batch in new_batches:
            driver = self._groups.get(batch.group)
            batch.due_ms = now_ms + int(
                PROOF_TIMEOUT_MS * (1.0 if driver is None else driver.reads.follower.patience)
            )
            self._held_batches.setdefault(batch.group, deque()).append(batch)
            for proof in batch.proofs.values():
                self._probe(batch, proof)
        self.due_ms = _NEVER_MS
        for group, batches in list(self._held_batches.items()):
            while batches and self._is_due(now_ms, batches[0]):
                self._release(batches.popleft())
            if batches:
                self.due_ms = min(self.due_ms, batches[0].due_ms)
            else:
                del self._held_batches[group]

    def _is_due(self, now_ms: int, batch: _Batch) -> bool:
        if batch.is_searching and all(proof.is_over for proof in batch.proofs.values()):
            batch.is_searching = False
            batch.due_ms = min(batch.due_ms, now_ms + (REFUSAL_DELAY_MS if batch.has_proven else 0))
        return now_ms >= batch.due_ms

    def _release(self, batch: _Batch) -> None:
        for proof in batch.proofs.values():
            if not proof.is_over:
                self._end_proof(batch, proof, is_proven=False)
        for origin, refusal in batch.refusals:
            self._outbox.answer(origin, refusal)

    def _probe(self, batch: _Batch, proof: _Proof) -> None:
        """Asks further partitions whether they are open. Ends the proof as failed once all partitions have
        been asked and have answered."""
        shard_map = self._cluster.shard_map
        while (
            shard_map is not None
            and proof.next_partition < proof.partitions
            and len(proof.unanswered) < PROBES_MAX
        ):
            partition = proof.next_partition
            proof.next_partition += 1
            slot = slot_of_partition(shard_map.salt, proof.primitive, partition)
            if shard_map.group(slot) == batch.group:
                continue
            # Probe with a catalog query, because no release opens a partition for such a query. A partition
            # that is already open answers TYPE_MISMATCH.
            query = lookup_id_query(slot, shard_map.epoch(slot), proof.primitive.revision)
            probe = encode_query(query._replace(primitive=proof.primitive, partition=partition))
            self._last_number += 1
            self._probes[self._last_number] = batch, proof
            proof.unanswered.add(self._last_number)
            self._send_request(NodePart.PROOFS, self._last_number, shard_map.group(slot), probe)
        if not proof.unanswered:
            self._end_proof(batch, proof, is_proven=False)

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Handles the answer to a probe, a read that checks whether a partition is open."""
        probe = self._probes.pop(origin.request, None)
        if probe is None:
            return
        batch, proof = probe
        proof.unanswered.discard(origin.request)
        if answer[0] == Code.TYPE_MISMATCH:
            self._end_proof(batch, proof, is_proven=True)
        else:
            self._probe(batch, proof)

    def _end_proof(self, batch: _Batch, proof: _Proof, *, is_proven: bool) -> None:
        proof.is_over = True
        self._proof_count -= 1
        for number in proof.unanswered:
            del self._probes[number]
        if is_proven:
            batch.has_proven = True
            for origin, _ in proof.lookups:
                self._outbox.answer(origin, proof.answer)
        else:
            batch.refusals.extend(proof.lookups)


def _is_lookup(record: bytes) -> bool:
    return (
        len(record) > QUERY_OPERATION_AT
        and record[0] == Kind.QUERY
        and record[QUERY_TYPE_AT] == Type.CATALOG
        and record[QUERY_OPERATION_AT] == CatalogOp.LOOKUP
    )
