"""A client whose calls are recorded, in the format of ``quorate.bench.verify.checker.record``."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable
from inspect import iscoroutinefunction
from typing import Any, Final, cast

from quorate.bench.verify.checker.kinds import KIND_BY_TYPE, OPERATIONS
from quorate.bench.verify.checker.models.kv import encode_transaction
from quorate.bench.verify.checker.models.together import Outcome, revision_results
from quorate.bench.verify.checker.record import Recorder
from quorate.bench.verify.checker.watches import WATCHED
from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.handles.handle import ClientPort, Handle, LeaseState, ReadLevel, Stale
from quorate.primitives.handles.holding import Held
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.kv.handle import TransactionResult
from quorate.primitives.types.read_write_lock.handle import WriteGrant
from quorate.primitives.types.work_queue.handle import Task
from quorate.primitives.wire.records import Read
from quorate.router.client.openers import Openers

_LEVELS: Final = {
    Read.LINEARIZABLE: "linearizable",
    Read.SEQUENTIAL: "sequential",
    Read.STALE: "stale",
    Read.CAUSAL: "sequential",
}
"""The name of each consistency level in a history. A causal read is at least sequential, so it is recorded as
sequential."""
_SINGLE_ELEMENT_OPS: Final = {"add_all": "add", "discard_all": "remove"}
"""Maps each bulk method of a set to its single-element operation. A bulk call with one element is recorded as
that operation."""
_HISTORY_OP_NAMES: Final = {"stand": "campaign", "configure": "resize"}
"""Methods whose operation has a different name in a history."""
_RECORDED_OPTIONS: Final = ("permits", "rate", "per", "burst")
"""The options of handles that the models of semaphores and rate limits need."""

GrantCallback = Callable[[Held, str, str], None]
"""A callback that receives a new grant, its kind and the name of its object."""


def describe_history_line(line: str) -> tuple[str, str] | None:
    """Returns the process of a history line, and a description of its call or result. Returns None for a line
    that is neither."""
    event = json.loads(line)
    kind = event.get("type")
    if kind == "invoke":
        level = f" ({event['read']})" if event.get("read") else ""
        arguments = ", ".join(json.dumps(argument) for argument in event["args"])
        description = f"asks {event['kind']} {event['name']}: {event['op']}({arguments}){level}"
    elif kind == "ok":
        description = f"is answered {json.dumps(event.get('result'))}"
    elif kind in ("fail", "info"):
        description = f"{'fails' if kind == 'fail' else 'cannot know'}: {event.get('error')}"
    else:
        return None
    return event["process"], description


class RecordingClient(Openers):
    """Opens handles through the ``port`` of an existing client, and records their calls.

    ``names`` lists the objects to record. The name ``x`` also covers all names that start with ``x/``. Every
    change of a recorded object must be recorded, so other clients must record their calls in the same
    history.

    ``granted`` is called with each new grant of a lock or leadership. That callback must call
    :meth:`Recorder.expire` before the lease of the grant can be lost.
    """

    def __init__(
        self,
        namespace: str,
        port: ClientPort,
        recorder: Recorder,
        client: str,
        names: Iterable[str],
        granted: GrantCallback = lambda grant, kind, name: None,
    ) -> None:
        super().__init__(namespace, port)
        self._recorder: Final = recorder
        self._client: Final = client
        self._names: Final = frozenset(names)
        self.granted: Final = granted
        self._idle_processes: list[str] = []
        """The names of the history's logical processes that have no call in progress."""
        self._process_count = 0
        self._watches = 0

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        handle = super().open(type_name, name, namespace=namespace, **options)
        return self.wrap_handle(handle, **{one: options.get(one) for one in _RECORDED_OPTIONS})

    def wrap_handle(self, handle: Handle, **options: Any) -> Handle:
        """Returns a recording wrapper for the handle, or the handle itself if its name is not recorded.
        ``options`` are recorded with each call, unless they are None. Co-located primitives are not wrapped,
        because they count as one object. Their workload calls :meth:`record` itself."""
        if handle.name.partition("/")[0] not in self._names or handle.together is not None:
            return handle
        given = {name: value for name, value in options.items() if value is not None}
        return cast(Handle, _RecordedHandle(self, handle, given))

    async def record(
        self,
        kind: str,
        name: str,
        op: str,
        args: list[Any],
        call: Callable[[], Awaitable[Any]],
        read: ReadLevel | None = None,
        **more: Any,
    ) -> Any:
        """Makes a call and records it."""
        process = self._idle_processes.pop() if self._idle_processes else self._new_process_name()
        if OPERATIONS[kind][op].is_query:
            more |= {"session": self._client, "read": _LEVELS[read.level] if read is not None else None}
            if isinstance(read, Stale):
                more["bound_ms"] = round(cast(float, read.max_age) * 1000)
        self._recorder.invoke(process, kind, name, op, args, **more)
        try:
            result = await call()
        except GeneratorExit:
            raise  # The caller's process has died: the call stays open.
        except BaseException as error:
            if _is_void(error):
                self._recorder.fail(process, _format_error(error))
                self._idle_processes.append(process)
            else:
                self._recorder.info(process, _format_error(error))
                self._idle_processes.append(self._recorder.new_process_name(process))
            raise
        self._idle_processes.append(process)
        if isinstance(result, Task):
            self._recorder.ok(process, {"id": result.id, "token": result.token})
            return _RecordedTask(self, result, name)
        if isinstance(result, Held):
            self._recorder.ok(process, result.token)
            self.granted(result, kind, name)
            return _RecordedGrant(self, result, kind, name)
        if isinstance(result, TransactionResult):
            self._recorder.ok(process, result, position=result.revision)
            return result
        if isinstance(result, Outcome):
            self._recorder.ok(
                process, result, position=min(revision_results(args[0], result.results), default=None)
            )
            return result
        returns_count = op in ("add", "remove") and kind in ("set", "sorted_set")
        self._recorder.ok(process, bool(result) if returns_count else result)
        return result

    def wrap_watch(self, kind: str, name: str, watch: Watch) -> _RecordedWatch:
        """Returns a wrapper for the watch that records its events."""
        self._watches += 1
        return _RecordedWatch(self, kind, name, watch, f"{self._client}.w{self._watches}")

    def _new_process_name(self) -> str:
        self._process_count += 1
        return f"{self._client}.{self._process_count - 1}"


