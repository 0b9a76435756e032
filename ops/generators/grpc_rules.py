"""The parts of the gRPC API that the generator cannot derive from Python signatures. These are the special
cases, and the messages of the session service."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.router.languages.schema import API_VERSION_MIN, Field, Message, Method, Schema, Service

OMITTED_METHODS: Final = {
    "compute": "it takes a function, so each client has its own",
    "Map.cached": "its entries are in the memory of a Python program",
    "Group.cached": "its members are in the memory of a Python program",
    "Group.register": "it is a loop of `join`",
    "Election.campaign": "it is `stand` with a block",
    "Election.resign": "handles have no state here: a term resigns",
    "WorkQueue.work": "it is a loop of `take`",
    "WorkQueue.serve": "it takes a function, so each client has its own",
    "Membership.messages": "it is a loop of `receive`",
    "Membership.serve": "it takes a function; other languages loop over `receive`",
    "KvLease.release": "it is `revoke`",
    "remaining": "the program judges that by its own clock",
}
"""Python methods that the gRPC API omits, each with the reason."""
CLIENT_METHODS: Final = (
    "reach",
    "exists",
    "primitives",
    "namespaces",
    "delete_namespace",
    "transact",
    "locks",
)
PYTHON_ONLY_ARGUMENTS: Final = frozenset(
    {
        "default",
        "reentrant",
        "buffer_bytes",
        "take.retry_in",
        "try_take.retry_in",
        "take_many.retry_in",
        "take.retry_max",
        "try_take.retry_max",
        "take_many.retry_max",
        "complete_many.results",
        "__init__.auto_upgrade",
        "__init__.type",
        "__init__.message_type",
        "__init__.reply_type",
    }
)
"""Arguments that the gRPC API omits because they only make sense in Python. Instead of returning a
``default``, the gRPC API leaves the result field absent."""
INFORMATIONAL_FIELDS: Final = ("error",)
"""Optional text fields that are only for human readers, and so must never make a call fail. Clients fix their
encoding and truncate them."""
SESSION_MOVE_FIELDS: Final = (
    "secret",
    "generation",
    "claims",
    "has_more_claims",
    "wants_to_leave",
    "cluster",
)
"""The fields of a ping that are used to move a session to another node. A client need not check
``api_version`` before it sends them, because `is_movable` and `cluster` in the response show whether the
service supports them."""
RESERVED_NAMES: Final = frozenset(
    {
        "target",
        "ctx",
        "options",
        "h",
        "s",
        "w",
        "abstract",
        "boolean",
        "byte",
        "case",
        "catch",
        "chan",
        "char",
        "const",
        "defer",
        "do",
        "double",
        "enum",
        "extends",
        "final",
        "float",
        "func",
        "go",
        "goto",
        "int",
        "interface",
        "long",
        "map",
        "native",
        "package",
        "private",
        "protected",
        "public",
        "range",
        "select",
        "short",
        "static",
        "struct",
        "super",
        "switch",
        "this",
        "throw",
        "transient",
        "var",
        "void",
        "volatile",
    }
)
"""Words that the API, Go or Java reserves. The generator rejects an argument with one of these names."""
SPLITTABLE_METHODS: Final = frozenset(
    {
        "put_many",
        "add_many",
        "add_all",
        "discard_all",
        "extend",
        "append_many",
        "offer_many",
        "submit_many",
        "complete_many",
    }
)
"""Methods whose list argument a client may split over several requests, since they are not atomic anyway.
``get_many`` is not among them, because it shows all keys at one moment."""

COMPARING_METHODS: Final = {
    "Map.compare_and_set": "get",
    "Map.remove": "get",
    "SortedMap.compare_and_set": "get",
    "SortedMap.remove": "get",
    "Value.compare_and_set": "get",
    "Kv.transact": "get",
    "List.index": "slice",
    "List.remove": "slice",
    "Multimap.contains": "values",
    "Multimap.remove": "values",
}
"""Methods that compare stored values with a given value, each mapped to the method that reads the stored
values. The service compares bytes, but different bytes can decode to the same value of the client's type. So
the client also reads the stored values and compares them itself."""
REPLACING_METHODS: Final = ("Map.replace", "SortedMap.replace", "Value.replace", "Kv.replace", "Tree.set")
"""Methods that replace the value with a given revision. The client first reads it with ``entry``, to keep the
fields that the program's type lacks."""
RELEASING_METHODS: Final = frozenset({"release", "resign", "leave"})
"""Methods that release a grant, such as a held lock. They are idempotent: a repeated call also reports
success."""
GRANT_ENDING_METHODS: Final = RELEASING_METHODS | {"complete", "fail", "complete_many"}
"""Methods that end a grant. After such a call, the program no longer holds the grants that it passed in."""
NEVER_RESENT_METHODS: Final = ("Barrier.enter", "Round.leave")
"""Barrier methods that clients never resend, although they resend other calls that acquire or release
something. The barrier's other parties may already have counted the first attempt."""
PROBE_METHOD: Final = "reach"
"""The method that checks connectivity. It only reads. If no session can be opened, it fails instead of
waiting."""
READ_ONLY_METHODS: Final = (PROBE_METHOD, "exists", "position", "wait_for", "wait_for_change", "result")
"""Read-only methods that have no ``read`` argument to mark them as such. Clients may resend them."""
LINEARIZABLE: Final = ("Map.check", "SortedMap.check", "Value.check")
"""Methods that read like ``get``, but offer no choice of the consistency level."""
REPEATABLE_WAITS: Final = ("Latch.wait",)
"""Methods that block in the cluster, as ``acquire`` does, but change nothing. Clients may resend them."""
WAITING_METHODS: Final = ("wait_for", "wait_for_change", "send_all", "result")
"""Methods that block until another call has taken effect, and acquire nothing. A client must not make its
later calls wait for these methods to finish."""
COMPARED_BY_BYTES: Final = ("Multimap",)
"""Primitive types that compare values by their encoded bytes. (Keys are compared that way in every type.)"""

