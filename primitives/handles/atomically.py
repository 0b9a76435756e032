"""Optimistic transactions on top of ``transact``: runs a function, and commits if its reads still hold.

The function's reads go to the cluster one by one, so together they may show a state that never existed.
Nothing that it has decided may reach the caller until one transaction has checked the revisions of all of
them. That holds for its writes, its result and its exception.

Under steady writes, that check would fail for ever for a function that reads many keys. So if a run that
writes nothing is outdated, one transaction reads its keys for the next run, which then needs no check. If
that run wants other keys of a map, the following snapshots cover the whole map (``map_moments.py``).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import lru_cache
from inspect import isawaitable, iscoroutine, signature
from itertools import count
from typing import Any, Final, Never, ParamSpec, TypeVar, overload

from quorate.primitives.backoff import Pauses
from quorate.primitives.errors import Code, TooLarge
from quorate.primitives.handles.copies import as_it_is_now
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort
from quorate.primitives.handles.many import fetch_many, several
from quorate.primitives.handles.map_moments import Moment, moment_of, rows_at
from quorate.primitives.handles.steps import ConditionFailed, NotApplied, Step, step
from quorate.primitives.handles.values import D, V
from quorate.primitives.public import publish
from quorate.primitives.types.map import machine as maps
from quorate.primitives.types.map.handle import Map, lifetime
from quorate.primitives.types.value import machine as values
from quorate.primitives.types.value.handle import Value
from quorate.primitives.wire.codec import Key, encode_key
from quorate.primitives.wire.operations import ENTRY_HEADER
from quorate.primitives.wire.transaction_records import CALLS_MAX

P = ParamSpec("P")
T = TypeVar("T")

FIRST_PAUSE_S: Final = 0.004
PAUSE_S_MAX: Final = 0.5
RUNS_BEFORE_WARNING: Final = 50
NO_KEY: Final[Any] = object()
TAKING: Final = frozenset(
    "acquire downgrade enter grant join next poll pop pop_first pop_last receive stand take take_many "  # noqa: SIM905
    "try_acquire try_join try_take".split()
)
"""The methods that take something for their caller."""

Place = tuple[str, str, bytes]
"""An entry's namespace, name and encoded key. Two handles may name one primitive."""


async def _row(handle: Map | Value, key: bytes) -> bytes | None:
    """Reads an entry linearizably. Returns it with its header, or None if it is absent."""
    if isinstance(handle, Value):
        answer = await handle._port.query(handle._ref, values.QueryOp.GET, [])
    else:
        answer = await handle._port.query(handle._ref, maps.QueryOp.GET, [key], key=key)
    return answer.result if answer is not None and answer.code == Code.OK else None


class Calls:
    """The calls that wait. The blocking client's subclass passes them to the client's thread."""

    def __init__(self, port: ClientPort, transact: Callable[..., Awaitable[Any]]) -> None:
        self.port: Final = port
        self._transact: Final = transact

    async def read(self, handle: Map | Value, keys: list[bytes]) -> list[bytes | None]:
        """Like :func:`_row`, for several keys."""
        if len(keys) == 1:
            return [await _row(handle, keys[0])]
        return await fetch_many(handle._port, handle._ref, maps.QueryOp.GET_MANY, keys, LINEARIZABLE)

    def read_at(self, handle: Map, moment: Moment, keys: list[bytes]) -> Awaitable[dict[bytes, bytes | None]]:
        return rows_at(handle._port, handle._ref, moment, keys)

    def transact(self, steps: list[Step[Any]]) -> Awaitable[Any]:
        return self._transact(*steps, across_groups=True)

    def pause(self, longest_s: float) -> Awaitable[None]:
        return self.port._pause(longest_s)


