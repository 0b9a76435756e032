"""Requests and answers of etcd key spaces, as plain values and as bytes.

Keys and values travel in the body of a command or query, since the size of arguments is limited. Integers are
big-endian, and byte strings have a 4-byte length prefix. ``OPERATIONS`` in ``machine.py`` has the layouts.
"""

from __future__ import annotations

import struct
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.public import publish
from quorate.primitives.wire.records import U32, U64

KEY_BYTES_MAX: Final = 60_000
WIDTH_MAX: Final = 128
"""The maximum length of each of a transaction's three lists: its checks, ``then`` and ``otherwise``. For a
nested transaction, the limit is the parent's limit minus the length of the parent's longest list."""
STEPS_MAX: Final = 1024
"""The maximum total number of checks and steps in a transaction, including those of nested transactions."""
LARGE_WIDTH_MAX: Final = 4096
LARGE_STEPS_MAX: Final = 3 * LARGE_WIDTH_MAX
"""The limit on the total number of checks and steps in a large transaction, in place of ``STEPS_MAX``.
``LARGE_WIDTH_MAX`` likewise replaces ``WIDTH_MAX``."""
CLEANING: Final = "the entries of ranges that were removed just now are still being cleaned up"
"""The error text for a transaction that must be retried after a cleanup."""
TOO_MANY_TO_COUNT: Final = (1 << 64) - 1
"""A placeholder for the number of removed entries, if there were too many to count. The client can count them
at the previous revision."""

HEAD: Final = struct.Struct(">QQQq")
"""The layout of an entry's metadata: mod revision, create revision, version and lease. In a removal's watch
event, all fields but the first are 0."""

PUT_PART: Final = 17
"""The kind of the event for a put that may share its revision with other changes. An event of the kind
``END`` follows the last of these changes."""
REMOVED_PART: Final = 18
"""The kind of the event for a removed key that may share its revision with other changes."""
END: Final = 19

_TRANSACTION: Final = struct.Struct(">HHH")
_CHECK: Final = struct.Struct(">BBqI")
_PUT: Final = struct.Struct(">BqI")
_ONE_PUT: Final = _TRANSACTION.pack(0, 1, 0) + b"\x01\x00"
"""The prefix of a transaction that is a single put without flags. Lease, key and value follow."""
_PUT_REST: Final = struct.Struct(">qI")
_PUT_KEY_OFFSET: Final = 20
_DELETE: Final = struct.Struct(">BI")
_RANGE: Final = struct.Struct(">BQIQQQQI")
_OUTCOME: Final = struct.Struct(">BH")
PAGE: Final = struct.Struct(">QB")
"""The header of a page: the number of entries in the whole range, and a sum of :class:`PageFlag` flags."""


class Refusal:
    """The error texts of refused requests. They are exactly etcd's, because programs compare them."""

    EMPTY_KEY: Final = "etcdserver: key is not provided"
    KEY_NOT_FOUND: Final = "etcdserver: key not found"
    VALUE_PROVIDED: Final = "etcdserver: value is provided"
    LEASE_PROVIDED: Final = "etcdserver: lease is provided"
    TOO_MANY_STEPS: Final = "etcdserver: too many operations in txn request"
    DUPLICATE_KEY: Final = "etcdserver: duplicate key given in txn request"
    COMPACTED: Final = "etcdserver: mvcc: required revision has been compacted"
    FUTURE: Final = "etcdserver: mvcc: required revision is a future revision"
    LEASE_NOT_FOUND: Final = "etcdserver: requested lease not found"
    LEASE_EXISTS: Final = "etcdserver: lease already exists"
    TTL_TOO_LARGE: Final = "etcdserver: too large lease TTL"
    TOO_LARGE: Final = "etcdserver: request is too large"


class Refused(Exception):
    """Raised to refuse a request. No part of the request takes effect."""

    def __init__(self, text: str, code: int = Code.REFUSED) -> None:
        super().__init__(text)
        self.text: Final = text
        self.code: Final = code


# --- Plain values -----------------------------------------------------------------------------------------


class EtcdTarget:
    """The field that a check compares."""

    VERSION: Final = 0
    CREATE: Final = 1
    MOD: Final = 2
    VALUE: Final = 3
    LEASE: Final = 4


class EtcdRelation:
    """How a check compares the entry's field with the given number or value."""

    EQUAL: Final = 0
    GREATER: Final = 1
    LESS: Final = 2
    NOT_EQUAL: Final = 3