VALUE_TYPES: Final = "[VMR]"
"""A regular expression that matches the type variables for stored values. The gRPC API uses a single type for
all of them."""
API_TYPE_NAMES: Final = {
    "bool": "bool",
    "int": "int",
    "str": "str",
    "bytes": "bytes",
    "float": "seconds",
    "Duration": "seconds",
    "Key": "key",
    "Value": "value",
    "codec.Value": "value",
    "Any": "value",
    "Position": "position",
    "str | bytes": "key",
    "LeaseLike | int": "int",
    "Candidate | int": "int",
    "type | str": "str",
    "KvLease": "int",
    "AnyStep": "KvStep",
    "range": "IdRange",
}
"""Maps Python types to the gRPC API's types. A `KvLease` may outlive the session, so it is identified by its
number."""
TYPE_OVERRIDES: Final = {
    "Machine.call.command": "str",
    "Machine.ask.query": "str",
    "Member.id": "Key",
    "Reply.id": "Key",
    "KeyRange.start": "Key | None",
    "KeyRange.end": "Key | None",
    "Check.relation": "str",
    "Page.position": "Position | None",
    "TransactionResult.results": "list[KvStepResult]",
    "EtcdResult.results": "list[EtcdStepResult]",
    "EtcdOutcome.results": "list[EtcdStepResult]",
    "EtcdTransaction.then": "list[EtcdStep]",
    "EtcdTransaction.otherwise": "list[EtcdStep]",
    "Etcd.transact.then": "list[EtcdStep]",
    "Etcd.transact.otherwise": "list[EtcdStep]",
    "CounterMap.add_many.counts": "Mapping[Key, int]",
    "Membership.acknowledge.message": "int",
    "Client.transact.steps": "Call",
    "Client.transact.result": "list[Result]",
    "Map.put_many.items": "Mapping[Key, Value]",
    "Map.wait_for_change.revisions": "Mapping[Key, int]",
    "SortedMap.put_many.items": "Mapping[Key, Value]",
    "SortedMap.wait_for_change.revisions": "Mapping[Key, int]",
}
"""The types that the gRPC API uses instead of the Python annotations of certain fields, arguments and
results. Those annotations are too vague or too general for the API."""
UNIONS: Final = {
    "KvStep": {"put": "Put", "remove": "Remove", "get": "Get"},
    "KvStepResult": {"removed": "bool", "entry": "KvEntry", "page": "KvPage"},
    "EtcdStep": {
        "put": "EtcdPut",
        "delete": "EtcdDelete",
        "range": "EtcdRange",
        "transaction": "EtcdTransaction",
    },
    "EtcdStepResult": {
        "previous": "EtcdEntry",
        "deleted": "EtcdDeleted",
        "page": "EtcdPage",
        "outcome": "EtcdOutcome",
    },
}
EVENT_TYPES: Final = {
    "CounterMap": ("Key", "int"),
    "Election": ("", "Leadership"),
    "Etcd": ("bytes", "EtcdEntry"),
    "Group": ("Key", "Member"),
    "List": ("int", "Value"),
    "Log": ("int", "Value"),
    "Queue": ("int", "Value"),
    "Set": ("Key", ""),
    "SortedSet": ("Key", ""),
    "Tree": ("str", "Value"),
    "Value": ("", "Value"),
    "WorkQueue": ("int", "Value"),
}
"""The (key type, value type) of each primitive's watch events, if they differ from a map's."""
DOC_OVERRIDES: Final = {
    "Client": "Calls that concern no single primitive.",
    "Log.retain": (
        "Changes the log's retention limits: the number of entries, the total size of their values in bytes, "
        "and their age. A limit that the call does not name stays as it is, and 0 removes one. The oldest "
        "entries are removed when any limit is exceeded. Size and age may be exceeded by 3 % for a while, "
        "and the size limit never removes the newest entry."
    ),
    "WorkQueue.set_limits": (
        "Limits how many tasks all workers together get from now on. A limit that the call does not name "
        "stays as it is, and -1 removes one.\n\n`rate` tasks start in `per`, at even intervals. After an "
        "idle time, `burst` tasks may start together. Workers have at most `running` tasks at once. Setting "
        "the same rate again does not reset the rate limiter."
    ),
    "WorkQueue.result": (
        "Waits until a task that was submitted with `keep_result` is completed, and returns its result. "
        "Fails with TaskFailed if the task is a dead letter, has expired or was removed. Fails with NotFound "
        "at once if the id is unknown, if the task has no `keep_result`, or if that time is over."
    ),
    "ReadLock": "The side of a read-write lock that many readers hold together.",
    "WriteLock": "The side of a read-write lock that one writer holds alone.",
    "EtcdCheck.target": "0: the version, 1: the creating revision, 2: the revision, 3: value, 4: lease.",
    "EtcdCheck.relation": "0: equal, 1: greater, 2: less, 3: not equal.",
    "EtcdPut.flags": "Added up. 1: return the previous entry, 2: keep the value, 4: keep the lease.",
    "EtcdDelete.flags": "1: return the previous entries.",
    "EtcdRange.flags": "Added up. 1: only keys, 2: only the count, 4: in reverse, 8: without a count.",
    "Client.transact": (
        "Makes up to 64 calls at one moment, all of them or none, and returns the result of each. Without "
        "`across_groups`, all primitives have the same key `together`, or all steps use one primitive without"
        " partitions. With it, steps may use any primitives of one namespace. No "
        "step may wait for other clients. Each step sees what the earlier ones changed.\n\nFails with "
        "NotApplied if a step fails, or if its condition does not hold."
    ),
    "Kv.grant": (
        "Returns the number of a new lease, for entries that are removed when it ends. Without `ttl` it lasts"
        " as long as the session; otherwise it ends `ttl` seconds after its last renewal."
    ),
    "Election.stand": (
        "Waits until this client leads, and returns the term, which it holds until it is released or lost. "
        "Other clients see `data`. Fails with Deposed if the candidate is evicted."
    ),
    "Membership.acknowledge": (
        "Tells the sender that the message with this number is handled, with a reply of at most 64 KiB. "
        "Returns false if the sender no longer waits."
    ),
}
"""Comments for the gRPC API that replace Python-specific docstrings."""
ERRORS: Final = {
    "InvalidArgument": "",
    "NotFound": "",
    "Cancelled": "",
    "Failed": "",
    "Unauthenticated": "PermissionDenied",
}
"""Errors that exist only in the gRPC API, each with its parent kind. Python uses built-in exceptions for
them, or has no equivalent."""
PYTHON_ERRORS: Final = ("ConditionFailed",)
"""Errors that have no kind of their own in the gRPC API. The API reports each one as its base class, because
existing programs check for the base class."""
ERROR_DOCS: Final = {
    "InvalidArgument": "An argument, value or setting is wrong, as the text says. The call took no effect.",
    "NotFound": "The element, entry or node that the call needs does not exist. The call took no effect.",
    "Cancelled": "The caller gave up. The error says whether the call may have taken effect.",
    "Failed": "The call failed for a reason that has no kind of its own. The text gives it.",
    "Unauthenticated": "The secret, token or certificate is missing, wrong or no longer valid.",
    "ClientClosed": "The client is closed. Open another one.",
    "Compacted": (
        "The history no longer reaches back to the position, or to the revision of a key space. Begin a new "
        "watch with a listing, or read a later revision."
    ),
    "NotApplied": "No step of the transaction took effect, since one failed or its condition did not hold.",
    "Unreadable": (
        "A stored key or value does not fit the program's type. The call itself took effect, and the error "
        "has the stored bytes."
    ),
}
"""Descriptions of the errors in ``ERRORS``, and of errors whose docstrings are Python-specific."""