class _Entry:
    """An entry of a map, or a value, as one run of the function knows it."""

    __slots__ = ("body", "handle", "has_step", "key", "place", "revision", "write")

    def __init__(self, handle: Any, key: tuple[Any, ...], place: Place, has_step: bool) -> None:
        self.handle: Final = handle
        self.key: Final = key
        """As the first arguments of the handle's methods, so a value has none."""
        self.place: Final = place
        self.revision: int | None = None
        """None: it was not read. 0: it was absent."""
        self.body: bytes | None = None
        """The encoded value that was read."""
        self.write: _Write | None = None
        """The last write, unless a step has followed it."""
        self.has_step = has_step
        """Whether a step may have changed it."""

    def note(self, row: bytes | None) -> None:
        if self.revision is None:  # Otherwise another task of the function has read it meanwhile.
            self.revision = 0 if row is None else ENTRY_HEADER.unpack_from(row)[0]
            self.body = None if row is None else row[ENTRY_HEADER.size :]

    def check(self) -> Step[Any]:
        return Step(self.handle, self.handle.check, self.key, {"revision": self.revision})

    def unknown(self, call: str) -> RuntimeError:
        what = f"{self.key[0]!r} of {self.handle!r}" if self.key else repr(self.handle)
        return RuntimeError(f"an earlier tx.step may change {what}, so its value is unknown: {call} it first")


class _Write:
    """The outcome of an entry's consecutive puts and removals."""

    __slots__ = ("body", "entry", "handle", "is_first", "options", "value")

    def __init__(self, entry: _Entry) -> None:
        self.entry: Final = entry
        self.is_first: Final = not entry.has_step
        """Whether it meets the entry as that was read, so that it can check the revision itself."""
        self.handle = entry.handle
        self.body: bytes | None = None
        """None: it removes the entry."""
        self.value: Any = None
        self.options: dict[str, Any] = {}

    def as_step(self) -> Step[Any]:
        revision = self.entry.revision if self.is_first else None
        handle, key, is_map = self.handle, self.entry.key, isinstance(self.handle, Map)
        if self.body is None:
            method = handle.check if not revision else handle.remove if is_map else handle.unset
            return Step(handle, method, key, {"revision": revision})
        if revision is None:
            return Step(handle, handle.put if is_map else handle.set, (*key, self.value), self.options)
        if is_map and not revision:
            return Step(handle, handle.put_if_absent, (*key, self.value), self.options)
        return Step(handle, handle.replace, (*key, self.value), {"revision": revision, **self.options})


@lru_cache(maxsize=512)
def _parameters(function: Callable[..., Any]) -> frozenset[str]:
    return frozenset(signature(function).parameters)


