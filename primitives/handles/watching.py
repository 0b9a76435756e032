"""The public watch API. All primitive types share it, and each type describes how to decode its events."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice
from types import TracebackType
from typing import Any, ClassVar, Final, Generic, NamedTuple, Protocol, runtime_checkable

from typing_extensions import TypeForm

from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, ReadLevel, run_concurrently
from quorate.primitives.handles.lasting import PATIENCE, Patience
from quorate.primitives.handles.many import PARTITIONS_AT_ONCE
from quorate.primitives.handles.marks import WAIT, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import UNTYPED, Codec, V, codec_of
from quorate.primitives.handles.watch import (
    BUFFER_BYTES,
    KIND_NAMES,
    PROGRESS,
    Event,
    EventShape,
    IndexListing,
    Listing,
    StreamEvent,
    WatchPort,
)
from quorate.primitives.public import publish
from quorate.primitives.wire.codec import Key, encode_key
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import Answer

BUFFER_BYTES_MAX: Final = 1 << 30
_SINGLE_KEY_PAGE_ROWS: Final = 4
"""The page size when listing a single key. The page starts just before the key, so a few rows suffice."""


class _Page(NamedTuple):
    """A page of an initial listing that has arrived, and waits for its turn."""

    answer: Answer
    later_events: list[StreamEvent]
    """The partition's events that are newer than the page, and so must follow it."""


@runtime_checkable
class _FollowingPort(Protocol):
    """A :class:`WatchPort` with the additional methods that a client-side cache needs."""

    def keep_writes_whole(self) -> None:
        """Delivers the events of a revision together from now on; see :meth:`Watch._keep_writes_whole`."""

    def follow_name(self) -> None:
        """Continues with the next primitive of this name after a deletion; see :meth:`Watch._follow_name`."""