SESSION: Final = Field("session", "str", doc="From SessionService.Open. Calls that hold nothing need none.")
UNTIL_DOC: Final = "The program may rely on it until its own clock shows this time, in microseconds."
MESSAGES: Final = (
    Message("ClientTarget", "target", [SESSION], "The session of a call."),
    Message(
        "HeldTarget",
        "target",
        [SESSION, Field("held", "int", doc="The field `held` of the grant.")],
        "Something that the session holds.",
    ),
    Message(
        "ReadLevel",
        "union",
        [
            Field(
                "linearizable", "bool", "optional", doc="It includes every write that was complete before."
            ),
            Field("sequential", "bool", "optional", doc="It includes everything that this session has seen."),
            Field("causal", "position", "optional", doc="It includes everything up to this position."),
            Field("stale", "seconds", "optional", doc="It is at most this old."),
        ],
        "How fresh the answer to a read must be. The default is linearizable.",
    ),
    Message(
        "IdRange",
        "record",
        [Field("start", "int", doc="The first id."), Field("stop", "int", doc="One more than the last id.")],
        "Consecutive ids.",
    ),
    Message(
        "Error",
        "session",
        [
            Field("kind", "str", doc="Such as `SessionLost`."),
            Field("message", "str", doc="What went wrong, and what to do."),
            Field(
                "retry",
                "str",
                doc=(
                    "`safe`: the call took no effect, and may be repeated. `ambiguous`: it may have "
                    "taken effect. "
                    "`never`: the same call cannot succeed."
                ),
            ),
            Field(
                "index",
                "int",
                doc=(
                    "NotApplied: the step that failed, from 0. QueueFull: how many values were "
                    "added. EntriesMissed: "
                    "the first index that is left."
                ),
            ),
            Field(
                "cause",
                "Error",
                "optional",
                doc="NotApplied: that step's error. Absent if it only missed its condition.",
            ),
        ],
        "Why a call failed. The trailer `quorate-error-bin` carries it.",
    ),
    Message(
        "Call",
        "session",
        [
            Field(
                "id", "int", doc="In a batch: differs from those of all other calls under way on the stream."
            ),
            Field(
                "method",
                "str",
                doc=(
                    "Such as `/quorate.v1.MapService/Put`. In a batch, an empty one gives up the "
                    "call with this id."
                ),
            ),
            Field("request", "bytes", doc="The method's request. Its target needs no session."),
        ],
        "A call in a batch, or a step of a transaction. Listings and watches can be neither.",
    ),
    Message(
        "Result",
        "session",
        [
            Field("id", "int", doc="In a batch: that of the call."),
            Field("response", "bytes", doc="The method's response, unless there is an error."),
            Field("error", "Error", "optional"),
            Field(
                "repeat",
                "bool",
                doc=(
                    "The node is leaving, or the program has ended its side of the batch. The call has had "
                    "no effect, so send it again in the next session. "
                    "Only sessions with a `secret` get this."
                ),
            ),
        ],
        "The outcome of a Call.",
    ),
    Message(
        "Claim",
        "session",
        [
            Field("held", "int", doc="The field `held` of the grant. It stays the same."),
            Field("ticket", "bytes", doc="The field `ticket` of the grant."),
            Field(
                "is_receiving",
                "bool",
                doc="A `Receive` of this membership got no result: deliver its open messages again.",
            ),
        ],
        "A grant that the program takes along to another node.",
    ),
    Message(
        "SessionServiceOpenRequest",
        "session",
        [
            Field("clock", "int", doc="The program's monotonic clock before it sends this, in microseconds."),
            Field(
                "held",
                "int",
                "list",
                doc=(
                    "The grants that the program still relies on. One that is missing for a timeout "
                    "is released."
                ),
            ),
            Field("close", "bool", doc="Ends the session, and releases all that it holds at once."),
            Field("timeout", "seconds", "optional", doc="In the first ping: 0.5 to 3600. The default is 10."),
            Field("namespace", "str", "optional", doc="In the first ping: the default of all targets."),
            Field("name", "str", "optional", doc="In the first ping: the name that operators see."),
            Field(
                "secret",
                "bytes",
                doc="In the first ping: 16 to 64 random bytes, with which the session can change nodes.",
            ),
            Field(
                "generation",
                "int",
                doc=(
                    "In the first ping: 0 for a new secret. A higher number than in all earlier attempts "
                    "takes the session over, and fences its previous node."
                ),
            ),
            Field(
                "claims",
                "Claim",
                "list",
                doc="In a takeover: all grants that the program still needs. The node releases the others.",
            ),
            Field(
                "has_more_claims", "bool", doc="The next message continues `claims`, and has nothing else."
            ),
            Field(
                "wants_to_leave",
                "bool",
                doc="Asks the node to say `is_leaving` as soon as a move fails no call, or after 15 s.",
            ),
            Field(
                "cluster",
                "bytes",
                "optional",
                doc=(
                    "In the first ping: the latest `cluster` of an earlier session, or empty. Unless the "
                    "cluster is that one, or was restored or recovered from it, a node refuses the session "
                    "with ClusterMismatch, and a proxy its calls. If this field is present, a proxy sends a "
                    "promise as soon as it learns the cluster."
                ),
            ),
        ],
        "A ping. Send one every second, and at least ten in each timeout.",
    ),
    Message(
        "SessionServiceOpenResponse",
        "session",
        [
            Field("session", "str", doc="The session's id, for the targets of calls."),
            Field("clock", "int", doc="That of the latest ping."),
            Field("until", "int", doc=f"The session. {UNTIL_DOC}"),
            Field("held", "int", "list", doc="The grants that this message is about."),
            Field("held_until", "int", "list", doc=f"For each of them: {UNTIL_DOC} 0: it is lost."),
            Field(
                "state", "str", doc="The service's link to the cluster: `connected`, `suspended` or `lost`."
            ),
            Field("outage", "str", doc="Why the service reaches no node; empty if it reaches one."),
            Field(
                "api_version",
                "int",
                doc=(
                    "Some request fields name the `api_version` that they need. A service with a lower one "
                    "refuses the call, but release 1.3 runs it without them, so check this first. All other "
                    f"fields need {API_VERSION_MIN}, the version of release 1.3."
                ),
            ),
            Field("is_movable", "bool", doc="Any node can take the session over. That needs a `secret`."),
            Field(
                "is_leaving",
                "bool",
                doc=(
                    "The node is about to stop. End your side of each batch, read its remaining results, and "
                    "open the session at another node."
                ),
            ),
            Field("trouble", "str", doc="Why another node may serve the session better; usually empty."),
            Field(
                "cluster",
                "bytes",
                doc="The cluster's id. Empty until a proxy has reached a node, and in release 1.3.",
            ),
        ],
        "A promise. One answers each ping, and one comes unasked when a grant is lost or taken over. It "
        "leaves out a claimed grant until the grant's group has confirmed the takeover.",
    ),
    Message(
        "SessionServiceBatchRequest",
        "session",
        [Field("session", "str", doc="In the first message."), Field("calls", "Call", "list")],
        "Calls to begin or to give up.",
    ),
    Message("SessionServiceBatchResponse", "session", [Field("results", "Result", "list")], "Ended calls."),
)
SESSIONS: Final = Service(
    "Session",
    "",
    [
        Method(
            "open",
            "session",
            "SessionServiceOpenRequest",
            "SessionServiceOpenResponse",
            doc=(
                "Opens a session, and keeps it for as long as pings arrive. It ends with `close`, "
                "or a timeout after "
                "the last ping. A broken stream releases nothing before then."
            ),
        ),
        Method(
            "batch",
            "session",
            "SessionServiceBatchRequest",
            "SessionServiceBatchResponse",
            doc=(
                "Carries many calls of one session, which costs less than a gRPC call for each. They run "
                "concurrently. Each gets exactly one result: a call that is given up gets its "
                "response after all, or "
                "the error Cancelled."
            ),
        ),
    ],
    doc="Sessions. Everything that a program holds ends with its session.",
)