class EtcdFlag:
    """Options of steps. To combine several options, add them up."""

    PREVIOUS: Final = 1
    """For puts and deletes: return the entry as it was before."""
    KEEP_VALUE: Final = 2
    """For puts: the entry keeps its value."""
    KEEP_LEASE: Final = 4
    """For puts: the entry keeps its lease."""
    KEYS_ONLY: Final = 1
    """For ranges: return the entries without their values."""
    COUNT_ONLY: Final = 2
    """For ranges: return only the number of entries."""
    REVERSE: Final = 4
    """For ranges: begin with the last key."""
    UNCOUNTED: Final = 8
    """For ranges: save time by not counting the entries beyond those that are returned."""


class EtcdEntry(NamedTuple):
    """An entry of an etcd key space: a key and its value, with its revisions, version and lease."""

    key: bytes
    value: bytes
    mod_revision: int
    """The revision of the last change."""
    create_revision: int
    """The revision at which the key was created."""
    version: int
    """The number of puts since the key was created, including the first."""
    lease: int
    """The id of the lease that the entry is attached to, or 0 if it has none."""


class EtcdCheck(NamedTuple):
    """A condition of a transaction. It compares one field of an entry with ``number``, or with ``value`` if
    the field is VALUE. ``target`` (:class:`EtcdTarget`) selects the field, and ``relation``
    (:class:`EtcdRelation`) the comparison. A missing entry has 0 in all its numbers, and fails every check of
    its value. With ``range_end``, the check must hold for all entries of the range."""

    key: bytes
    target: int
    relation: int
    number: int = 0
    value: bytes = b""
    range_end: bytes = b""


class EtcdPut(NamedTuple):
    """Sets an entry."""

    key: bytes
    value: bytes = b""
    lease: int = 0
    flags: int = 0
    """Options of the put; see :class:`EtcdFlag`."""


class EtcdDelete(NamedTuple):
    """Removes an entry, or a range of them."""

    key: bytes
    range_end: bytes = b""
    """The end of the range. If it is empty, the range is only ``key``. With ``b"\\0"``, the range has no
    upper bound. Otherwise it ends before this key."""
    flags: int = 0


class EtcdRange(NamedTuple):
    """Reads an entry, or a range of them. The ``min_`` and ``max_`` fields filter by revision; 0 turns a
    filter off."""

    key: bytes
    range_end: bytes = b""
    """The end of the range, as in :class:`EtcdDelete`. If it is empty, only ``key`` is read."""
    revision: int = 0
    """The revision at which to read, or 0 for the current state."""
    limit: int = 0
    """The maximum number of entries to return, or 0 for no limit."""
    flags: int = 0
    min_mod: int = 0
    max_mod: int = 0
    min_create: int = 0
    max_create: int = 0


class EtcdTransaction(NamedTuple):
    """Steps that run atomically: those of ``then`` if all checks hold, and those of ``otherwise`` if not. All
    checks, including those of nested transactions, are evaluated before the first step runs."""

    checks: tuple[EtcdCheck, ...] = ()
    then: tuple[Any, ...] = ()
    """The steps that run if all checks hold. Each is an :class:`EtcdPut`, :class:`EtcdDelete`,
    :class:`EtcdRange` or :class:`EtcdTransaction`."""
    otherwise: tuple[Any, ...] = ()


class PageFlag:
    """Flags that say what a page of a range's answer leaves out."""

    FOLLOWS: Final = 1
    """More entries may follow the page's last one."""
    UNCOUNTED: Final = 2
    """Counting stopped early, so the range may have more entries than the page's count."""
    MARKED: Final = 4
    """The last entry is only a marker, with the key after which to continue."""


class EtcdPage(NamedTuple):
    """Entries of a range, in the order of their keys or backwards."""

    entries: tuple[EtcdEntry, ...]
    total: int
    """The number of entries in the whole range, regardless of limit and filters."""
    is_counted: bool
    """False if counting stopped at ``total``, which :attr:`EtcdFlag.UNCOUNTED` permits."""
    after: bytes
    """The key after which to continue if the limit has cut the result short; empty if nothing follows."""


class EtcdDeleted(NamedTuple):
    """The result of a delete."""

    deleted: int
    """The number of entries that the delete has removed."""
    entries: tuple[EtcdEntry, ...]
    """The removed entries, if the step has :attr:`EtcdFlag.PREVIOUS`."""


