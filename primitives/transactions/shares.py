"""Groups the steps of a cross-group transaction by slot."""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Deleted, InvariantViolation, TooLarge
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Resolved
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.registry import machines
from quorate.primitives.transactions.running_steps import RunningStep, encode_steps
from quorate.primitives.wire.attempt_records import ALL_SLOTS, SlotAnswers, SlotSteps
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.limits import REQUEST_BYTES_MAX
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.together import SEPARATOR, format_name
from quorate.primitives.wire.transaction_records import Part, Partition, find_refusal_reason

_LOCK_TYPES: Final = frozenset(type_ for type_, machine in machines().items() if machine.HOLDS_ONLY)


class StepsBySlot:
    """The steps of a transaction across groups, grouped by slot, in the order in which the client reserves
    the slots."""

    __slots__ = ("encoded", "steps")

    def __init__(self) -> None:
        self.steps: Final[list[list[RunningStep]]] = []
        self.encoded: Final[list[SlotSteps]] = []

    def pair_with_answers(self, answers: SlotAnswers) -> list[tuple[list[RunningStep], Answer]]:
        """Pairs each answer with the steps whose outcomes it has."""
        if answers[0][0] == ALL_SLOTS:
            return [([running for slot_steps in self.steps for running in slot_steps], answers[0][1])]
        return [(self.steps[index], answer) for index, answer in answers]


def divide_by_slot(port: ClientPort, steps: list[RunningStep], slots_max: int) -> StepsBySlot | None:
    """Groups the steps by slot, and encodes each slot's steps. Returns None if a primitive has to be looked
    up or created first. Raises ValueError or TooLarge."""
    by_slot: dict[int, tuple[list[RunningStep], list[Part]]] = {}
    by_primitive: dict[PrimitiveId, list[Part]] = {}
    for running in steps:
        resolved, step_part = running.ref.last, running.part
        if step_part is None:
            raise InvariantViolation("a step waits without a request")
        if running.is_absent:
            slot_steps, parts = by_slot.setdefault(port._slot_of_name(running.ref), ([], []))
            slot_steps.append(running)
            parts.append(step_part)
            continue
        if resolved is None or running.ref.primitive is None:
            return None
        # Conflicts between steps are checked by primitive, not by slot, so that a refusal does not depend on
        # how the cluster hashes the keys.
        earlier_parts = by_primitive.setdefault(resolved.primitive, [])
        if reason := find_refusal_reason(OPERATIONS[step_part.type], step_part, earlier_parts):
            raise running.refusal_error(reason)
        earlier_parts.append(step_part)
        slot, partition = _locate_step(port, running, resolved)
        slot_steps, parts = by_slot.setdefault(slot, ([], []))
        slot_steps.append(running)
        parts.append(tuple.__new__(Part, (resolved.primitive.revision, *step_part[1:-1], partition)))
    if len(by_slot) > slots_max:
        raise TooLarge(f"a transaction over {len(by_slot)} slots; at most {slots_max} are allowed")
    shares, size = StepsBySlot(), 0
    for is_last, slot in sorted([(_should_reserve_last(share[0]), slot) for slot, share in by_slot.items()]):
        slot_steps, parts = by_slot[slot]
        body, grants = encode_steps(slot_steps, parts)
        shares.steps.append(slot_steps)
        shares.encoded.append(tuple.__new__(SlotSteps, (slot, body, grants, is_last)))
        size += len(body)
    if size > REQUEST_BYTES_MAX:
        raise TooLarge(f"a transaction of {size} bytes; at most {REQUEST_BYTES_MAX} are allowed")
    return shares


def _locate_step(port: ClientPort, running: RunningStep, resolved: Resolved) -> tuple[int, Partition | None]:
    if running.place is not None:
        number, count = running.place
        if count != resolved.spread:
            name = format_name(running.ref.name)
            raise Deleted(f"{name} was deleted, and now exists with other partitions; repeat the call")
        slot = port._slot_of(resolved, number)
    elif not resolved.spread:
        return resolved.primitive.slot, None
    elif running.key is not None:
        slot, number = port._locate(resolved, running.key)
    else:
        raise running.refusal_error("with partitions it needs several commands: give a step for each key")
    return slot, tuple.__new__(Partition, (resolved.primitive.slot, number))


def _should_reserve_last(steps: list[RunningStep]) -> bool:
    """Returns whether the slot of these steps should be reserved after all other slots. That is true if the
    steps use only locks, so that the locks are not reserved while another group is down. It is false for a
    lock that is co-located with data. Otherwise transactions would reserve that slot in different orders, and
    wait for each other."""
    return all(step.ref.type in _LOCK_TYPES and SEPARATOR not in step.ref.name for step in steps)
