"""Sends the same requests to two servers, and compares their answers. Fields that naturally differ between
clusters are ignored."""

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
REQUESTS_PER_WATCH: Final = 25
"""The number of random requests between two watches."""
_UNDEFINED: Final = ("cluster_id", "member_id", "raft_term")
"""Fields of headers that differ between clusters."""


class Difference(NamedTuple):
    """A request that two servers answer differently, with both answers."""

    number: int
    request: Any
    expected: Any
    got: Any


def strip_undefined(message: Any) -> Any:
    """Returns a copy of an answer without empty fields, and without the header fields that differ between
    clusters."""
    if isinstance(message, dict):
        return {
            name: strip_undefined(value)
            for name, value in message.items()
            if name not in _UNDEFINED and value
        }
    return [strip_undefined(one) for one in message] if isinstance(message, list) else message


def narrow_difference(expected: Any, actual: Any) -> tuple[str, Any, Any]:
    """Finds the smallest nested part that contains all differences between two answers. Returns its path and
    its value in each answer."""
    keys: Iterable[Any] = ()
    if isinstance(expected, dict) and isinstance(actual, dict) and expected.keys() == actual.keys():
        keys = expected
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        keys = range(len(expected))
    differing = [key for key in keys if expected[key] != actual[key]]
    if len(differing) != 1:
        return "", expected, actual
    path, expected, actual = narrow_difference(expected[differing[0]], actual[differing[0]])
    return f"[{differing[0]!r}]{path}", expected, actual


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
    return strip_undefined(answer)


def watch(server: EtcdConnection, request: Fields, revision: int) -> Any:
    """Runs a watch up to ``revision``, and returns its events and how it ended. It sends a progress request
    whenever the stream is silent, because servers ignore such requests while a watch is catching up."""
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
        events += [strip_undefined(event) for event in answer["events"]]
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
    responses: list[Any] = []
    for request, count in steps:
        last = request
        stream.send(encode("WatchRequest", request))
        incoming = (strip_undefined(fields_of("WatchResponse", answer)) for answer in answers)
        # Drop progress responses here, because a slow server also answers the repeated progress requests.
        if "progress_request" not in request:
            incoming = (one for one in incoming if one.get("watch_id") != -1 or one.get("canceled"))
        responses += islice(incoming, count)
    return responses


class Exchange(NamedTuple):
    """A request and its answer."""

    request: Request
    revision: int
    """The current revision when the request was sent, as far as the client knew."""
    answer: Any


def answer_of(server: EtcdConnection, request: Request, revision: int) -> Any:
    """Sends a request to the server, and returns its normalized answer. It handles every kind of request that
    :func:`conversation` makes."""
    if request.name == "Watch":
        return watch(server, request.message, revision)
    return converse(server, dialogue(revision)) if request.name == DIALOGUE else ask(server, request)


def conversation(server: EtcdConnection, seed: int, count: int) -> Iterator[Exchange]:
    """Sends all corner cases to a new server, followed by ``count`` random requests. Yields each request with
    its answer."""
    requests = Requests(seed)
    oldest = 1

    def send(request: Request) -> Exchange:
        nonlocal oldest
        revision = requests.revision
        answer = answer_of(server, request, revision)
        if isinstance(answer, dict):
            requests.revision = answer.get("header", {}).get("revision", revision)
            if request.name == "Compaction":
                oldest = request.message["revision"]
        return Exchange(request, revision, answer)

    yield from map(send, cases())
    yield send(Request(WATCH, DIALOGUE, {}))
    for number in range(count):
        yield send(requests.next())
        if number % REQUESTS_PER_WATCH == REQUESTS_PER_WATCH - 1:
            yield send(Request(WATCH, "Watch", requests.watch(oldest)))


def compare(exchanges: Iterable[Exchange], server: EtcdConnection) -> Iterator[Difference]:
    """Replays the requests of a recorded conversation against another new server. Yields the differences."""
    for number, (request, revision, expected) in enumerate(exchanges):
        answer = answer_of(server, request, revision)
        if answer != expected:
            yield Difference(number, request, expected, answer)