class EtcdOutcome(NamedTuple):
    """The result of a transaction."""

    held: bool
    """Whether all checks of the transaction succeeded."""
    results: tuple[Any, ...]
    """The result of each step that ran. For a put, it is the previous :class:`EtcdEntry` or None. For the
    other steps, it is an :class:`EtcdDeleted`, :class:`EtcdPage` or :class:`EtcdOutcome`."""


# --- Requests ---------------------------------------------------------------------------------------------


class _StepKind:
    PUT: Final = 1
    DELETE: Final = 2
    RANGE: Final = 3
    TRANSACTION: Final = 4


def encode_transaction(transaction: EtcdTransaction) -> bytes:
    """Encodes a transaction. Raises struct.error for a number that does not fit, and TypeError for a step of
    an unknown type."""
    return b"".join(encode_transaction_parts(transaction))


def encode_transaction_parts(transaction: EtcdTransaction) -> list[bytes]:
    """Returns the pieces that :func:`encode_transaction` joins. It copies no key or value."""
    parts: list[bytes] = []
    _add_transaction(parts, transaction)
    return parts


def encode_put(key: bytes, value: bytes, lease: int) -> bytes:
    """Encodes a transaction that is a single put, the most common case. Raises struct.error for a number that
    does not fit."""
    rest = _PUT_REST.pack(lease, len(key))
    return b"".join((_ONE_PUT, rest, key, U32.pack(len(value)), value))


def _add_transaction(parts: list[bytes], transaction: EtcdTransaction) -> None:
    checks, then, otherwise = transaction
    parts.append(_TRANSACTION.pack(len(checks), len(then), len(otherwise)))
    for check in checks:
        parts += (
            _CHECK.pack(check.target, check.relation, check.number, len(check.key)),
            check.key,
            U32.pack(len(check.range_end)),
            check.range_end,
            U32.pack(len(check.value)),
            check.value,
        )
    for steps in (then, otherwise):
        for step in steps:
            _add_step(parts, step)


def _add_step(parts: list[bytes], step: Any) -> None:
    if isinstance(step, EtcdPut):
        head = b"\x01" + _PUT.pack(step.flags, step.lease, len(step.key))
        parts += (head, step.key, U32.pack(len(step.value)), step.value)
    elif isinstance(step, EtcdDelete):
        head = b"\x02" + _DELETE.pack(step.flags, len(step.key))
        parts += (head, step.key, U32.pack(len(step.range_end)), step.range_end)
    elif isinstance(step, EtcdRange):
        parts += (b"\x03", encode_range(step))
    elif isinstance(step, EtcdTransaction):
        parts.append(b"\x04")
        _add_transaction(parts, step)
    else:
        raise TypeError(f"a step is an EtcdPut, EtcdDelete, EtcdRange or EtcdTransaction, not {step!r}")


def encode_range(request: EtcdRange) -> bytes:
    """Encodes a range. Raises struct.error for numbers that do not fit."""
    head = _RANGE.pack(
        request.flags,
        request.revision,
        request.limit,
        request.min_mod,
        request.max_mod,
        request.min_create,
        request.max_create,
        len(request.key),
    )
    return b"".join((head, request.key, U32.pack(len(request.range_end)), request.range_end))


def encode_keys(*keys: bytes) -> bytes:
    """Encodes the body of a query that names keys."""
    return b"".join([U32.pack(len(key)) + key for key in keys])


