"""The streams of a trial: watches, and renewals of leases."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from quorate.bench.verify.etcd_api.scene import PATHS, PATIENCE_S, Metadata, Scene, digest
from quorate.shards.frontends.etcd.wire.messages import Fields, Message, decode, encode

FRAGMENT_BYTES_MAX: Final = 2 << 20
"""etcd's request size limit plus its allowance for gRPC overhead. A watch fragment with several events must
not exceed this."""


@dataclass
class _Watch:
    events: list[Any] = field(default_factory=list)
    revision: int = 0
    """The revision of the last event."""
    is_created: bool = False
    is_in_fragment: bool = False
    end: Any = None
    """[compact revision, cancel reason] once the server has cancelled the watch; otherwise None."""
    flaws: set[str] = field(default_factory=set)


class _Stream:
    def __init__(self, scene: Scene, method: str, metadata: Metadata) -> None:
        self._scene: Final = scene
        self._stream: Final = scene.client.begin(PATHS[method], metadata)

    def state(self) -> Any:
        """Returns "open", or [status, error text] if the server has ended the stream."""
        return [self._stream.status, self._stream.text] if self._stream.has_ended else "open"

    def wait_for_end(self) -> Any:
        """Waits until the server ends the stream. Returns :meth:`state`."""
        self._scene.until(lambda: self._stream.has_ended)
        return self.state()


class Watches(_Stream):
    """Several watches on one stream, numbered from 1. A server may divide events among responses as it likes.
    But it must not split a revision except into fragments, and the fragments must be small."""

    def __init__(self, scene: Scene, metadata: Metadata = None) -> None:
        super().__init__(scene, "Watch", metadata)
        self._watches: Final[dict[int, _Watch]] = {}

    def add(self, *requests: Fields, seconds: float = PATIENCE_S) -> bool:
        """Creates watches. Returns whether the server answered every request."""
        for request in requests:
            number = len(self._watches) + 1
            self._watches[number] = _Watch()
            self._stream.send(encode("WatchRequest", {"create_request": {**request, "watch_id": number}}))
        return self._wait_for(list(self._watches.values()), 0, seconds)

    def cancel(self, number: int) -> None:
        """Cancels a watch."""
        self._stream.send(encode("WatchRequest", {"cancel_request": {"watch_id": number}}))

    def wait_for_revision(
        self, revision: int, numbers: Iterable[int] | None = None, seconds: float = PATIENCE_S
    ) -> bool:
        """Waits until each of the given watches (default: all) has ended, or has received all events of
        ``revision`` or of a later one. Returns False if the server falls silent first."""
        return self._wait_for(
            [self._watches[number] for number in numbers or self._watches], revision, seconds
        )

    def summarize(self, numbers: Iterable[int] | None = None) -> Any:
        """Summarizes the events of some watches so far. Default: all."""
        self._process_responses()
        watches = [self._watches[number] for number in numbers or self._watches]
        return {
            "events": digest([digest(watch.events) for watch in watches]),
            "count": sum(len(watch.events) for watch in watches),
            "ends": digest([watch.end for watch in watches if watch.end is not None]),
            "flaws": sorted({flaw for watch in watches for flaw in watch.flaws}),
            "stream": self.state(),
        }

    def events(self, number: int) -> Sequence[Any]:
        """Returns the events that a watch has received so far, each as (type, entry, previous entry)."""
        self._process_responses()
        return self._watches[number].events

    def _wait_for(self, waiting: list[_Watch], revision: int, seconds: float) -> bool:
        def is_caught_up(watch: _Watch) -> bool:
            has_all = watch.is_created and watch.revision >= revision and not watch.is_in_fragment
            return has_all or watch.end is not None

        def is_done() -> bool:
            self._process_responses()
            while waiting and is_caught_up(waiting[-1]):
                waiting.pop()
            return not waiting or self._stream.has_ended

        return self._scene.until(is_done, seconds) and not waiting

    def _process_responses(self) -> None:
        for data in self._stream.drain_messages():
            answer = decode("WatchResponse", data)
            if answer.watch_id in self._watches:
                watch = self._watches[answer.watch_id]
            # A response that refuses a watch has no watch id. Servers answer in order, so it belongs to the
            # oldest unanswered request.
            elif answer.canceled:
                watch = next(watch for watch in self._watches.values() if not watch.is_created)
            else:
                continue
            watch.is_created |= answer.created
            if answer.canceled:
                watch.end = [self._scene.relative(answer.compact_revision), answer.cancel_reason]
            if answer.events:
                self._record_events(watch, answer, len(data))

    def _record_events(self, watch: _Watch, answer: Message, size: int) -> None:
        events, entry = answer.events, self._scene.entry
        if events[0].kv.mod_revision == watch.revision and not watch.is_in_fragment:
            watch.flaws.add("a revision is split without fragments")
        if (answer.fragment or watch.is_in_fragment) and len(events) > 1 and size > FRAGMENT_BYTES_MAX:
            watch.flaws.add("a fragment is too large")
        if answer.header.revision < events[-1].kv.mod_revision:
            watch.flaws.add("a header is older than its events")
        if watch.end is not None or not watch.is_created:
            watch.flaws.add("events come before the creation or after the end")
        watch.revision, watch.is_in_fragment = events[-1].kv.mod_revision, answer.fragment
        watch.events += [
            (event.type, entry(event.kv), entry(event.prev_kv) if event.HasField("prev_kv") else None)
            for event in events
        ]


class Renewals(_Stream):
    """A stream that renews leases."""

    def __init__(self, scene: Scene, metadata: Metadata = None) -> None:
        super().__init__(scene, "LeaseKeepAlive", metadata)

    def renew(self, leases: Sequence[int], *, is_end: bool = False) -> list[tuple[int, int]]:
        """Sends a renewal for each lease at once, and returns (id, TTL) from each answer. The list is shorter
        if the server ends the stream or stops responding. With ``is_end``, the client closes its half of the
        stream right after sending."""
        for lease in leases:
            self._stream.send(encode("LeaseKeepAliveRequest", {"ID": lease}))
        if is_end:
            self._stream.end()
        renewals: list[tuple[int, int]] = []

        def is_done() -> bool:
            answers = (decode("LeaseKeepAliveResponse", data) for data in self._stream.drain_messages())
            renewals.extend((answer.ID, answer.TTL) for answer in answers)
            return len(renewals) >= len(leases) or self._stream.has_ended

        self._scene.until(is_done)
        return renewals