class Transaction:
    """The argument of the function that :meth:`Client.atomically` runs. It reads at once, and writes at the
    commit. It takes handles of maps, sorted maps and values; a value has no key.

    Its methods raise RuntimeError once the function has returned.
    """

    __slots__ = (
        "_calls",
        "_changed",
        "_entries",
        "_is_over",
        "_moments",
        "_read_error",
        "_snapshot",
        "_writes",
    )

    def __init__(self, calls: Calls) -> None:
        self._calls: Final = calls
        self._entries: Final[dict[Place, _Entry]] = {}
        self._snapshot: dict[Place, bytes | None] = {}
        """Rows that one transaction has read before this run."""
        self._moments: dict[tuple[str, str], Moment] = {}
        """The maps that it has covered as a whole."""
        self._changed: Final[set[tuple[str, str]]] = set()
        """The primitives in which a step may change any entry."""
        self._writes: Final[list[_Write | Step[Any]]] = []
        self._read_error: Exception | None = None
        """Why a read has failed, as by a timeout or a signal. The function has not decided that."""
        self._is_over = False

    @overload
    async def get(self, handle: Map[Never], key: Key, default: Any = None) -> Any: ...
    @overload
    async def get(self, handle: Map[V], key: Key, default: None = None) -> V | None: ...
    @overload
    async def get(self, handle: Map[V], key: Key, default: D) -> V | D: ...
    @overload
    async def get(self, handle: Value[Never], *, default: Any = None) -> Any: ...
    @overload
    async def get(self, handle: Value[V], *, default: None = None) -> V | None: ...
    @overload
    async def get(self, handle: Value[V], *, default: D) -> V | D: ...
    async def get(self, handle: Any, key: Key = NO_KEY, default: Any = None) -> Any:
        """Returns the entry's value, or ``default`` if there is none. The commit then requires that the entry
        is unchanged, or still absent. The read is linearizable, whatever the handle's level is.

        A second ``get`` returns the same value, or the one that :meth:`put` has written. Each returns a new
        object, so :meth:`put` it after you change it. Raises RuntimeError after a :meth:`step` that may
        change the entry, and Unreadable as the handle's ``get`` does."""
        entry = self._entry(handle, () if key is NO_KEY else (key,))
        (body,) = await self._bodies(handle, [entry])
        return default if body is None else handle._readable(*entry.key, handle._codec.read(body))

    async def get_many(self, handle: Map[V], keys: Iterable[Key]) -> dict[Key, V]:
        """Like :meth:`get` for several keys, which it reads concurrently. Returns those that have entries."""
        entries = {key: self._entry(handle, (key,)) for key in several(keys, "get_many", "keys")}
        bodies = await self._bodies(handle, list(entries.values()))
        return {
            key: handle._readable(key, handle._codec.read(body))
            for key, body in zip(entries, bodies, strict=True)
            if body is not None
        }

    @overload
    def put(
        self,
        handle: Map[V],
        key: Key,
        value: V,
        /,
        *,
        ttl: float | None = None,
        session: bool = False,
        keep_lifetime: bool = False,
    ) -> None: ...
    @overload
    def put(self, handle: Value[V], value: V, /, *, ttl: float | None = None) -> None: ...
    def put(self, handle: Any, /, *key_and_value: Any, **options: Any) -> None:
        """Sets the entry at the commit, to the value as it is now. The options are those of
        :meth:`Map.put` or :meth:`Value.set`, so without any the entry becomes permanent."""
        if not key_and_value:
            raise TypeError("write tx.put(entries, key, value), or tx.put(setting, value) for a value")
        entry, value = self._entry(handle, key_and_value[:-1]), key_and_value[-1]
        body = handle._codec.encode(value)
        if options:
            _check_options(handle, options)
            if entry.write is not None and options.pop("keep_lifetime", False):
                options = options if entry.write.body is None else entry.write.options
        write = self._write(entry, handle)
        write.body, write.value, write.options = body, as_it_is_now(value), options

    @overload
    def remove(self, handle: Map[Any], key: Key) -> None: ...
    @overload
    def remove(self, handle: Value[Any]) -> None: ...
    def remove(self, handle: Any, key: Key = NO_KEY) -> None:
        """Removes the entry at the commit, if there is one. That counts as a read of the entry."""
        entry = self._entry(handle, () if key is NO_KEY else (key,))
        if entry.has_step:
            raise entry.unknown("remove")
        self._write(entry, handle).body = None

    @overload
    def step(self, method: Step[Any], /) -> None: ...
    @overload
    def step(self, method: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> None: ...
    def step(self, method: Any, /, *args: Any, **kwargs: Any) -> None:
        """Adds any other step to the commit, such as ``grant.check``, ``task.complete`` or ``submit``. It
        takes the arguments of :func:`quorate.step`, as they are now, or a step that is already made.

        The step's result is dropped. So it raises ValueError for a step that reads, or that takes something,
        such as ``poll`` or ``try_acquire``."""
        self._check_open()
        made: Step[Any] = as_it_is_now(step_of(method, args, kwargs))
        owner, name = made.owner, made.method.__name__
        parameters = _parameters(getattr(made.method, "__func__", made.method))
        if "read" in parameters:
            raise ValueError(f"{made} would guard nothing as a step: read with tx.get, or use transact")
        if name in TAKING:
            raise ValueError(f"tx.step cannot return what {made} takes: call it before, or use transact")
        if isinstance(owner, (Map, Value)) and name != "check":
            if "key" in parameters:
                changed = [self._entry(owner, made.arguments[:1] or (made.options.get("key"),))]
            else:
                self._changed.add(primitive := (owner._ref.namespace, owner._ref.name))
                changed = [entry for place, entry in self._entries.items() if place[:2] == primitive]
            for entry in changed:
                entry.has_step, entry.write = True, None
        self._writes.append(made)

    def _check_open(self) -> None:
        if self._is_over:
            raise RuntimeError("the function of this transaction has returned: use tx only inside it")

    def _entry(self, handle: Any, key: tuple[Any, ...]) -> _Entry:
        self._check_open()
        if isinstance(handle, Map):
            if len(key) != 1:
                raise TypeError(f"an entry of {handle!r} has one key, not {len(key)}")
        elif not isinstance(handle, Value):
            raise TypeError(
                f"tx reads and writes this client's maps, sorted maps and values, not {handle!r}: "
                "use tx.step for other types"
            )
        elif key:
            raise TypeError(f"{handle!r} has no key, but got {key[0]!r}: pass a default as default=")
        if handle._port.gathering is not self._calls.port.gathering:
            raise ValueError(f"{handle!r} belongs to another client: open it with this one")
        place = handle._ref.namespace, handle._ref.name, encode_key(key[0]) if key else b""
        entry = self._entries.get(place)
        if entry is None:
            entry = self._entries[place] = _Entry(handle, key, place, place[:2] in self._changed)
        return entry

    def _write(self, entry: _Entry, handle: Any) -> _Write:
        if entry.write is None:
            entry.write = _Write(entry)
            self._writes.append(entry.write)
        entry.write.handle = handle
        return entry.write

    async def _bodies(self, handle: Any, entries: list[_Entry]) -> list[bytes | None]:
        """The encoded values, as the function must see them."""
        if unread := [entry for entry in entries if entry.revision is None and entry.write is None]:
            await self._read(handle, unread)
            self._check_open()
        for entry in entries:
            if entry.has_step and entry.write is None:
                raise entry.unknown("read")
        return [(entry.write or entry).body for entry in entries]

    async def _read(self, handle: Any, entries: list[_Entry]) -> None:
        try:
            if self._snapshot:
                await self._read_snapshot(handle, entries)
            entries = [entry for entry in entries if entry.revision is None]
            rows = await self._calls.read(handle, [entry.place[2] for entry in entries]) if entries else []
        except Exception as error:
            self._read_error = error
            raise
        for entry, row in zip(entries, rows, strict=True):
            entry.note(row)

    async def _read_snapshot(self, handle: Any, entries: list[_Entry]) -> None:
        moment = self._moments.get(entries[0].place[:2])
        keys = [entry.place[2] for entry in entries if entry.place not in self._snapshot]
        rows = await self._calls.read_at(handle, moment, keys) if moment and keys else {}
        for entry in entries:
            if entry.revision is None and entry.place[2] in rows:
                self._snapshot[entry.place] = rows[entry.place[2]]
            if entry.place in self._snapshot:
                entry.note(self._snapshot[entry.place])

    # --- For the loop ---------------------------------------------------------------------------------

    async def _run(self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        try:
            running: Any = function(self)
            if not isawaitable(running):
                raise TypeError(f"{function!r} cannot be awaited: write it with `async def`, without `yield`")
            result: T = await running
        finally:
            self._is_over = True
        if iscoroutine(result):
            result.close()
            raise TypeError(
                f"{function!r} has returned {result!r}, which never ran: await it, or give the blocking "
                "client a plain function"
            )
        return result

    def _reads(self) -> list[_Entry]:
        return [entry for entry in self._entries.values() if entry.revision is not None]

    def _transact(self, steps: list[Step[Any]]) -> Awaitable[Any]:
        if len(steps) > CALLS_MAX:
            raise TooLarge(
                f"the function has used {len(steps)} keys and steps; at most {CALLS_MAX} are allowed: split "
                "it, or use transact with get_many or put_many"
            )
        return self._calls.transact(steps)

    async def _reads_hold(self) -> bool:
        try:
            await self._transact([entry.check() for entry in self._reads()])
        except ConditionFailed:
            return False
        return True

    async def _saw_one_moment(self) -> bool:
        reads = self._reads()
        return (
            len(reads) <= 1 or all(one.place in self._snapshot for one in reads) or await self._reads_hold()
        )

    async def _next_run(self) -> Transaction:
        tx, reads = Transaction(self._calls), self._reads()
        if not self._writes:
            missed = [
                one for one in reads if one.place not in self._snapshot or one.place[:2] in self._moments
            ]
            whole = {one.place[:2]: one.handle for one in missed if one.key and self._snapshot}
            try:
                await tx._take_snapshot(reads, whole)
            except (NotApplied, TooLarge) as error:  # Too much for one transaction is read one by one.
                if not isinstance(error.__cause__ or error, TooLarge):
                    raise
        return tx

    async def _take_snapshot(self, reads: list[_Entry], whole: dict[tuple[str, str], Map]) -> None:
        steps: list[Step[Any]] = [Step(one, moment_of, (one._port, one._ref), {}) for one in whole.values()]
        steps += [Step(one.handle, _row, (one.handle, one.place[2]), {}) for one in reads]
        results = await self._transact(steps)
        self._moments = {
            name: one for name, one in zip(whole, results, strict=False) if isinstance(one, Moment)
        }
        self._snapshot = {one.place: row for one, row in zip(reads, results[len(whole) :], strict=True)}

    async def _commit(self) -> bool:
        """Returns False if a read is outdated. Then nothing has taken effect."""
        if not self._writes:
            return await self._saw_one_moment()
        first = [one for one in self._writes if isinstance(one, _Write) and one.is_first]
        removed: dict[Any, list[_Entry]] = {}
        for write in first:
            if write.body is None and write.entry.revision is None:  # The step would fail if it is absent.
                removed.setdefault(write.handle, []).append(write.entry)
        for handle, entries in removed.items():
            await self._read(handle, entries)
        checked = {write.entry for write in first}
        steps = [entry.check() for entry in self._reads() if entry not in checked]
        steps += [one.as_step() if isinstance(one, _Write) else one for one in self._writes]
        try:
            await self._transact(steps)
        except NotApplied as error:
            failed, given = steps[error.index], [one for one in self._writes if isinstance(one, Step)]
            # Of several failing steps, the error names any. So an outdated read may hide behind a given one.
            if (failed not in given and isinstance(error, ConditionFailed)) or not await self._reads_hold():
                return False
            cause = error.__cause__
            how = "did not meet its condition" if isinstance(error, ConditionFailed) else f"failed: {cause}"
            index = given.index(failed) if failed in given else -1
            raise type(error)(f"{failed} {how}; no step took effect", index) from cause
        return True


def _check_options(handle: Any, options: dict[str, Any]) -> None:
    known = ("ttl", "session", "keep_lifetime") if isinstance(handle, Map) else ("ttl",)
    for name in options:
        if name not in known:
            raise TypeError(f"tx.put of {handle!r} has no option {name!r}; it takes {', '.join(known)}")
    lifetime(options.get("ttl"), options.get("session", False))


def step_of(method: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Step[Any]:
    """Returns the step for the arguments of ``tx.step``."""
    if not isinstance(method, Step) or args or kwargs:
        return step(method, *map(_consumed, args), **{name: _consumed(one) for name, one in kwargs.items()})
    if any(isinstance(one, Iterator) for one in (*method.arguments, *method.options.values())):
        raise TypeError(f"{method} has an iterator, which a second run would find empty: give it a list")
    return method


def _consumed(argument: Any) -> Any:
    """At the commit, a generator would see later values of the function's variables."""
    return [as_it_is_now(one) for one in argument] if isinstance(argument, Iterator) else argument


async def run_atomically(calls: Calls, function: Callable[[Transaction], Awaitable[T]]) -> T:
    """Runs ``function`` until its reads hold. Any other error ends it, so no unknown outcome is repeated."""
    pauses, runs = Pauses(FIRST_PAUSE_S, PAUSE_S_MAX), count(1)
    tx = Transaction(calls)
    while True:
        try:
            result = await tx._run(function)
        except Exception as error:
            tx._writes.clear()
            if error is tx._read_error or await tx._saw_one_moment():
                raise
        else:
            if await tx._commit():
                return result
        if next(runs) == RUNS_BEFORE_WARNING:
            calls.port._warn(
                f"atomically has run {function!r} {RUNS_BEFORE_WARNING} times, as its reads keep changing: "
                "check that it writes only through tx, or let fewer callers change these keys"
            )
        await calls.pause(pauses.next_s())
        tx = await tx._next_run()


publish(Transaction)
