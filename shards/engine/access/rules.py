"""Decides whether a request is allowed, is denied, or needs a lookup first.

The rules send nothing, log nothing and never wait; their only effect is to fill caches. After a lookup,
``control.py`` runs them again from the start, so a request is always checked against the current rights.

A primitive that a user may not read is *hidden*: to that user, it must seem not to exist. Listings omit it,
and a request for its id or name gets the same answer as for a missing primitive. The node also makes the same
lookups in both cases.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import (
    CatalogOp,
    decode_catalog_entry,
    decode_listing_page,
    encode_listing_page,
    lookup_query,
)
from quorate.primitives.host.partitions.numbering import (
    SLOT_BYTES,
    decode_marks_page,
    encode_marks_page,
    position_of,
)
from quorate.primitives.host.requests import NAMES, command, query
from quorate.primitives.host.transactions import decode_shares, has_shares
from quorate.primitives.replicated.arguments import add_article
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.operations import Refused
from quorate.primitives.wire.records import (
    COMMAND_HEADER_BYTES,
    ID_AT,
    ID_END,
    OPERATION_AT,
    QUERY_HEADER_BYTES,
    QUERY_ID_AT,
    QUERY_ID_END,
    QUERY_OPERATION_AT,
    QUERY_TYPE_AT,
    TYPE_AT,
    BadRecord,
    Command,
    Kind,
    Query,
    SessionOp,
    Type,
    decode_answer,
    decode_command,
    decode_query,
    encode_answer,
    encode_query,
)
from quorate.primitives.wire.together import format_name
from quorate.primitives.wire.transaction_records import Part, PartKind, is_catalog_query, primitive_of
from quorate.shards.engine.access.alarms import ALARM, ETCD, find_alarm_changes
from quorate.shards.engine.access.decisions import (
    Allow,
    AllowAudited,
    AllowRenewal,
    AllowWithoutId,
    Decision,
    Deny,
    LookUpId,
    LookUpNames,
    Refusal,
    Reply,
)
from quorate.shards.engine.access.guard import Guard, Subject, required_right
from quorate.shards.engine.access.standing import REMEDY
from quorate.shards.engine.access.subjects import Subjects
from quorate.shards.replica.system.access import ANY_TYPE, RIGHT_NAMES, Right

_ALLOW: Final[Decision] = Allow()
_MALFORMED: Final[Decision] = _ALLOW
"""The decision for a malformed request. The request is passed on, because the group's leader refuses it and
says what is wrong."""
_WITHOUT_ID: Final[Decision] = AllowWithoutId()
_NO_ID: Final = CATALOG_ID.to_bytes()
_NO_LEADER: Final = encode_answer(Code.UNAVAILABLE, 0, b"this node cannot reach a leader of the group")
_WATCH: Final = -1
"""A placeholder operation number that stands for a watch."""


class Rules:
    """Decides whether a connection's current rights allow a request. A decision may first ask for a lookup in
    the catalog. The caller then creates a new instance with the lookup's result, and asks again."""

    __slots__ = ("_catalog_answer", "_guard", "_has_looked_up_id", "_subjects")

    def __init__(
        self,
        guard: Guard,
        subjects: Subjects,
        *,
        has_looked_up_id: bool = False,
        catalog_answer: bytes | None = None,
    ) -> None:
        self._guard: Final = guard
        self._subjects: Final = subjects
        self._has_looked_up_id: Final = has_looked_up_id
        """Whether the request has already waited for a :class:`LookUpId`."""
        self._catalog_answer: Final = catalog_answer
        """The answer to the request's last :class:`LookUpNames`; None if there was no such lookup."""

    def decide(self, record: bytes) -> Decision:
        """Checks the connection's rights for an encoded command, batch or query. The result says whether to
        serve the request, to answer it here, or to look something up in the catalog first."""
        changes: list[tuple[str, list[Any]]] = []
        for id, args in find_alarm_changes(record):
            decision = self._check_primitive(id, Right.ADMIN, (ETCD, ALARM, False))
            if decision is not _ALLOW:
                return decision
            subject = self._subjects.find(id)
            changes.append(("?" if subject is None else subject.namespace, args))
        decision = self._check_query(record) if record[0] == Kind.QUERY else self._check_command(record)
        return AllowAudited(changes) if changes and decision is _ALLOW else decision

    def decide_watch(self, id: bytes, type_: int) -> Decision:
        """Decides whether the connection may watch the primitive ``id``. Returns ``Allow`` or ``Deny``. If
        the primitive's name must be looked up first, it returns ``LookUpId`` instead."""
        if self._guard.is_unrestricted or self._guard.rights.get(id, 0) >= Right.READ:
            return _ALLOW
        return self._check_primitive(id, Right.READ, (type_, _WATCH, True))

    def _check_query(self, record: bytes) -> Decision:
        if len(record) < QUERY_HEADER_BYTES or record[QUERY_TYPE_AT] == Type.SESSION:
            return _MALFORMED
        id, type_, op = record[QUERY_ID_AT:QUERY_ID_END], record[QUERY_TYPE_AT], record[QUERY_OPERATION_AT]
        if type_ != Type.CATALOG:
            return self._check_primitive(id, required_right(type_, op, True), (type_, op, True))
        if op == CatalogOp.FINISH:  # The steps were checked at PREPARE, and the attempt's id is a secret.
            return _ALLOW
        try:
            request = decode_query(record)
        except BadRecord:
            return _MALFORMED
        if op == CatalogOp.LOOKUP_ID or op == CatalogOp.NAME:
            return self._check_id_query(request)
        if op == CatalogOp.IS_ABSENT:
            return self._check_absence_query(request.args)
        if op == CatalogOp.ASK_NEW:
            return self._check_absence_query([*request.args[:2], Type.MACHINE], op)
        return self._check_name_query(request)

    def _check_command(self, record: bytes) -> Decision:
        if len(record) < COMMAND_HEADER_BYTES:
            return _MALFORMED
        id, type_, op = record[ID_AT:ID_END], record[TYPE_AT], record[OPERATION_AT]
        if type_ == Type.SESSION and op != SessionOp.ATTEND:
            return AllowRenewal() if op == SessionOp.JOIN else self._check_session_command(id, op)
        if type_ != Type.CATALOG:
            return self._check_primitive(id, required_right(type_, op, False), (type_, op, False))
        if record[0] == Kind.BATCH:
            return _MALFORMED  # The catalog takes no batches.
        try:
            request = decode_command(record)
        except BadRecord:
            return _MALFORMED
        return (
            self._check_transaction(request) if has_shares(type_, op) else self._check_name_command(request)
        )

    # --- Requests that give a primitive's id --------------------------------------------------------

    def _check_primitive(
        self,
        id: bytes,
        needed_right: int,
        operation: tuple[int, int, bool],
        missing_code: int = Code.UNKNOWN_PRIMITIVE,
    ) -> Decision:
        """Checks that the user has the right ``needed_right`` for a primitive.

        ``operation`` is (type, operation number, is a query), for messages. ``missing_code`` is the answer
        for a primitive that does not exist, and also for a primitive that the user may not read.
        """
        subject = self._subjects.find(id)
        if subject is None:
            return LookUpId(id, Deny(missing_code))
        right = self._get_and_cache_right(id, subject)
        if right >= needed_right:
            return _ALLOW
        refusal = build_refusal(self._guard, subject, needed_right, _operation_name(*operation))
        if right >= Right.READ:
            return Deny(Code.DENIED, refusal.reason, refusal)
        if self._has_looked_up_id:
            return Deny(missing_code, "", refusal)
        return LookUpId(id, Deny(missing_code), refusal)

    def _get_and_cache_right(self, id: bytes, subject: Subject) -> int:
        """Returns the user's right for a primitive, and caches it for :meth:`Guard.permits`."""
        right = self._guard.right_for(subject)
        if right:
            self._guard.remember(id, right)
        return right

    def _check_session_command(self, id: bytes, op: int) -> Decision:
        """Checks access for a command on the client's own session, such as a cancellation. The command needs
        no right, since only the session's owner knows its secret id.

        The group treats a reused sequence number as a retry, and returns the earlier result from the
        primitive ``id``. So unless the user may read that primitive, the decision is to remove the id from
        the command.
        """
        if id == _NO_ID:
            return _WITHOUT_ID
        subject = self._subjects.find(id)
        if subject is None:
            # Skip the lookup for a NOOP, which only uses up the sequence number of a cancelled command. Later
            # commands wait for the NOOP, and no caller needs its result.
            return _WITHOUT_ID if op == SessionOp.NOOP else LookUpId(id, _WITHOUT_ID)
        return _ALLOW if self._get_and_cache_right(id, subject) >= Right.READ else _WITHOUT_ID

    def _check_transaction(self, request: Command) -> Decision:
        """Checks each call of a transaction, up to the first call that is denied or needs a lookup."""
        try:
            shares = decode_shares(request)
        except BadRecord:
            return _MALFORMED
        for share, parts in shares:
            for part in parts:
                decision = (
                    self._check_absence_query(part.args)
                    if is_catalog_query(part)
                    else self._check_step(share, part)
                )
                if decision is not _ALLOW:
                    return decision
        return _ALLOW

    def _check_step(self, request: Command, part: Part) -> Decision:
        is_query = part.kind == PartKind.QUERY
        id, needed_right = (
            primitive_of(request, part).to_bytes(),
            required_right(part.type, part.op, is_query),
        )
        if self._guard.rights.get(id, 0) >= needed_right:
            return _ALLOW
        return self._check_primitive(id, needed_right, (part.type, part.op, is_query))

    def _check_absence_query(self, args: list[Any], op: int = CatalogOp.IS_ABSENT) -> Decision:
        """Checks access for a query about a primitive that may be absent. The query needs the right to read
        that primitive."""
        if [type(item) for item in args] != [str, str, int]:
            return _MALFORMED
        subject = Subject(args[0], args[2], args[1])
        if self._guard.right_for(subject) >= Right.READ:
            return _ALLOW
        operation = _operation_name(Type.CATALOG, op, True)
        refusal = build_refusal(self._guard, subject, Right.READ, operation)
        return Deny(Code.DENIED, refusal.reason, refusal)

    def _check_id_query(self, request: Query) -> Decision:
        """Checks access for a catalog query that finds a primitive by its id. A user who may not read the
        primitive gets the catalog's usual answer for "not found", ``Code.CONDITION``."""
        args = request.args
        if [type(item) for item in args] != [int] or not 0 <= args[0] < 1 << 64:
            return _MALFORMED
        id = PrimitiveId(request.slot, args[0]).to_bytes()
        return self._check_primitive(id, Right.READ, (Type.CATALOG, request.op, True), Code.CONDITION)

    # --- Requests that give a name ------------------------------------------------------------------

    def _check_name_command(self, request: Command) -> Decision:
        """Checks a command that creates or deletes a primitive by its name, or raises the name's mark."""
        guard, args, answer = self._guard, request.args, self._catalog_answer
        if [type(item) for item in args[:3]] != [str, str, int]:
            return _MALFORMED
        subject, operation = (
            Subject(args[0], args[2], args[1]),
            _operation_name(Type.CATALOG, request.op, False),
        )
        needed_right = Right.ADMIN if request.op == CatalogOp.DELETE else Right.WRITE
        if guard.right_for(subject) < needed_right:
            refusal = build_refusal(guard, subject, needed_right, operation)
            return Deny(Code.DENIED, refusal.reason, refusal)
        if answer is None:
            if guard.right_for(subject._replace(type=ANY_TYPE)):
                return _ALLOW
            # A hidden primitive of another type may have the name. The group's error would reveal that type.
            lookup = lookup_query(request.slot, request.epoch, subject.namespace, subject.name)
            return LookUpNames(encode_query(lookup))
        if answer[0] == Code.CONDITION or answer[0] == Code.BAD_REQUEST:
            return _ALLOW  # No primitive has the name.
        if answer[0] != Code.OK:
            return Reply(answer)  # The group cannot answer right now.
        existing_subject = subject._replace(type=decode_catalog_entry(decode_answer(answer).result).type)
        if guard.right_for(existing_subject):
            return _ALLOW
        refusal = build_refusal(guard, existing_subject, Right.READ, operation)
        if request.op == CatalogOp.DELETE:
            return Deny(Code.CONDITION, "", refusal)
        text = f"{guard.caller.user} cannot use the name {subject.name!r}: choose another one"
        return Deny(Code.DENIED, text, refusal)

    def _check_name_query(self, request: Query) -> Decision:
        """Checks access for a catalog query that looks up or lists names. Once the catalog has answered, this
        method filters the answer, so that it shows only primitives that the user may read."""
        guard, answer = self._guard, self._catalog_answer
        if [type(item) for item in request.args[:2]] != [str, str]:
            return _MALFORMED
        namespace, name = request.args[:2]
        operation = _operation_name(Type.CATALOG, request.op, True)
        if request.op in (CatalogOp.LIST, CatalogOp.LIST_MARKS):
            may_ask = any(grant.may_cover_prefix(namespace, name) for grant in guard.grants)
        else:
            may_ask = any(grant.covers(namespace, grant.type, name) for grant in guard.grants)
        # Check this after the lookup too: a right that was revoked meanwhile must not make a name seem
        # unused.
        if not may_ask:
            refusal = build_refusal(guard, Subject(namespace, Type.CATALOG, name), Right.READ, operation)
            return Deny(Code.DENIED, refusal.reason, refusal)
        if answer is None:
            return LookUpNames(encode_query(request))
        code, revision, result = decode_answer(answer)
        if code == Code.UNAVAILABLE or (code == Code.NOT_LEADER and not result):
            return Reply(_NO_LEADER)
        if code != Code.OK:
            return Reply(answer)
        if request.op == CatalogOp.LIST:
            return self._filter_page(request, revision, result)
        if request.op == CatalogOp.LIST_MARKS:
            return self._filter_marks(request, revision, result)
        subject = Subject(namespace, decode_catalog_entry(result).type, name)
        if guard.right_for(subject):
            return Reply(answer)
        refusal = build_refusal(guard, subject, Right.READ, operation)
        # If its group has no leader, a replica answers a lookup of an existing name with revision 0, and
        # refuses a lookup of a missing name. A name that the user may not read must get that same refusal.
        return Reply(encode_answer(Code.CONDITION, revision, b"") if revision else _NO_LEADER, refusal)

    def _filter_page(self, request: Query, revision: int, page: bytes) -> Decision:
        """Filters a page of a listing, so that it has only names that the user may read. If no name is left
        and more pages follow, asks for the next page."""
        namespace, prefix = request.args[:2]
        rows, cursor = decode_listing_page(page)
        visible = [row for row in rows if self._guard.right_for(Subject(namespace, row.type, row.name))]
        if cursor and not visible:
            next_page = request._replace(args=[namespace, prefix, cursor, *request.args[3:]])
            return LookUpNames(encode_query(next_page))
        # The client's cursor must be a name that the user may know.
        result = encode_listing_page(visible, visible[-1].name if cursor else "")
        return Reply(encode_answer(Code.OK, revision, result))

    def _filter_marks(self, request: Query, revision: int, page: bytes) -> Decision:
        """Filters a page of high-water marks, as :meth:`_filter_page` filters names."""
        rows, start = decode_marks_page(page)
        visible = [row for row in rows if self._guard.right_for(Subject(row.namespace, row.type, row.name))]
        if len(start) > SLOT_BYTES:  # The position has a name, which may be hidden.
            if not visible:
                return LookUpNames(encode_query(request._replace(args=[*request.args[:2], start])))
            start = position_of(visible[-1]) + b"\0"
        return Reply(encode_answer(Code.OK, revision, encode_marks_page(visible, start)))


def build_refusal(guard: Guard, subject: Subject, needed_right: int, operation: str) -> Refusal:
    """Builds the audit record for an operation for which the user lacks the right ``needed_right``."""
    type_ = NAMES.get(subject.type, "primitive")
    namespace_text = f" in the namespace {subject.namespace!r}" if subject.namespace else ""
    is_name = subject.type == Type.CATALOG  # Clients look a name up before they read.
    action = "looking up a name" if is_name else f"{operation} of {add_article(type_)}"
    if type_ == "latch" and operation == "CREATE":  # Clients send CREATE before a first wait, too.
        action = "changing or waiting for a latch"
    reason = (
        f"{action} needs the right {RIGHT_NAMES[needed_right]}, which {guard.caller.user} does not have for "
        f"{format_name(subject.name)}{namespace_text}{REMEDY}"
    )
    return Refusal(f"{type_} {operation}", subject.name, reason)


def _operation_name(type_: int, op: int, is_query: bool) -> str:
    """Returns the name of an operation, for error messages and the audit log."""
    if op == _WATCH:
        return "a watch"
    try:
        return (query(type_, op) if is_query else command(type_, op)).name
    except Refused:
        return f"operation {op}"