def _is_void(error: BaseException) -> bool:
    """Whether the error means that the call was refused, and so certainly had no effect."""
    if isinstance(error, QuorateError):
        return error.retry is not Retry.AMBIGUOUS
    return isinstance(error, ValueError | TypeError | LookupError)


def _format_error(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"


class _RecordedHandle:
    """A handle that records its calls. Operations that span all partitions are not recorded, because they are
    not atomic."""

    def __init__(self, client: RecordingClient, handle: Any, extra_fields: dict[str, Any]) -> None:
        self._client = client
        self._handle = handle
        self._extra_fields = extra_fields
        """Extra fields to record with each call."""

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._handle, name)
        kind = KIND_BY_TYPE[self._handle.NAME]
        if kind.name == "read_write_lock" and name in ("read", "write"):
            return lambda: _RecordedSide(self._client, self._handle.name, name, method())
        if name == "watch" and kind.name in WATCHED:
            return self._watch
        op = _SINGLE_ELEMENT_OPS.get(name) or _HISTORY_OP_NAMES.get(name, name)
        if op not in kind.operations or op in kind.whole | kind.plain or not iscoroutinefunction(method):
            return method

        def call(*args: Any, read: ReadLevel | None = None, **kwargs: Any) -> Any:
            invoke = method if read is None else lambda *args, **named: method(*args, read=read, **named)
            recorded_args = list(args[0]) if name in _SINGLE_ELEMENT_OPS else [*args, *kwargs.values()]
            if name == "transact":
                recorded_args = encode_transaction(*args, **kwargs)
            return self._client.record(
                kind.name,
                self._handle.name,
                op,
                recorded_args,
                lambda: invoke(*args, **kwargs),
                read=read,
                **self._extra_fields,
            )

        return call

    def _watch(self, *args: Any, **options: Any) -> Any:
        watch = self._handle.watch(*args, **options)
        if args or {"key", "prefix", "initial"} & options.keys():
            return watch  # The history format cannot express these arguments, so the watch is not recorded.
        return self._client.wrap_watch(KIND_BY_TYPE[self._handle.NAME].name, self._handle.name, watch)

    def __aiter__(self) -> Any:
        return self._handle.__aiter__()


