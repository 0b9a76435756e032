"""Turns a request into a call of a Python handle, and its result into the response."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any, Final

from quorate.primitives.errors import SessionLost, TooLarge
from quorate.primitives.handles.callers import CALLER
from quorate.primitives.handles.steps import NotApplied, Step
from quorate.primitives.types.group.handle import Message
from quorate.primitives.wire.transaction_records import CALLS_MAX
from quorate.router.client.client import Client
from quorate.router.languages.schema import RETIRED_METHODS, Method, Service
from quorate.shards.frontends.api.errors import describe_error
from quorate.shards.frontends.api.messages import (
    ABSENT,
    SCHEMA,
    class_of,
    field_writer,
    fields_reader,
    parser_of,
)
from quorate.shards.frontends.api.sessions import Session, Unsettled

SERVICES: Final = {service.name: service for service in SCHEMA.services}
METHODS: Final = {
    service.path(method): (service, method)
    for service in SCHEMA.services
    for method in service.methods
    if method.kind != "session"
}


class Invoker:
    """Runs one method of the gRPC API: parses a request, calls the matching Python handle, and encodes the
    result."""

    def __init__(self, service: Service, method: Method) -> None:
        read_arguments = SCHEMA.messages[method.request].fields[1:]
        result = next(iter(SCHEMA.messages[method.response].fields), None)
        self.name: Final = RETIRED_METHODS.get(f"{service.name}.{method.name}", method.name)
        self.kind: Final = method.kind
        self.is_read: Final = any(field.name == "read" for field in read_arguments)
        self.is_undone_on_cancel: Final = self.is_read or (
            method.kind == "taking" and method.name not in ("transact", "send", "send_any", "grant")
        )
        """Whether a cancelled call leaves no effect."""
        waits_to_take = (
            self.kind == "taking" and self.is_undone_on_cancel and not self.name.startswith(("try_", "poll"))
        )
        self.is_movable_wait: Final = waits_to_take or self.name.startswith("wait_for")
        """Whether the call may block for a long time, and can be withdrawn and repeated at another node."""
        self.is_message: Final = service.name == "Group" and self.name.startswith("send")
        self.is_bound_wait: Final = self.is_message or (service.name, self.name) == ("Round", "leave")
        """Whether the call waits for other programs after it has taken effect. Such a call cannot move to
        another node."""
        self._is_holder_call: Final = method.name == "complete_many" or (
            method.kind == "plain" and (service.target == "HeldTarget" or service.name == "KvLease")
        )
        self.parse: Final = parser_of(method.request)
        self.arguments: Final = fields_reader(read_arguments)
        self._service: Final = service
        self._parse_target: Final = parser_of(service.target)
        self._response_class: Final = class_of(method.response)
        self._write_result: Final = None if result is None else field_writer(result)
        self._returns_bool: Final = result is not None and result.type == "bool"
        self._returns_grant: Final = result is not None and result.type in SERVICES
        self._has_default: Final = result is not None and (result.type, result.label) == ("value", "optional")
        self._adapter: Final = _ADAPTERS.get(f"{service.name}.{method.name}") or _ADAPTERS.get(method.name)

    def is_undone(self, *, has_doubts: bool) -> bool:
        """Whether a cancelled call has left no effect. ``has_doubts`` says that a queue has not confirmed a
        withdrawal meanwhile. The session's end releases all grants, but cannot bring back an element."""
        is_in_doubt = has_doubts and self._service.name == "Queue" and not self.is_read
        return self.is_undone_on_cancel and not is_in_doubt

    def adjust_limit(self, limit: int) -> int:
        """Returns the limit on calls in progress for this method, given the general ``limit``. Releases,
        completions and renewals may exceed the general limit by an eighth, because the calls in progress may
        be waiting for exactly these calls."""
        return limit + limit // 8 if self._is_holder_call else limit

    def session_id(self, request: Any) -> str:
        """Returns the id of the session that a request names."""
        return str(self._parse_target(request.target).session)

    def resolve_target(self, session: Session, request: Any) -> Any:
        """Returns the handle or grant that a request addresses. Returns None for a grant that the session has
        forgotten."""
        name, target = self._service.name, request.target
        handle = session.cache.handles.get((name, target))
        if handle is not None:
            return handle
        if self._service.target == "HeldTarget":
            handle = session.held(self._parse_target(target).held)
            if handle is not None and type(handle).__name__ != name:
                raise ValueError(f"this is a {type(handle).__name__}: call {type(handle).__name__}Service")
            return handle
        handle = self.open(session.client, request)
        # Do not cache lease handles. A handle remembers that its lease was released, and that would wrongly
        # apply to a later lease with the same id.
        if name == "KvLease":
            return session.kv_leases.get(_lease_key(handle), handle)
        session.cache.add((name, target), handle)
        return handle

    def open(self, client: Client, request: Any) -> Any:
        """Creates a new handle for the target of a request."""
        return _make_opener(self._service.name)(client, self._parse_target(request.target))

    def call(self, session: Session, request: Any) -> Any:
        """Calls the Python method that the request names. Returns an awaitable, or an iterator for a listing.
        Both this call and the awaitable may raise :class:`Unsettled`."""
        owner, arguments = self.resolve_target(session, request), self.arguments(request)
        if owner is None:
            return self._answer_for_lost_grant()
        if self._returns_grant or arguments.get("session"):
            session.check_may_hold()
        if self._has_default:
            arguments["default"] = ABSENT
        if self._adapter is not None:
            return self._adapter(session, getattr(owner, self.name), **arguments)
        return getattr(owner, self.name)(**arguments)

    async def answer(self, session: Session, request: Any) -> bytes:
        """Calls a method that has a single response, and returns the encoded response."""
        while True:
            try:
                return self.response(session, await self.call(session, request))
            except Unsettled as unsettled:
                await unsettled.settled.wait()

    async def _answer_for_lost_grant(self) -> bool:
        if not self._returns_bool:
            raise SessionLost("the grant was released or lost")
        return False

    def response(self, session: Session, result: Any, **extra_fields: Any) -> bytes:
        """Encodes a result as the method's response. Any grants in the result are registered with the
        session."""
        if self._write_result is None:
            return b""
        data: bytes = self._response_class(
            result=self._write_result(result, session), **extra_fields
        ).SerializeToString()
        return data


