"""Runs the steps of a transaction in the client. Each step's method runs until it makes its request, and is
resumed later with the answer.

This module has the parts of a transaction that never wait, so it is compiled. ``transaction.py`` has the
rest.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterator, Mapping, Sequence
from functools import partial
from types import CoroutineType
from typing import Any, Final, TypeVar

from quorate.primitives.errors import ERRORS, Code, InvariantViolation, OutcomeUnknown, QuorateError, TooLarge
from quorate.primitives.handles.gathering import Gathering, Request
from quorate.primitives.handles.handle import ClientPort, call_and_await
from quorate.primitives.handles.holding import Fence
from quorate.primitives.handles.reference import Reference, Resolved
from quorate.primitives.handles.steps import ConditionFailed, NotApplied, Step, is_condition, to_step
from quorate.primitives.handles.watch import StreamEvent
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.replicated.sorted_entries import Op as SortedOp
from quorate.primitives.transactions.late_reads import (
    LateReads,
    confirm_absence,
    ready_answer,
    too_large_error,
)
from quorate.primitives.types.map.machine import MapMachine, Op, QueryOp
from quorate.primitives.types.sorted_map.machine import SortedMapMachine
from quorate.primitives.wire.records import Answer, Type
from quorate.primitives.wire.together import format_name, split_name
from quorate.primitives.wire.transaction_records import (
    CALLS_MAX,
    FAILURE,
    NAME_LOOKUP,
    USER_MACHINE_REASON,
    Part,
    Partition,
    PartKind,
    decode_outcomes,
    encode_parts,
    find_refusal_reason,
    may_be_changed_by,
)

T = TypeVar("T")

_NO_OPTIONS: Final[Mapping[str, Any]] = {}
_ACROSS_GROUPS_HINT: Final = "Or pass across_groups=True or --across-groups"


class Pause:
    """An awaitable that suspends a step's method and hands control to the transaction, until the answer is
    available."""

    __slots__ = ("outside",)

    def __init__(self, outside: Callable[[], Awaitable[Any]] | None = None) -> None:
        self.outside: Final = outside
        """A call to send to the cluster separately from the transaction. None if the step waits for the
        transaction's own answer."""

    def __await__(self) -> Generator[Pause, Any, Any]:
        return (yield self)


_WAIT_FOR_TRANSACTION: Final = Pause()