class Watch(Generic[V]):
    """The events of a primitive: ``async with x.watch(...) as events: async for event in events``.

    Each change comes exactly once, and the changes of one partition come in the order in which they happened.
    The watch resumes automatically after lost connections, leader changes, node restarts and a late renewal
    of the token. When a call of the same client returns, every change that the call made or saw is already in
    the watch's buffer.

    Iterating waits for the next event. After the last event it raises the reason why the watch ended:
    ``WatchOverflow`` if the answer to a call had to wait for an event, and the buffer had no room for that
    event; ``Compacted`` if the position is no longer in the history; ``Deleted`` if the primitive was
    deleted; ``BadPosition`` for a position of another cluster or primitive; ``Unavailable`` if the answer to
    a call waited 10 seconds for events, and no reachable replica had them. Only one task may use a watch.
    That task may call the same client inside the loop.

    If the primitive has just been created, a new watch may begin with a change that another client made
    just before. To avoid that, start the watch at a ``position``.
    """

    __slots__ = (
        "_filter",
        "_is_prefix",
        "_kind_names",
        "_listing",
        "_pages",
        "_port",
        "_progress",
        "_ready",
        "_ref",
        "_shape",
        "_stream",
    )

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        shape: EventShape,
        *,
        key: bytes | None = None,
        prefix: bytes | None = None,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
        stream: Callable[..., WatchPort] | None = None,
    ) -> None:
        """``key`` or ``prefix``, both encoded, filter the events. ``stream`` replaces the port's ``watch`` as
        the source of events. The other options are those of :meth:`KeyedHandle.watch`."""
        if key is not None and prefix is not None:
            raise ValueError("a watch takes a key or a prefix, not both")
        if initial and position is not None:
            raise ValueError("a watch begins with a listing or at a position, not both")
        if position is not None and not isinstance(position, Position):
            raise TypeError(f"position is a Position, not {type(position).__name__}")
        if type(buffer_bytes) is not int or not 1 <= buffer_bytes <= BUFFER_BYTES_MAX:
            raise ValueError(f"buffer_bytes is a whole number from 1 to {BUFFER_BYTES_MAX}")
        if initial and (shape.page is None or shape.row is None):
            raise ValueError("this type has no initial listing")
        self._port: Final = port
        self._ref: Final = ref
        self._shape: Final = shape
        self._filter: Final = key if key is not None else prefix or b""
        self._is_prefix: Final = key is None
        self._listing: Listing | None = None
        if initial:
            self._listing = (
                IndexListing() if shape.is_indexed else Listing(self._filter, is_prefix=self._is_prefix)
            )
        self._pages: Final[dict[int, _Page]] = {}
        self._progress: Final = progress
        self._ready: deque[Event[V]] = deque()
        self._stream: Final = (stream or port.watch)(
            ref,
            after=position,
            key=key,
            prefix=prefix,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )
        self._kind_names: Final = {**KIND_NAMES, **shape.kinds}

    @property
    def position(self) -> Position | None:
        """The position after the last event that was returned. Pass it to another watch, in any process, to
        continue there. None during the initial listing, and while the primitive does not exist."""
        return None if self._listing is not None or self._ready else self._stream.position

    async def __aenter__(self) -> Watch[V]:
        """Starts the watch, and waits until it includes every change made from then on. If the primitive does
        not exist, the events begin with its creation."""
        await self._stream.__aenter__()
        if self._listing is not None:
            try:
                await self._begin_listing(self._listing)
            except BaseException as error:
                await self._stream.__aexit__(type(error), error, error.__traceback__)
                raise
        return self

    async def _begin_listing(self, listing: Listing) -> None:
        partitions = await self._port.partitions(self._ref) if self._stream.existed else None
        if partitions is None:
            self._end_listing()
        elif not self._is_prefix and partitions:
            key_groups = await self._port.spread(self._ref, [self._filter])
            listing.begin([] if key_groups is None else [key_groups[0][0]])
        else:
            listing.begin(list(range(max(1, partitions))))

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Ends the watch. Does not wait for the cluster."""
        await self._stream.__aexit__(kind, error, trace)

    def __aiter__(self) -> Watch[V]:
        """Returns itself."""
        return self

    async def __anext__(self) -> Event[V]:
        """Waits for the next event."""
        while self._listing is not None or self._ready:
            if self._ready:
                return self._ready.popleft()
            if self._listing is not None:
                with Patience(PATIENCE.get() is not False):
                    await self._list_next_page(self._listing)
        return self._decode_event(await self._stream.next())

    @property
    def is_listing(self) -> bool:
        """Whether the initial listing is not complete yet.

        :meta private:
        """
        return self._listing is not None

    def _keep_writes_whole(self) -> None:
        """Makes the events of a revision arrive together from now on, even if the network splits them."""
        if isinstance(self._stream, _FollowingPort):
            self._stream.keep_writes_whole()

    def _follow_name(self) -> None:
        """Makes the watch survive a deletion: it reports ``cleared`` events, and continues with the next
        primitive of the same name. A port that cannot do so still raises Deleted. Call this only after the
        initial listing."""
        if isinstance(self._stream, _FollowingPort):
            self._stream.follow_name()

    @single_request(WAIT)
    def take(self) -> Event[V] | None:
        """Returns the next event without waiting. Returns None if none has arrived, or if the caller is not
        in the client's thread. Call this only after the initial listing.

        :meta private:
        """
        if not self._stream.is_in_client_thread:
            return None
        if self._ready:
            return self._ready.popleft()
        event = self._stream.pop()
        return None if event is None else self._decode_event(event)

    async def _list_next_page(self, listing: Listing) -> None:
        """Passes on the next page of the listing. Pages are fetched together but passed on one by one, so
        that the stream's buffer is drained after each, and only one is decoded at a time."""
        self._drain(listing)
        if not listing.after:
            self._end_listing()
        elif self._pages:
            self._pass_on_page(listing, next(iter(self._pages)))
        elif not self._ready:
            await self._fetch_pages(listing)

    async def _fetch_pages(self, listing: Listing) -> None:
        """Fetches the next page of several partitions at once."""
        op, rows = self._shape.page, PAGE_ROWS_MAX if self._is_prefix else _SINGLE_KEY_PAGE_ROWS
        assert op is not None
        starts = dict(islice(listing.after.items(), PARTITIONS_AT_ONCE))
        answers = await run_concurrently(
            [
                partial(self._port.query, self._ref, op, [after, rows, True], partition=partition)
                for partition, after in starts.items()
            ]
        )
        for partition, answer in zip(starts, answers, strict=True):
            if answer is None:  # The primitive was deleted meanwhile; the stream reports that.
                self._listing = None
                return
            self._pages[partition] = _Page(answer, [])

    def _pass_on_page(self, listing: Listing, partition: int) -> None:
        shape, (answer, later_events) = self._shape, self._pages.pop(partition)
        assert shape.row is not None
        try:
            for key, content in listing.accept_page(partition, *decode_page(answer.result)):
                if (decoded := shape.row(key, content)) is not None:
                    value, revision = decoded
                    self._ready.append(Event("listed", shape.key(key), value, None, revision, partition))
        finally:  # A row that does not fit the handle's type must not cost the reader these events.
            for event in later_events:
                self._enqueue_if_listed(listing, event)

    def _end_listing(self) -> None:
        """Ends the initial listing, because it is complete or there is nothing to list."""
        self._listing = None
        if self._progress:
            self._ready.append(Event("progress"))

    def _drain(self, listing: Listing) -> None:
        """Moves the stream's buffered events to the ready queue, or behind the waiting page that they follow.
        Drops events for keys that are not listed yet, because a page will show those keys."""
        while (event := self._stream.pop()) is not None:
            page = self._pages.get(event.partition)
            if page is not None and event.revision > page.answer.revision:
                page.later_events.append(event)
            else:
                self._enqueue_if_listed(listing, event)

    def _enqueue_if_listed(self, listing: Listing, event: StreamEvent) -> None:
        if event.kind != PROGRESS and listing.has_listed(event):
            self._ready.append(self._decode_event(event))

    def _decode_event(self, event: StreamEvent) -> Event[V]:
        partition, revision, _number, kind, key, value, previous = event
        if kind == PROGRESS:
            return Event(KIND_NAMES[PROGRESS])
        shape = self._shape
        return Event(
            self._kind_names.get(kind, f"kind {kind}"),
            shape.key(key) if key else None,
            shape.value(value) if value else None,
            shape.value(previous) if previous else None,
            revision,
            partition,
        )


