"""The public classes for the checks and steps of a key space's transactions, and their encoding for the state
machine."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from quorate.primitives.errors import TooLarge
from quorate.primitives.handles.handle import check_revision
from quorate.primitives.handles.ranges import Bounds
from quorate.primitives.handles.values import Codec
from quorate.primitives.public import publish
from quorate.primitives.types.kv.handle_entry import KvEntry as KvEntry
from quorate.primitives.types.kv.handle_lease import LeaseLike, to_lease_number
from quorate.primitives.types.kv.machine import HEAD, READ_MAX, STEPS_MAX, Step
from quorate.primitives.wire.codec import Key, Value, encode_key, read_key
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U32, U64

AFTER_ALL_KEYS: Final = b"\xff"
"""A range end that sorts after all keys. It stands for an open end, since a step on a range must have an
end."""


def decode_entry(codec: Codec, encoded_entry: bytes) -> KvEntry:
    """Decodes an entry from the format of the state machine's answers."""
    (revision,), (created, changes, lease) = (
        U64.unpack_from(encoded_entry),
        HEAD.unpack_from(encoded_entry, U64.size),
    )
    return KvEntry(value_of(codec, encoded_entry), revision, created, changes, lease or None)


def value_of(codec: Codec, encoded_entry: bytes) -> Any:
    """Decodes the value of an entry that is in the format of the state machine's answers."""
    return codec.read(stored_value(encoded_entry))


def stored_value(encoded_entry: bytes) -> bytes:
    """Returns the stored bytes of an encoded entry's value, without decoding them."""
    return encoded_entry[U64.size + HEAD.size :]


@dataclass(frozen=True, slots=True)
class KvPage:
    """The result of a :class:`Get` of a range."""

    items: tuple[tuple[Key, KvEntry], ...]
    """Keys with their entries, in order."""
    more: bool
    """Whether the range has more entries than this page. That happens if the limit was reached. It also
    happens if the result exceeded 256 KiB, and a compaction kept the client from reading the rest."""


@dataclass(frozen=True, slots=True)
class Check:
    """A condition of a transaction about the entry of ``key``: ``Check("mode", revision=7)``.

    Give at least one condition besides ``key``; all given conditions have to hold. ``relation`` says how the
    entry's own numbers relate to the given ones: ``=``, ``!=``, ``<`` or ``>``. So ``Check("mode", changes=5,
    relation="<")`` holds if the entry was set less than five times. If there is no entry, its numbers are 0.
    """

    key: Key
    exists: bool | None = None
    """Whether the entry must exist (True) or must not exist (False)."""
    value: Value = ...
    """The value to compare with the entry's value. Only the relations ``=`` and ``!=`` are allowed. The order
    of the keys in a dict does not matter."""
    revision: int | None = None
    """The revision of the entry's last change, as :meth:`Kv.entry` and :meth:`Kv.put` return it."""
    created: int | None = None
    """The revision at which the entry was created."""
    changes: int | None = None
    """How often the entry was set since it was created."""
    lease: LeaseLike | int | None = None
    """The entry's lease, or 0 for an entry without a lease."""
    relation: Literal["=", "!=", "<", ">"] = "="


class AnyStep:
    """A step of a transaction: a :class:`Put`, :class:`Remove` or :class:`Get`."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Put(AnyStep):
    """A step that sets the entry of ``key``. With ``lease``, the entry is removed when that lease ends. The
    step's result is None."""

    key: Key
    value: Value
    lease: LeaseLike | int | None = None


@dataclass(frozen=True, slots=True)
class Remove(AnyStep):
    """A step that removes the entry of ``key``, or all entries of a range or a prefix. Its result says
    whether any entry was removed."""

    key: Key | None = None
    start: Key | None = None
    end: Key | None = None
    prefix: str | bytes | None = None


@dataclass(frozen=True, slots=True)
class Get(AnyStep):
    """A step that reads one entry, or a range of entries. With ``key``, the result is a :class:`KvEntry` or
    None. With a range or a prefix, the result is a :class:`KvPage` with the first ``limit`` entries. The step
    sees the changes of earlier steps."""

    key: Key | None = None
    start: Key | None = None
    end: Key | None = None
    prefix: str | bytes | None = None
    limit: int = 100


@dataclass(frozen=True, slots=True)
class TransactionResult:
    """The result of a transaction. It is true, as in ``if result:``, if the checks held."""

    held: bool
    """Whether all checks held, so that the steps of ``then`` ran instead of those of ``otherwise``."""
    revision: int
    """The revision of the transaction, and of the entries that it set."""
    results: tuple[Any, ...]
    """The results of the steps that ran, in their order."""

    def __bool__(self) -> bool:
        return self.held


