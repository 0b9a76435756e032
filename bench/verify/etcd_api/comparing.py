"""Sends the same requests to two servers, and compares all fields of their answers that have a defined
value."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from quorate.bench.verify.etcd_api.cases import cases, dialogue
from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.requests import Request, Requests, fields_of
from quorate.shards.frontends.etcd.wire.messages import Fields, encode

WATCH: Final = "/etcdserverpb.Watch/Watch"
DIALOGUE: Final = "Dialogue"
"""A special request name that stands for several watches on one stream; see :func:`dialogue`."""
SETTLE_S: Final = 0.05
"""After this many seconds without a response, a watch sends a progress request."""
WATCH_EACH: Final = 25
"""The number of random requests between two watches."""
_UNDEFINED: Final = ("cluster_id", "member_id", "raft_term")
"""Fields of headers that differ between clusters."""


class Difference(NamedTuple):
    """A request that two servers answer differently, with both answers."""

    number: int
    request: Any
    expected: Any
    got: Any


def plain(message: Any) -> Any:
    """Returns an answer without its empty fields and the header fields that differ between clusters."""
    if isinstance(message, dict):
        return {name: plain(value) for name, value in message.items() if name not in _UNDEFINED and value}
    return [plain(one) for one in message] if isinstance(message, list) else message


def narrowed(expected: Any, got: Any) -> tuple[str, Any, Any]:
    """Finds the smallest nested part that contains all differences between two answers. Returns its path and
    its value in each answer."""
    places: Iterable[Any] = ()
    if isinstance(expected, dict) and isinstance(got, dict) and expected.keys() == got.keys():
        places = expected
    elif isinstance(expected, list) and isinstance(got, list) and len(expected) == len(got):
        places = range(len(expected))
    differing = [place for place in places if expected[place] != got[place]]
    if len(differing) != 1:
        return "", expected, got
    path, expected, got = narrowed(expected[differing[0]], got[differing[0]])
    return f"[{differing[0]!r}]{path}", expected, got


def ask(server: EtcdConnection, request: Request) -> Any:
    """Sends a request. Returns the normalized response, or [status, error text] if the call failed."""
    status, text, data = server.call(request.path, request.encode())
    if status:
        return [status, text]
    answer = fields_of(f"{request.name}Response", data)
    # The remaining TTL depends on timing, and etcd lists the keys in arbitrary order.
    if request.name == "LeaseTimeToLive":
        answer.update(TTL=answer["TTL"] > 0, keys=sorted(answer["keys"]))
    if request.name == "LeaseLeases":
        answer["leases"] = sorted(lease["ID"] for lease in answer["leases"])
    return plain(answer)


def watch(server: EtcdConnection, request: Fields, revision: int) -> Any:
    """Runs a watch up to ``revision``, and returns its events and how it ended. Servers ignore progress
    requests while a watch is catching up, so this sends one whenever the stream is silent."""
    stream = server.begin(WATCH)
    stream.send(encode("WatchRequest", {"create_request": request}))
    events: list[Any] = []
    ask_progress = partial(stream.send, encode("WatchRequest", {"progress_request": {}}))
    for data in stream.messages(SETTLE_S, ask_progress):
        answer = fields_of("WatchResponse", data)
        if answer["canceled"]:
            return [events, "canceled", answer["compact_revision"], answer["cancel_reason"]]
        if answer["watch_id"] == -1 and answer["header"]["revision"] >= revision:
            return [events, "complete"]
        events += [plain(event) for event in answer["events"]]
    return [events, "ended", stream.status, stream.text]


def converse(server: EtcdConnection, steps: Iterable[tuple[Fields, int]]) -> Any:
    """Sends requests on one watch stream, and returns the responses. ``steps`` has each request with its
    number of expected responses."""
    stream = server.begin(WATCH)
    last: Fields = {}

    def ask_again() -> None:
        if "progress_request" in last:  # The server ignores a progress request while a watch is catching up.
            stream.send(encode("WatchRequest", last))

    answers = stream.messages(SETTLE_S, ask_again)
    found: list[Any] = []
    for request, count in steps:
        last = request
        stream.send(encode("WatchRequest", request))
        told = (plain(fields_of("WatchResponse", answer)) for answer in answers)
        if "progress_request" not in request:  # A slow server also answers the repeated requests.
            told = (one for one in told if one.get("watch_id") != -1 or one.get("canceled"))
        found += islice(told, count)
    return found


class Exchanged(NamedTuple):
    """A request and its answer."""

    request: Request
    revision: int
    """The current revision when the request was sent, as far as the client knew."""
    answer: Any


def answer_of(server: EtcdConnection, request: Request, revision: int) -> Any:
    """A server's answer to any of the requests that :func:`conversation` makes."""
    if request.name == "Watch":
        return watch(server, request.message, revision)
    return converse(server, dialogue(revision)) if request.name == DIALOGUE else ask(server, request)


def conversation(server: EtcdConnection, seed: int, count: int) -> Iterator[Exchanged]:
    """Sends a new server all corner cases, and then ``count`` random requests."""
    requests = Requests(seed)
    oldest = 1

    def send(request: Request) -> Exchanged:
        nonlocal oldest
        revision = requests.revision
        answer = answer_of(server, request, revision)
        if isinstance(answer, dict):
            requests.revision = answer.get("header", {}).get("revision", revision)
            if request.name == "Compaction":
                oldest = request.message["revision"]
        return Exchanged(request, revision, answer)

    yield from map(send, cases())
    yield send(Request(WATCH, DIALOGUE, {}))
    for number in range(count):
        yield send(requests.next())
        if number % WATCH_EACH == WATCH_EACH - 1:
            yield send(Request(WATCH, "Watch", requests.watch(oldest)))


def compare(seen: Iterable[Exchanged], got: EtcdConnection) -> Iterator[Difference]:
    """Replays the requests of a recorded conversation against another new server. Yields the differences."""
    for number, (request, revision, expected) in enumerate(seen):
        answer = answer_of(got, request, revision)
        if answer != expected:
            yield Difference(number, request, expected, answer)