@cache
def invoker_of(path: str) -> Invoker:
    """Returns the invoker for the gRPC method at ``path``. Raises ValueError for an unknown method."""
    if path not in METHODS:
        raise ValueError(f"there is no method {path!r:.100}; the service may be older than the client")
    return Invoker(*METHODS[path])


def unary_invoker_of(path: str) -> Invoker:
    """Returns the invoker for a call in a batch or a transaction. Raises ValueError if the method is unknown
    or streams its responses."""
    invoker = invoker_of(path)
    if invoker.kind not in ("plain", "taking"):
        raise ValueError(f"{path} has many responses, so it needs a gRPC call of its own")
    return invoker


@cache
def _make_opener(name: str) -> Callable[[Client, Any], Any]:
    service = SERVICES[name]
    if not service.opener:
        return lambda client, target: client
    inherited = {field.name for field in SCHEMA.messages[SERVICES[service.parent].target].fields}
    read = fields_reader([one for one in SCHEMA.messages[service.target].fields if one.name not in inherited])

    def open_handle(client: Client, target: Any) -> Any:
        parent, options = _make_opener(service.parent)(client, target), read(target)
        if "together" in options:
            parent = parent.together(options.pop("together"), namespace=options.pop("namespace", None))
        names = options.pop("names", ())
        return getattr(parent, service.opener)(*names, **options)

    return open_handle


# --- Methods whose arguments or results differ from Python's -------------------------------------------

BoundMethod = Callable[..., Awaitable[Any]]


async def _transact(
    session: Session, transact: BoundMethod, /, steps: list[dict[str, Any]], **options: Any
) -> list[dict[str, Any]]:
    if len(steps) > CALLS_MAX:
        raise TooLarge(f"a transaction of {len(steps)} steps; at most {CALLS_MAX} are allowed")
    invokers = [unary_invoker_of(step["method"]) for step in steps]
    results = await transact(
        *(
            _make_step(session, invoker, steps[index]["request"], index)
            for index, invoker in enumerate(invokers)
        ),
        **options,
    )
    return [
        {"error": describe_error(result)}
        if isinstance(result, Exception)
        else {"response": step_invoker.response(session, result)}
        for step_invoker, result in zip(invokers, results, strict=True)
    ]


