"""A gRPC program's waiting ``take`` removes an element only once the program has shown that it is there."""

from __future__ import annotations

import pytest

import quorate.blocking
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.codec import encode_value as cbor
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import Api, Failed, Stream, message, packed, proxy

pytestmark = pytest.mark.cluster
each_stream = pytest.mark.parametrize("is_batched", [False, True], ids=["own stream", "batch"])


@pytest.fixture(scope="module")
def address(node):
    with proxy(node.url) as process:
        yield process.address


@pytest.fixture
def python(node, request):
    with quorate.blocking.connect(node.url, namespace=request.node.name) as client:
        yield client


class Take:
    """A ``take`` that waits in the queue."""

    def __init__(self, api, is_batched):
        self._is_batched = is_batched
        api.call("Queue.Clear", "q")
        if is_batched:
            calls = [packed("Queue.Take", 1, target={"name": "q"})]
            self._stream = Stream(api, "Session.Batch").send(session=api.session, calls=calls)
        else:
            self._stream = api.begin("Queue.Take", "q")
        # The first answer shows that the proxy has started the take, and the second that it is applied.
        for _ in range(2):
            assert api.call("Queue.Poll", "q") is None

    def cancel(self):
        """Returns the error's kind and its advice on retries."""
        if self._is_batched:
            error = next(self._stream.send(calls=[{"id": 1}])).results[0].error
        else:
            with pytest.raises(Failed) as failed:
                next(self._stream.send())
            error = failed.value.error
        return error.kind, error.retry

    def result(self):
        response = next(self._stream)
        if self._is_batched:
            response = message("Queue.Take", "Response").FromString(response.results[0].response)
        return decode_value(response.result)


@each_stream
@pytest.mark.parametrize("is_dead", [False, True], ids=["slow", "dead"])
def test_an_element_waits_for_a_silent_program(address, python, is_batched, is_dead):
    queue = python.queue("q")
    with Api(address) as api:
        take = Take(api.open(namespace=python.namespace), is_batched)
        queue.offer("a")
        assert queue.poll() is None
        if not is_dead:
            assert take.result() == "a"
            api.close()
    if is_dead:
        assert queue.take(timeout=GUARD_S) == "a"
    assert queue.size() == 0


@each_stream
def test_a_retry_is_ambiguous_unless_the_queue_has_confirmed_the_cancellation(
    node, address, python, is_batched
):
    with Api(address) as api:
        take = Take(api.open(namespace=python.namespace), is_batched)
        node.freeze()
        try:
            assert take.cancel() == ("Cancelled", "ambiguous")
        finally:
            node.thaw()
        api.call("Queue.Offer", "q", value=cbor("a"))
        wait_until(lambda: python.queue("q").peek() == "a")
        api.close()


def test_retain_keeps_an_absent_limit_and_removes_one_that_is_0(address, python):
    python.log("l").retain(entries=5, size=1000, age=60)
    with Api(address) as api:
        api.open(namespace=python.namespace).call("Log.Retain", "l", entries=0, age=30)
        api.close()
    info = python.log("l").info()
    assert (info.max_entries, info.max_bytes, info.max_age) == (None, 1000, 30)