def is_read(schema: Schema, service: Service, method: Method) -> bool:
    """Whether a method reads a primitive's data, without waiting for a change."""
    fields = schema.messages[method.request].fields
    return any(one.name == "read" for one in fields) or f"{service.name}.{method.name}" in LINEARIZABLE


def find_grant(schema: Schema, method: Method) -> Message | None:
    """Returns the message type of the grants that a method returns, or None if it returns none."""
    results = (schema.messages.get(one.type) for one in schema.messages[method.response].fields)
    return next((one for one in results if one is not None and one.role == "held"), None)


def uses_grants(schema: Schema, service: Service, method: Method) -> bool:
    """Whether a method belongs to a grant, or has grants as arguments."""
    fields = schema.messages[method.request].fields
    return service.target == "HeldTarget" or any(one.type == "held" for one in fields)


def is_resent(schema: Schema, service: Service, method: Method) -> bool:
    """Whether clients resend this write if their session moves to another node before the result arrives."""
    if f"{service.name}.{method.name}" in NEVER_RESENT_METHODS:
        return False
    if uses_grants(schema, service, method):
        return method.name in GRANT_ENDING_METHODS | {"check", "extend", "receive"}
    return find_grant(schema, method) is not None


class Comparison(NamedTuple):
    """For a method in ``COMPARING_METHODS`` or ``REPLACING_METHODS``: the method that reads the stored
    values, and the field numbers of the request."""

    reader: Method
    within: int
    """The number of the request's list field, if each element of that list has a key and a value. It is 0 if
    the key and the value are fields of the request itself."""
    key: int
    """The field number of the key; 0 if there is no key. In the request of the ``reader`` method, the key
    always comes directly after the ``target`` field."""
    value: int
    """The field number of the expected value. For a replacing method, that of the new value."""
    updated: int
    """The field number of the value that replaces the expected one; 0 if there is none."""
    revision: int
    """For a replacing method, the field number of the expected revision; otherwise 0."""


def find_comparison(schema: Schema, service: Service, method: Method) -> Comparison | None:
    """Returns the reader and the field numbers for a comparing or replacing method, or None for any other
    method."""
    is_replacing = f"{service.name}.{method.name}" in REPLACING_METHODS
    reader = "entry" if is_replacing else COMPARING_METHODS.get(f"{service.name}.{method.name}")
    if reader is None:
        return None
    fields = schema.messages[method.request].fields
    checks = next((one for one in fields if one.name == "checks"), None)
    numbers = {one.name: one.number for one in (schema.messages[checks.type].fields if checks else fields)}
    return Comparison(
        next(one for one in service.methods if one.name == reader),
        checks.number if checks else 0,
        numbers.get("key") or numbers.get("path", 0),
        numbers.get("old") or numbers["value"],
        numbers.get("new", 0),
        numbers["revision"] if is_replacing else 0,
    )