def _make_step(session: Session, invoker: Invoker, data: bytes, index: int) -> Step[Any]:
    request = invoker.parse(data)
    owner = invoker.resolve_target(session, request)
    if invoker.name == "complete_many":
        for number in request.tasks:  # Inside the transaction, Unsettled would count as a failed step.
            session.held(number)
    if owner is None:
        raise NotApplied(f"the grant of step {index + 1} was released or lost; no step took effect", index)

    def call() -> Any:
        return invoker.call(session, request)

    call.__name__ = invoker.name
    return Step(owner, call, (), {})


async def _delete(session: Session, delete: BoundMethod, /, **arguments: Any) -> Any:
    """Runs a deletion on behalf of the session, rather than the current task. Normally, a task that deletes a
    primitive also gives up its own grants of that primitive. That would be wrong here, because one worker
    task serves calls from any part of the remote program."""
    token = CALLER.set(session)
    try:
        return await delete(**arguments)
    finally:
        CALLER.reset(token)


async def _complete_many(session: Session, complete: BoundMethod, /, tasks: list[int]) -> list[bool]:
    grants = [session.held(number) for number in tasks]
    if None in grants and (step := session.client.gathering.step) is not None:
        raise step.condition_error()
    completed = iter(await complete([task for task in grants if task is not None]))
    return [task is not None and next(completed) for task in grants]


def _update_entry(session: Session, update: BoundMethod, /, **arguments: Any) -> Awaitable[Any]:
    """An infinite time to live arrives as None, which an update in Python takes for no option at all."""
    if arguments.get("ttl", ABSENT) is None:
        arguments.setdefault("keep_lifetime", False)
    return update(**arguments)


def _update_value(session: Session, update: BoundMethod, /, **arguments: Any) -> Awaitable[Any]:
    if arguments.get("ttl", ABSENT) is None:
        raise ValueError(
            "an update cannot end a value's expiry: leave the infinite time to live out, or use a "
            "transaction with the steps check and set"
        )
    return update(**arguments)


def _lease_key(lease: Any) -> tuple[str, str, int]:
    return lease._ref.namespace, lease._ref.name, lease.token


async def _grant(session: Session, grant: BoundMethod, /, ttl: float | None = None) -> int:
    if ttl is None:
        session.check_may_hold()
    lease = await grant(ttl)
    if ttl is None:
        session.kv_leases[_lease_key(lease)] = lease
    return int(lease.token)


async def _revoke(session: Session, revoke: Any, /) -> Any:
    was_there = await revoke()
    session.kv_leases.pop(_lease_key(revoke.__self__), None)
    return was_there


async def _retain(_: Session, retain: BoundMethod, /, **limits: Any) -> Any:
    # An absent field keeps its limit, so 0 stands for Python's None.
    return await retain(**{name: limit or None for name, limit in limits.items()})


async def _set_limits(_: Session, set_limits: BoundMethod, /, **arguments: Any) -> Any:
    # An absent field keeps its limit, and 0 is a valid ``running``. So -1 stands for Python's None.
    removed = {name: None for name in ("rate", "running") if arguments.get(name) == -1}
    return await set_limits(**arguments | removed)


_ADAPTERS: Final[dict[str, BoundMethod]] = {
    "Client.transact": _transact,
    "delete": _delete,
    "delete_namespace": _delete,
    "WorkQueue.complete_many": _complete_many,
    "WorkQueue.set_limits": _set_limits,
    "WorkQueue.set_lane_limits": _set_limits,
    "Map.replace": _update_entry,
    "Map.compare_and_set": _update_entry,
    "SortedMap.replace": _update_entry,
    "SortedMap.compare_and_set": _update_entry,
    "Value.replace": _update_value,
    "Value.compare_and_set": _update_value,
    "Kv.grant": _grant,
    "Log.retain": _retain,
    "KvLease.revoke": _revoke,
    "Membership.acknowledge": lambda _, call, /, message, **more: call(Message(message, None), **more),
    "Machine.call": lambda _, call, /, command, arguments: call(command, *arguments),
    "Machine.ask": lambda _, call, /, query, arguments, **more: call(query, *arguments, **more),
}