EncodedStep = tuple[int, bytes, bytes, int, bytes]
"""Kind, key, end, number and value of a step; see ``machine.Step``."""
_RELATIONS: Final = ("=", "!=", "<", ">")


def encode(
    codec: Codec, checks: Iterable[tuple[Check, bytes]], then: Sequence[AnyStep], otherwise: Sequence[AnyStep]
) -> tuple[list[Any], bytes]:
    """Returns the arguments and the body of a transaction. Each item of ``checks`` pairs a check with the
    encoded value that it expects, or with ``b""``. Raises TypeError, ValueError or TooLarge."""
    conditions = [part for check, expected in checks for part in _encode_check(check, expected)]
    check_step_count(len(conditions) + len(then) + len(otherwise))
    steps = [*conditions, *[_encode_step(codec, step) for step in (*then, *otherwise)]]
    args: list[Any] = [len(conditions), len(then)]
    for kind, key, end, number, value in steps:
        args += (kind, key, end, number, len(value))
    if (size := sum([len(step[4]) for step in steps])) > VALUE_BYTES_MAX:
        raise TooLarge(f"values of {size} bytes; at most {VALUE_BYTES_MAX} are allowed at once")
    return args, b"".join([step[4] for step in steps])


def check_step_count(count: int) -> None:
    """Raises TooLarge if a transaction has too many checks and steps. Call it before encoding them."""
    if count > STEPS_MAX:
        raise TooLarge(f"a transaction of {count} checks and steps; at most {STEPS_MAX} are allowed")


def _encode_check(check: Check, expected: bytes) -> list[EncodedStep]:
    if check.relation not in _RELATIONS:
        raise ValueError(f"relation is =, !=, < or >, not {check.relation!r}")
    key, relation = encode_key(check.key), _RELATIONS.index(check.relation)
    conditions: list[EncodedStep] = []
    if check.exists is not None:
        conditions.append((Step.CREATED + (3 if check.exists else 0), key, b"", 0, b""))
    if check.value is not ...:
        if relation > 1:
            raise ValueError(f"a value is = or != another one, not {check.relation}")
        conditions.append((Step.EQUAL + relation, key, b"", 0, expected))
    for kind, name in ((Step.REVISION, "revision"), (Step.CREATED, "created"), (Step.CHANGES, "changes")):
        number = getattr(check, name)
        if number is not None:
            conditions.append((kind + relation, key, b"", check_revision(number, name), b""))
    if check.lease is not None:
        conditions.append((Step.LEASE + relation, key, b"", to_lease_number(check.lease), b""))
    if not conditions:
        raise ValueError(f"{check!r} says nothing: give exists, value, revision, created, changes or lease")
    return conditions


def _encode_step(codec: Codec, step: AnyStep) -> EncodedStep:
    if isinstance(step, Put):
        return Step.PUT, encode_key(step.key), b"", to_lease_number(step.lease), codec.encode(step.value)
    if not isinstance(step, Remove | Get):
        raise TypeError(f"{step!r} is no step of its own")
    kind = Step.DELETE if isinstance(step, Remove) else Step.GET
    bounds = Bounds.from_options(step.start, step.end, step.prefix)
    if step.key is not None:
        if bounds != Bounds():
            raise ValueError("a step is about a key or a range, not both")
        return kind, encode_key(step.key), b"", 0, b""
    number = 0
    if isinstance(step, Get):
        number = check_revision(step.limit, "limit")
        if not 1 <= number <= READ_MAX:
            raise ValueError(f"limit is 1 to {READ_MAX}, not {number}")
    return kind, bounds.start, bounds.end or AFTER_ALL_KEYS, number, b""


def split_results(result: bytes) -> tuple[bool, list[bytes]]:
    """Splits the answer to a transaction: whether the checks held, and the result of each step that ran."""
    results: list[bytes] = []
    offset = 1
    while offset < len(result):
        end = offset + U32.size + U32.unpack_from(result, offset)[0]
        results.append(result[offset + U32.size : end])
        offset = end
    return result[:1] == b"\x01", results


def decode_result(codec: Codec, step: AnyStep, data: bytes) -> Any:
    """Decodes the result of a step."""
    if isinstance(step, Put):
        return None
    if isinstance(step, Remove):
        return bool(data)
    rows, has_more = decode_page(data)
    if isinstance(step, Get) and step.key is not None:
        return decode_entry(codec, rows[0][1]) if rows else None
    return KvPage(tuple([(read_key(key), decode_entry(codec, row)) for key, row in rows]), has_more)


publish(AnyStep, Check, Get, KvPage, Put, Remove, TransactionResult)