class RunningStep:
    """One step of a transaction, together with the suspended coroutine of its method. Implements
    ``gathering.GatheredStep``."""

    __slots__ = (
        "_arguments",
        "_coroutine",
        "_failure",
        "_gathering",
        "_has_asked",
        "_index",
        "_method",
        "_options",
        "_parent",
        "_port",
        "_step_spec",
        "answers",
        "branches",
        "correction",
        "error",
        "expected_queries",
        "has_postponed_queries",
        "is_absent",
        "is_across_groups",
        "is_overtaken",
        "is_relevant_event",
        "key",
        "late_reads",
        "part",
        "pending_request",
        "place",
        "ref",
        "resolved",
        "result",
        "revision",
    )

    def __init__(self, port: ClientPort, gathering: Gathering, index: int, step_spec: Any) -> None:
        """``step_spec`` is a :class:`Step`, or a tuple of a method and its arguments. Raises TypeError or
        ValueError."""
        self._port: Final = port
        self._gathering: Final = gathering
        self._index: Final = index
        self._step_spec: Final = step_spec
        owner = getattr(step_spec[0], "__self__", None) if type(step_spec) is tuple and step_spec else None
        self._options = _NO_OPTIONS
        if owner is not None and callable(step_spec[0]):
            self._method, self._arguments = step_spec[0], step_spec[1:]
        else:
            step = to_step(step_spec)
            owner, self._method, self._arguments = step.owner, step.method, step.arguments
            self._options = step.options
        owner_gathering = getattr(getattr(owner, "_port", None), "gathering", None)
        if not isinstance(owner_gathering, Gathering):
            raise self.refusal_error(
                "it is no method of a handle, a task or a grant, in the style of this client"
            )
        if owner_gathering is not gathering:
            raise self.refusal_error("it belongs to another client")
        ref = getattr(owner, "_ref", None)
        if ref is None:
            raise self.refusal_error("it concerns several locks: give a step for each")
        self.ref: Final[Reference] = ref
        if OPERATIONS[self.ref.type].has_class:
            raise self.refusal_error(USER_MACHINE_REASON)
        self._coroutine: Coroutine[Any, Any, Any] | None = None
        self._failure: Exception | None = None
        """The error that explains why the transaction did not take effect. None until such a failure is
        known."""
        self.pending_request: Pause | None = None
        """The request that the step's method is waiting for. None before the method has begun, and after it
        has ended."""
        self.part: Part | None = None
        """The step's call in the transaction, once its method has made the request."""
        self.key: bytes | None = None
        """The key that selects the partition of the step's call, if the call has a key."""
        self.is_absent = False
        """Whether the step reads a primitive that does not exist. Its call then only checks that the
        primitive is still missing."""
        self._has_asked = False
        self.is_across_groups = False
        """Whether the step's transaction may span groups."""
        self.branches: list[RunningStep] | None = None
        """If the step uses several partitions: one branch step for each partition. The transaction sends the
        branches instead of this step."""
        self.place: tuple[int, int] | None = None
        """For a branch (the part of a step for one partition): a pair of the partition's number and the
        primitive's partition count."""
        self.correction: Callable[[bytes | None], Awaitable[Request | None]] | None = None
        self._parent: RunningStep | None = None
        """For a branch that has not ended: the step that the branch belongs to."""
        self.expected_queries: tuple[tuple[int, list[Any]], ...] = ()
        """The extra queries that follow the step's call in the transaction, each an operation with its
        arguments."""
        self.answers: tuple[Answer, ...] = ()
        """The answers to the queries in ``expected_queries``."""
        self.has_postponed_queries = False
        """Whether the step has announced extra queries that did not fit into the transaction, and are sent
        after it."""
        self.resolved: Resolved | None = None
        """The primitive that the step's call was sent to."""
        self.revision = 0
        """The transaction's revision in the step's slot."""
        self.late_reads: LateReads | None = None
        """Tracks the pages that the step or its branches have read after the transaction."""
        self.is_relevant_event: Callable[[StreamEvent], bool] | None = None
        self.is_overtaken = False
        """Whether the step reads a primitive that a later step of the transaction changes."""
        self.result: Any = None
        self.error: Exception | None = None

    @property
    def _step(self) -> Step[Any]:
        return to_step(self._step_spec)

    # --- For the method -------------------------------------------------------------------------------

    def command(
        self, ref: Reference, op: int, args: list[Any], body: bytes, grants: bool, *, key: bytes | None
    ) -> Awaitable[Answer]:
        if self.is_absent:
            raise InvariantViolation(f"{self._step} counts as a read, but sends a command")
        if self.part is not None:
            raise self._failure or RuntimeError(f"{self._step} needs a second command, which was not sent")
        return self._add_to_transaction(op, PartKind.GRANT if grants else PartKind.COMMAND, args, body, key)

    def query(
        self, ref: Reference, op: int, args: list[Any], body: bytes, key: bytes | None
    ) -> Awaitable[Any]:
        if self.is_absent:
            self.key, self._has_asked = key, True
            return ready_answer(None)
        part, resolved = self.part, self.resolved
        if part is None:
            return self._add_to_transaction(op, PartKind.QUERY, args, body, key)
        if part.kind != PartKind.QUERY or resolved is None:
            # For example, a key space reads its other results at a fixed revision, outside the transaction.
            return self.call_outside(partial(self._port.query, ref, op, args, body, key=key))
        if self.answers and (op, args) in self.expected_queries:
            return ready_answer(self.answers[self.expected_queries.index((op, args))])
        root_step = self._parent or self
        if root_step.late_reads is None:
            root_step.late_reads = LateReads(self._port, ref.bind_to(resolved), part.op, str(self._step))
        partition = 0 if self.place is None else self.place[0]
        if key is not None:
            partition = self._port._locate(resolved, key)[1]
        return self.call_outside(
            partial(root_step.late_reads.query, op, args, body, partition, self.revision, self.is_overtaken)
        )

    @property
    def may_branch(self) -> bool:
        is_unsplit = self.place is None and self.branches is None and not self.is_absent
        return self.is_across_groups and bool(self.ref.spread) and self.part is None and is_unsplit

    def branch(
        self, keys: Sequence[bytes] | None, call: Callable[[int, list[int]], Awaitable[T]]
    ) -> Awaitable[list[T]]:
        resolved = self.ref.last
        if resolved is None:
            raise InvariantViolation("a step branches before its name is resolved")
        positions: dict[int, list[int]] = {number: [] for number in range(resolved.spread) if keys is None}
        for index, key in enumerate(keys or ()):
            positions.setdefault(self._port._locate(resolved, key)[1], []).append(index)
        self.branches = []
        for partition, key_indexes in positions.items():
            branch = RunningStep(self._port, self._gathering, self._index, self._step_spec)
            branch._method, branch._arguments = call_and_await, (call, partition, key_indexes)
            branch._options, branch.place = _NO_OPTIONS, (partition, resolved.spread)
            branch._parent, branch.is_across_groups = self, True
            self.branches.append(branch)
        return _WAIT_FOR_TRANSACTION

    def call_outside(self, call: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        if self._failure is not None:
            raise self._failure
        return Pause(call)

    def correct_with(self, correction: Callable[[bytes | None], Awaitable[Request | None]]) -> None:
        self.correction = correction

    def expect(self, op: int, args: list[Any]) -> None:
        self.expected_queries = (*self.expected_queries, (op, args))

    def depend_on(self, matters: Callable[[StreamEvent], bool]) -> None:
        self.is_relevant_event = matters

    def previous_values(self, keys: Sequence[bytes]) -> Awaitable[dict[int, bytes | None]] | None:
        return (
            None
            if self.late_reads is None
            else self.call_outside(partial(self.late_reads.read_previous_values, keys))
        )

    def refusal_error(self, reason: str) -> Exception:
        return ValueError(f"{self._step} cannot be a step of a transaction: {reason}")

    def condition_error(self) -> NotApplied:
        return ConditionFailed(self._format_failure("did not meet its condition"), self._index)

    def _format_failure(self, outcome: str) -> str:
        """Returns the error message for a transaction that failed because of this step."""
        return f"step {self._index + 1}, {self._step}, {outcome}; no step took effect"

    def _add_to_transaction(
        self, op: int, kind: int, args: list[Any], body: bytes, key: bytes | None
    ) -> Pause:
        if self.branches is not None:
            raise self._failure or RuntimeError(f"{self._step} needs a second request, which was not sent")
        self.key = key
        self.part = tuple.__new__(Part, (0, self.ref.type, op, kind, args, body, None))
        return _WAIT_FOR_TRANSACTION

    def _require_absence(self) -> Awaitable[Any]:
        if not self._has_asked:
            return ready_answer(None)
        ref, self.expected_queries = self.ref, ()
        args = [ref.namespace, ref.name, ref.type]
        self.part = Part(NAME_LOOKUP, Type.CATALOG, CatalogOp.IS_ABSENT, PartKind.QUERY, args, b"")
        return _WAIT_FOR_TRANSACTION

    # --- For the transaction --------------------------------------------------------------------------

    @property
    def is_spread(self) -> bool:
        """Whether the step's primitive has partitions, or would have them once it is created."""
        ref = self.ref
        return ref.partitions != 0 if ref.spread is None else bool(ref.spread)

    @property
    def is_read(self) -> bool:
        """Whether the step changes nothing, so that it can be restarted."""
        return self._step._is_read and not self.is_check

    def renew(self) -> RunningStep:
        """Abandons this read step, and returns a copy of it that has not begun."""
        self.give_up()
        fresh_step = RunningStep(self._port, self._gathering, self._index, self._step_spec)
        fresh_step._arguments, fresh_step._options, fresh_step.is_across_groups = (
            self._arguments,
            self._options,
            self.is_across_groups,
        )
        return fresh_step

    @property
    def is_check(self) -> bool:
        """Whether the step checks that a grant is still held."""
        step = self._step
        return isinstance(step.owner, Fence) and step.method.__name__ == "check"

    @property
    def outside_call(self) -> Callable[[], Awaitable[Any]] | None:
        """The call that the step's method is waiting for, if that call is sent separately from the
        transaction. Otherwise None."""
        return None if self.pending_request is None else self.pending_request.outside

    def begin(self) -> None:
        """Starts the step's method, and runs it until it makes a request or ends. Does nothing if it has
        already been started."""
        if self._coroutine is None:
            if any(
                isinstance(argument, Iterator) for argument in (*self._arguments, *self._options.values())
            ):
                self._materialize_iterators()
            method, arguments = self._method, self._arguments
            coroutine = method(*arguments, **self._options) if self._options else method(*arguments)
            if type(coroutine) is not CoroutineType:
                raise self.refusal_error("it returns no single answer of the cluster")
            if self.is_absent:
                coroutine = confirm_absence(
                    coroutine, self._require_absence, is_condition=is_condition(method)
                )
            self._coroutine = coroutine
            self.resume(None)

    def _materialize_iterators(self) -> None:
        """Turns the iterators among a read's arguments into lists, so that :meth:`renew` can use the
        arguments again."""
        if self.is_read:
            self._arguments = tuple([_materialize(one) for one in self._arguments])
            self._options = {name: _materialize(one) for name, one in self._options.items()}

    def resume(self, answer: Any, error: Exception | None = None) -> None:
        """Resumes the step's method with ``answer``, or raises ``error`` in it. The method runs until it
        makes its next request, or ends."""
        coroutine, gathering = self._coroutine, self._gathering
        if coroutine is None:
            raise InvariantViolation("a step goes on before it has begun")
        self.pending_request, gathering.step = None, self
        try:
            pause = coroutine.send(answer) if error is None else coroutine.throw(error)
            if not isinstance(pause, Pause):
                coroutine.close()
                raise self.refusal_error("it waits for something else than its answer")
            self.pending_request = pause
        except StopIteration as end:
            self.result = end.value
        except Exception as raised:
            self.error = raised
        finally:
            gathering.step = None

    def merge_branches(self) -> None:
        """Resumes the step's method with the results of its branches, if it has any."""
        if self.branches is not None:
            for ended_branch in self.branches:
                ended_branch._parent = (
                    None  # Breaks the reference cycle, so that no garbage collection is needed.
                )
            errors = [branch.error for branch in self.branches if branch.error is not None]
            self.resume([branch.result for branch in self.branches], errors[0] if errors else None)

    def fail(self, answer: Answer) -> NotApplied:
        """Resumes the step's method with the answer that made the transaction fail. Returns the error to
        raise to the transaction's caller."""
        failure = self._failure = self.condition_error()
        if answer.code == Code.CONDITION:
            self.resume(answer)
        else:
            text = answer.result.decode(errors="replace") or f"refused with code {answer.code}"
            self.resume(None, ERRORS.get(answer.code, QuorateError)(text))
        if self.error is not None and self.error is not failure:
            failure = NotApplied(self._format_failure(f"failed: {self.error}"), self._index)
            failure.__cause__ = self.error
        return failure

    def give_up(self) -> None:
        """Ends the step's method as if its request had received no answer. So if the step was to release a
        grant, the client still treats the grant as held."""
        self._failure = OutcomeUnknown("the transaction has ended without an answer to this step")
        for branch in self.branches or ():
            branch.give_up()
        while self.pending_request is not None:
            self.resume(None, self._failure)


def _materialize(argument: Any) -> Any:
    return list(argument) if isinstance(argument, Iterator) else argument


def build_running_steps(
    port: ClientPort, step_specs: Sequence[Any], across_groups: bool
) -> list[RunningStep]:
    """Wraps each step in a :class:`RunningStep`. Raises TypeError, ValueError or TooLarge unless the steps
    can form one transaction."""
    if len(step_specs) > CALLS_MAX:
        raise TooLarge(f"a transaction of {len(step_specs)} steps; at most {CALLS_MAX} are allowed")
    gathering = port.gathering
    steps = [RunningStep(port, gathering, index, one) for index, one in enumerate(step_specs)]
    for running in steps:
        running.is_across_groups = across_groups
    for running in steps[1:]:
        if across_groups and running.ref.namespace != steps[0].ref.namespace:
            raise running.refusal_error(
                f"its namespace is {running.ref.namespace!r}, and that of step 1 is "
                f"{steps[0].ref.namespace!r}: make a transaction for each"
            )
        if not across_groups and _colocation_key(running.ref) != _colocation_key(steps[0].ref):
            raise running.refusal_error(
                f"it is not co-located with {format_name(steps[0].ref.name)}: "
                "open both by client.together(key) or with --together KEY, with the same key and namespace. "
                f"{_ACROSS_GROUPS_HINT}"
            )
    return steps


def _colocation_key(ref: Reference) -> tuple[str, str | None, str]:
    """Returns a key that is equal for primitives that share a slot in every cluster."""
    key, name = split_name(ref.name)
    return ref.namespace, key, name if key is None else ""


def are_resolved(steps: list[RunningStep]) -> bool:
    """Returns whether the primitives of all steps are known to exist."""
    return all(running.ref.primitive is not None for running in steps)


def start_methods(steps: list[RunningStep]) -> RunningStep | None:
    """Runs the steps' methods one after the other, each until it makes its request. If a step must first read
    something outside the transaction, returns that step; call this function again after the read. Otherwise
    returns None. Raises any error that a method raises. Raises NotApplied if a method returns False without
    making a request."""
    for running in steps:
        running.begin()
        if running.outside_call is not None:
            return running
        if running.error is not None:
            raise running.error
        if running.pending_request is None and running.result is False:
            raise running.condition_error()
        if running.branches is not None and (reading_step := start_methods(running.branches)) is not None:
            return reading_step
    return None


def keep_polled_elements(steps: list[RunningStep]) -> None:
    """Makes each ``poll`` an ordinary write if the transaction has other writes that stay after a
    cancellation. Otherwise a cancelled transaction would give its element back, and keep the rest."""
    for running in steps:
        part = running.part
        is_poll = part is not None and part.type == Type.QUEUE and part.kind == PartKind.GRANT
        if part is not None and is_poll and any(_is_lasting_write(other) for other in steps):
            running.part = part._replace(kind=PartKind.COMMAND)


def _is_lasting_write(running: RunningStep) -> bool:
    part = running.part
    if part is None or part.kind == PartKind.QUERY or running.is_check:
        return False
    # A write that binds an entry to the session is a grant, but a withdrawal cannot undo it.
    return part.kind == PartKind.COMMAND or (
        part.type in (MapMachine.TYPE, SortedMapMachine.TYPE) and part.op not in (Op.LOCK, SortedOp.APPEND)
    )


def _common_key(steps: list[RunningStep]) -> bytes | None:
    """Returns the single key that all steps use, if they use a partitioned primitive. Returns None if no
    primitive is partitioned. Raises ValueError if the steps have no common key. Two different keys are
    refused even if they are in one partition, since another cluster could hash them to different
    partitions."""
    if not any(running.is_spread for running in steps):
        return None
    for running in steps:
        if running.key is None or running.key != steps[0].key:
            raise running.refusal_error(
                "its keys are spread over partitions in several groups, so each step must name the same "
                "single key. For more, open it by client.together(key), or with pinned=True; on the command "
                f"line, use --together KEY. {_ACROSS_GROUPS_HINT}"
            )
    return steps[0].key


def build_request(port: ClientPort, steps: list[RunningStep]) -> tuple[int, bytes, bool] | None:
    """Builds the single-slot transaction for the waiting steps. Returns its slot, its body, and whether it
    grants something. Returns None if a primitive has to be looked up or created first."""
    parts: list[Part] = []
    first_resolved, key = steps[0].ref.last, _common_key(steps)
    partition: Partition | None = None
    if steps[0].is_absent:
        slot = port._slot_of_name(steps[0].ref)
        if key is not None and not all(running.is_absent for running in steps):
            return None
    elif first_resolved is None:
        return None
    elif key is None:
        slot = first_resolved.primitive.slot
    elif any(running.is_absent or running.ref.primitive != first_resolved.primitive for running in steps):
        return None  # One of the handles remembers a deleted primitive.
    else:
        slot, number = port._locate(first_resolved, key)
        partition = Partition(first_resolved.primitive.slot, number)
    for running in steps:
        primitive, step_part = running.ref.primitive, running.part
        if step_part is None:
            raise InvariantViolation("a step waits without a request")
        if running.is_absent:
            parts.append(step_part)
            continue
        if primitive is None:
            return None
        part = tuple.__new__(Part, (primitive.revision, *step_part[1:-1], partition))
        reason = find_refusal_reason(OPERATIONS[part.type], part, parts)
        if reason:
            raise running.refusal_error(reason)
        parts.append(part)
    body, grants = encode_steps(steps, parts)
    return slot, body, grants


def encode_steps(steps: list[RunningStep], parts: list[Part]) -> tuple[bytes, bool]:
    """Encodes the calls of one slot's steps. Returns the body, and whether the calls grant something."""
    calls: list[Part] = []
    for index, running in enumerate(steps):
        part, running.resolved = parts[index], running.ref.last
        running.is_overtaken = part.kind == PartKind.QUERY and may_be_changed_by(part, parts[index + 1 :])
        if running.is_overtaken and running.has_postponed_queries:
            raise too_large_error(str(running._step), "a later step changes what it reads")
        calls.append(part)
        for op, args in running.expected_queries:
            calls.append(Part(part.created, part.type, op, PartKind.QUERY, args, b"", part.partition))
    if len(calls) > CALLS_MAX:
        raise TooLarge(f"the steps need {len(calls)} calls in one slot; at most {CALLS_MAX} are allowed")
    return encode_parts(calls), any(part.kind == PartKind.GRANT for part in parts)


def postpone_extra_queries(steps: list[RunningStep]) -> bool:
    """Makes a transaction smaller by taking out the extra queries that its steps have announced. These
    queries are then sent after the transaction. Returns False if there are no such queries."""
    steps_with_queries = [
        running for running in steps if running.expected_queries and not running.has_postponed_queries
    ]
    for running in steps_with_queries:
        running.expected_queries, running.has_postponed_queries = (), True
    if any(
        step.is_across_groups
        and (step.is_spread or _colocation_key(step.ref) != _colocation_key(steps[0].ref))
        for step in steps
    ):
        for running in {(step.ref.name, step.place): step for step in steps_with_queries}.values():
            if running.ref.type in (MapMachine.TYPE, SortedMapMachine.TYPE):
                # A SIZE query reserves all keys. Otherwise the keys of the postponed queries could change
                # while other slots commit.
                running.expect(QueryOp.SIZE, [])
    return bool(steps_with_queries)


def find_failed_step(steps: list[RunningStep], answer: Answer) -> tuple[int, int]:
    """Finds the step that caused a slot's transaction to fail. Returns the step's index and its answer
    code."""
    call_index, code = FAILURE.unpack_from(answer.result)
    return [index for index, running in enumerate(steps) for _ in range(1 + len(running.expected_queries))][
        call_index
    ], code


def failed_by_deletion(answer: Answer) -> bool:
    """Whether a slot's transaction has failed because a primitive was deleted meanwhile."""
    return (answer.result[1] if answer.code == Code.CONDITION else answer.code) == Code.UNKNOWN_PRIMITIVE


def failed_by_creation(steps: list[RunningStep], answer: Answer) -> bool:
    """Returns whether a slot's transaction failed because a missing primitive was created. That happens if a
    step read the primitive as missing, and another client created it before the commit."""
    if answer.code != Code.CONDITION:
        return False
    index, code = find_failed_step(steps, answer)
    return code == Code.CONDITION and steps[index].is_absent


def deliver_answers(steps: list[RunningStep], answer: Answer) -> None:
    """Resumes each step's method with its answer. This function never waits, so a cancellation cannot keep a
    grant from reaching its caller."""
    if answer.code != Code.OK:
        index, code = find_failed_step(steps, answer)
        raise steps[index].fail(Answer(code, answer.revision, answer.result[FAILURE.size :]))
    outcomes = decode_outcomes(answer.result)
    answers: list[Answer] = [
        tuple.__new__(Answer, (outcome.code, answer.revision, outcome.result)) for outcome in outcomes
    ]
    if len(answers) != sum(1 + len(running.expected_queries) for running in steps):
        raise InvariantViolation(f"{len(answers)} answers to {len(steps)} steps")
    index = 0
    for running in steps:
        end, running.revision = index + 1 + len(running.expected_queries), answer.revision
        if running.expected_queries:
            running.answers = tuple(answers[index + 1 : end])
        running.resume(answers[index])
        index = end


def waiting(steps: list[RunningStep]) -> list[RunningStep]:
    """Returns the steps whose methods are still waiting for an answer. If a step is split into branches, one
    for each partition, its waiting branches are returned in its place."""
    waiting_steps: list[RunningStep] = []
    for running in steps:
        if running.branches is not None:
            waiting_steps += waiting(running.branches)
        elif running.pending_request is not None:
            waiting_steps.append(running)
    return waiting_steps


def collect_results(steps: list[RunningStep]) -> tuple[Any, ...]:
    """Returns each step's result, or its error if its method raised one."""
    return tuple([running.result if running.error is None else running.error for running in steps])