class _Reader:
    """Reads a request from its start to its end. Raises ValueError or struct.error if it is malformed.

    It creates named tuples with ``tuple.__new__``, because their own constructors run in the interpreter and
    would take most of the time."""

    __slots__ = ("data", "offset", "steps_left")

    def __init__(self, data: bytes) -> None:
        self.data: Final = data
        self.offset = 0
        self.steps_left = STEPS_MAX

    def key(self, size: int) -> bytes:
        """Reads and returns the next ``size`` bytes, such as a key. Raises ValueError if the request is too
        short."""
        start = self.offset
        end = self.offset = start + size
        if end > len(self.data):
            raise ValueError("a request is cut short")
        return self.data[start:end]

    def read_prefixed_bytes(self) -> bytes:
        """Reads a byte string with a 4-byte length prefix."""
        (size,) = U32.unpack_from(self.data, self.offset)
        self.offset += 4
        return self.key(size)

    def read_transaction(self, depth: int) -> EtcdTransaction:
        """Reads a transaction of at most ``depth`` nesting levels. Raises :class:`Refused` if it is too deep
        or the request has too many steps."""
        checks, then, otherwise = _TRANSACTION.unpack_from(self.data, self.offset)
        self.offset += _TRANSACTION.size
        self.steps_left -= checks + then + otherwise
        if self.steps_left < 0 or depth == 0:
            raise Refused(Refusal.TOO_MANY_STEPS)
        transaction: EtcdTransaction = tuple.__new__(
            EtcdTransaction,
            (
                tuple([self.check() for _ in range(checks)]) if checks else (),
                tuple([self.step(depth) for _ in range(then)]) if then else (),
                tuple([self.step(depth) for _ in range(otherwise)]) if otherwise else (),
            ),
        )
        return transaction

    def check(self) -> EtcdCheck:
        """Reads a check."""
        target, relation, number, size = _CHECK.unpack_from(self.data, self.offset)
        self.offset += _CHECK.size
        if target > EtcdTarget.LEASE or relation > EtcdRelation.NOT_EQUAL:
            raise ValueError("not a check")
        key, range_end = self.key(size), self.read_prefixed_bytes()
        check: EtcdCheck = tuple.__new__(
            EtcdCheck, (key, target, relation, number, self.read_prefixed_bytes(), range_end)
        )
        return check

    def step(self, depth: int) -> Any:
        """Reads a step."""
        kind = self.data[self.offset]  # An IndexError here also counts as a malformed request.
        self.offset += 1
        if kind == _StepKind.PUT:
            flags, lease, size = _PUT.unpack_from(self.data, self.offset)
            self.offset += _PUT.size
            key = self.key(size)
            return tuple.__new__(EtcdPut, (key, self.read_prefixed_bytes(), lease, flags))
        if kind == _StepKind.RANGE:
            return self.read_range()
        if kind == _StepKind.TRANSACTION:
            return self.read_transaction(depth - 1)
        if kind != _StepKind.DELETE:
            raise ValueError("not a step")
        flags, size = _DELETE.unpack_from(self.data, self.offset)
        self.offset += _DELETE.size
        key = self.key(size)
        return EtcdDelete(key, self.read_prefixed_bytes(), flags)

    def read_range(self) -> EtcdRange:
        """Reads a range."""
        flags, revision, limit, mod, mod_max, create, create_max, size = _RANGE.unpack_from(
            self.data, self.offset
        )
        self.offset += _RANGE.size
        key = self.key(size)
        request: EtcdRange = tuple.__new__(
            EtcdRange,
            (key, self.read_prefixed_bytes(), revision, limit, flags, mod, mod_max, create, create_max),
        )
        return request

    def end(self) -> None:
        """Raises ValueError if unread bytes remain."""
        if self.offset != len(self.data):
            raise ValueError("something follows a request")


MALFORMED: Final = (ValueError, IndexError, struct.error)
"""The exception types that the request decoders raise for malformed data, besides :class:`Refused`."""


def decode_transaction(data: bytes) -> EtcdTransaction:
    """Decodes a transaction. Raises one of :data:`MALFORMED`, or :class:`Refused`."""
    reader = _Reader(data)
    transaction = reader.read_transaction(WIDTH_MAX)
    reader.end()
    return transaction


def decode_large(data: bytes) -> tuple[EtcdTransaction, list[bytes]]:
    """Decodes a large transaction, and the client's results for its range checks (verdicts), which follow it.
    Raises like :func:`decode_transaction`."""
    reader = _Reader(data)
    reader.steps_left = LARGE_STEPS_MAX
    transaction = reader.read_transaction(WIDTH_MAX)
    verdicts: list[bytes] = []
    while reader.offset < len(data) and len(verdicts) < LARGE_STEPS_MAX:
        verdicts.append(reader.read_prefixed_bytes())
    reader.end()
    return transaction, verdicts


def decode_put(data: bytes) -> tuple[bytes, bytes, int] | None:
    """Decodes a transaction that is a single put without flags, which is the most common case. Returns its
    key, value and lease. Returns None for any other transaction, and for malformed data."""
    if data[:8] != _ONE_PUT or len(data) < _PUT_KEY_OFFSET:
        return None
    lease, size = _PUT_REST.unpack_from(data, 8)
    value_offset = _PUT_KEY_OFFSET + size + 4
    if len(data) < value_offset or U32.unpack_from(data, value_offset - 4)[0] != len(data) - value_offset:
        return None
    return data[_PUT_KEY_OFFSET : value_offset - 4], data[value_offset:], lease