class _RecordedSide:
    """The read or write side of a read-write lock, wrapped to record its acquisitions."""

    def __init__(self, client: RecordingClient, name: str, op: str, side: Any) -> None:
        self._client = client
        self._name = name
        self._op = op
        self._side = side

    async def acquire(self) -> Any:
        return await self._client.record("read_write_lock", self._name, self._op, [], self._side.acquire)

    async def try_acquire(self) -> Any:
        op = f"try_{self._op}"
        return await self._client.record("read_write_lock", self._name, op, [], self._side.try_acquire)


class _RecordedWatch:
    """A watch that records its events."""

    def __init__(self, client: RecordingClient, kind: str, name: str, watch: Watch, label: str) -> None:
        self._client = client
        self._kind = kind
        self._name = name
        self._watch = watch
        self._label = label
        self.limits: dict[str, Any] = {}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._watch, name)

    async def __aenter__(self) -> _RecordedWatch:
        async def enter() -> None:
            await self._watch.__aenter__()

        await self._client.record(
            "watch", self._name, "open", [self._kind], enter, watch=self._label, **self.limits
        )
        return self

    async def __aexit__(self, *error: Any) -> None:
        await self._watch.__aexit__(*error)

    def __aiter__(self) -> _RecordedWatch:
        return self

    async def __anext__(self) -> Any:
        call = self._watch.__anext__
        return await self._client.record("watch", self._name, "next", [], call, watch=self._label)


def limit_silence(watch: object, limit_ms: int) -> None:
    """Makes the checker report a recorded watch that falls silent for ``limit_ms``. Call it before the watch
    begins."""
    if isinstance(watch, _RecordedWatch):
        watch.limits["silence_ms"] = limit_ms


class _Unsure(Exception):
    """Raised when a call returned, but its result does not show whether it took effect."""


class _RecordedGrant:
    """A grant that records its release."""

    def __init__(self, client: RecordingClient, grant: Held, kind: str, name: str) -> None:
        self._client = client
        self._grant = grant
        self._kind = kind
        self._name = name

    def __getattr__(self, name: str) -> Any:
        return getattr(self._grant, name)

    async def release(self) -> bool:
        """Releases the grant."""
        op = "resign" if self._kind == "election" else "release"
        return await self._end(op, self._grant.release)

    async def downgrade(self) -> bool:
        """Downgrades the grant of a read-write lock's writer."""
        return await self._end("downgrade", cast(WriteGrant, self._grant).downgrade)

    async def _end(self, op: str, call: Callable[[], Awaitable[bool]]) -> bool:
        """Makes and records a call that releases or downgrades the grant.

        If the grant was held at the start and the call returns False, there are two explanations: the call
        took effect and its answer was lost, or the lease was lost first. So its outcome is recorded as
        unknown.
        """
        was_held = self._grant.state in (LeaseState.CONNECTED, LeaseState.SUSPENDED)

        async def end() -> bool:
            done = await call()
            if was_held and not done:
                raise _Unsure("the lease was lost before the answer came")
            return done

        try:
            done: bool = await self._client.record(self._kind, self._name, op, [self._grant.token], end)
        except _Unsure:
            return False
        return done


class _RecordedTask:
    """Wraps a work queue's task, and records the calls with which the worker finishes the task."""

    def __init__(self, client: RecordingClient, task: Task, name: str) -> None:
        self._client = client
        self._task = task
        self._name = name

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._task, name)
        if name not in OPERATIONS["work_queue"] or name in KIND_BY_TYPE["work_queue"].plain:
            return method

        def call(*args: Any, **kwargs: Any) -> Any:
            recorded_args = [self._task.id, self._task.token]
            return self._client.record(
                "work_queue", self._name, name, recorded_args, lambda: method(*args, **kwargs)
            )

        return call