class WatchedHandle(Handle):
    """A handle of a type that emits events. ``EVENTS`` says how to decode them."""

    EVENTS: ClassVar[EventShape]

    __slots__ = ()

    def _watch(self, *, key: bytes | None = None, prefix: bytes | None = None, **options: Any) -> Watch:
        """Makes a watch from encoded filters and the options of :class:`Watch`."""
        return Watch(self._port, self._ref, self._shape(self._codec), key=key, prefix=prefix, **options)

    def _shape(self, codec: Codec, /) -> EventShape:
        """Returns how to decode events. A type that takes ``type=`` overrides this, to use the codec."""
        return self.EVENTS


class PinnedHandle(WatchedHandle, Generic[V]):
    """Base class for handles of types that keep their values in a single partition and have no options of
    their own."""

    __slots__ = ()

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read, codec=codec_of(type))


class KeyedHandle(WatchedHandle, Generic[V]):
    """A handle of a type whose events concern keys."""

    PARTITIONS: ClassVar[int | None] = None
    """The default number of partitions of a new primitive. 0 means that the primitive is pinned to a single
    slot. None means ``PARTITIONS_DEFAULT``."""

    __slots__ = ()

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches the changes from now on; see :class:`~quorate.Watch`.

        - ``key`` or ``prefix`` limit the events to a key, or to keys that have the prefix's type and start
          with the prefix. Events that concern all keys always come.
        - ``position`` continues where another watch stopped, or after what a client has seen.
        - ``initial`` first lists the existing entries as ``listed`` events, then continues without gap or
          repetition. Changes of keys that are already listed may come in between, and the partitions take
          turns.
        - ``previous`` adds the values that were replaced.
        - ``progress`` adds a ``progress`` event after the listing, even if the listing is empty. It also adds
          one, at most once a second, when ``position`` has advanced without an event.
        - ``buffer_bytes`` is the approximate size of the buffer for events that you have not read yet.

        A watch does not create the primitive. If the primitive does not exist, the watch waits until it is
        created, and begins with the first event.
        """
        return self._watch(
            key=None if key is None else encode_key(key),
            prefix=None if prefix is None else encode_key(prefix),
            position=position,
            initial=initial,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(Watch)