def has_put(transaction: EtcdTransaction) -> bool:
    """Returns whether a step of the transaction may set an entry."""
    return any(
        isinstance(step, EtcdPut) or (isinstance(step, EtcdTransaction) and has_put(step))
        for steps in (transaction.then, transaction.otherwise)
        for step in steps
    )


def decode_range(data: bytes) -> EtcdRange:
    """Decodes a range. Raises one of :data:`MALFORMED`."""
    reader = _Reader(data)
    request = reader.read_range()
    reader.end()
    return request


def decode_keys(data: bytes, count: int) -> list[bytes]:
    """Decodes ``count`` keys from the output of :func:`encode_keys`. Raises one of :data:`MALFORMED`."""
    reader = _Reader(data)
    keys = [reader.read_prefixed_bytes() for _ in range(count)]
    reader.end()
    return keys


# --- Answers ----------------------------------------------------------------------------------------------


def decode_entries(data: bytes, offset: int = 0) -> tuple[EtcdEntry, ...]:
    """Decodes the entries from ``offset`` to the end: each has ``HEAD``, key and value."""
    entries: list[EtcdEntry] = []
    end = len(data)
    while offset < end:
        mod, create, version, lease = HEAD.unpack_from(data, offset)
        key_offset = offset + HEAD.size + 4
        value_offset = key_offset + U32.unpack_from(data, key_offset - 4)[0] + 4
        offset = value_offset + U32.unpack_from(data, value_offset - 4)[0]
        entries.append(
            EtcdEntry(
                data[key_offset : value_offset - 4], data[value_offset:offset], mod, create, version, lease
            )
        )
    return tuple(entries)


def decode_page(data: bytes, offset: int = 0) -> EtcdPage:
    """Decodes a page from ``offset`` to the end."""
    count, page_flags = PAGE.unpack_from(data, offset)
    entries = decode_entries(data, offset + PAGE.size)
    after = entries[-1].key if entries and page_flags & PageFlag.FOLLOWS else b""
    if page_flags & PageFlag.MARKED:
        entries = entries[:-1]
    return EtcdPage(entries, count, not page_flags & PageFlag.UNCOUNTED, after)


def decode_outcome(transaction: EtcdTransaction, data: bytes, offset: int = 0) -> EtcdOutcome:
    """Decodes the outcome of a transaction, from ``offset`` on."""
    held, count = _OUTCOME.unpack_from(data, offset)
    offset += _OUTCOME.size
    results: list[Any] = []
    for step in transaction.then if held else transaction.otherwise:
        start = offset + 4
        offset = start + U32.unpack_from(data, offset)[0]
        results.append(_decode_result(step, data[start:offset]))
    if len(results) != count:
        raise ValueError("the outcome of another transaction")
    return EtcdOutcome(bool(held), tuple(results))


def _decode_result(step: Any, data: bytes) -> Any:
    if isinstance(step, EtcdPut):
        return decode_entries(data)[0] if data else None
    if isinstance(step, EtcdDelete):
        return EtcdDeleted(int(U64.unpack_from(data)[0]), decode_entries(data, U64.size))
    return decode_page(data) if isinstance(step, EtcdRange) else decode_outcome(step, data)


def encode_outcome(held: bool, results: list[bytes]) -> bytes:
    """Encodes the outcome of a transaction from the results of its steps."""
    parts = [_OUTCOME.pack(held, len(results))]
    for result in results:
        parts += (U32.pack(len(result)), result)
    return b"".join(parts)


def has_changed(result: Any) -> bool:
    """Returns whether the step with this result has changed the key space."""
    if isinstance(result, EtcdOutcome):
        return any(has_changed(one) for one in result.results)
    return result.deleted > 0 if isinstance(result, EtcdDeleted) else not isinstance(result, EtcdPage)


def next_page_request(request: EtcdRange, page: EtcdPage, revision: int) -> EtcdRange | None:
    """Builds the request for the page after ``page``. ``revision`` is the revision of the first page, which
    all pages must show. Returns None if nothing follows or the limit is reached."""
    entries_left = request.limit - len(page.entries)
    if not page.after or (request.limit and entries_left <= 0):
        return None
    rest = request._replace(
        revision=revision, limit=max(0, entries_left), flags=request.flags | EtcdFlag.UNCOUNTED
    )
    if request.flags & EtcdFlag.REVERSE:
        return rest._replace(range_end=page.after)
    return rest._replace(key=page.after + b"\x00")


publish(
    EtcdCheck,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
)
