"""Every kind of call in Go and Java ends with a result or an error, and leaks nothing, after any mishap."""

from __future__ import annotations

import sys
import time
from collections import Counter
from contextlib import contextmanager

import pytest

from quorate import blocking
from tests.helpers.devprocess import Dev, free_port
from tests.helpers.waiting import GUARD_S
from tests.languages.endings import mishaps
from tests.languages.endings.calls import outcome
from tests.languages.endings.leaks import census, wait_for_base
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long("languages"),
    pytest.mark.skipif(sys.platform != "linux", reason="counts children and descriptors in /proc"),
]
FORMS = {"go": ["blocking"], "java": ["blocking", "async"]}
READS = ("read", "listing", "watch", "next event")
"""A client repeats these in its next session."""
WRITES = ("write", "bulk write", "release")
TAKES = ("take", "acquire")
STREAMS = ("next item", "next entry")
ALL = (*READS, *WRITES, *TAKES, "transaction", *STREAMS)
UNKNOWN = "OutcomeUnknown ambiguous"
CLOSED = "ClientClosed safe, ClientClosed never"


def given_up(kind):
    """Only the service could withdraw a take or a transaction, so those last until the session ends."""
    return {(*READS, *STREAMS): f"{kind} safe", WRITES: f"{kind} ambiguous", (*TAKES, "transaction"): UNKNOWN}


LOST = {(*READS, *STREAMS): "result", (*WRITES, *TAKES, "transaction"): UNKNOWN}
MOVED = {("release", "acquire"): f"result, {UNKNOWN}"}
"""A killed node may be back in time to take a direct session over. The client then repeats these calls."""
CLOSING = {(*READS, *STREAMS): CLOSED, (*WRITES, *TAKES, "transaction"): UNKNOWN}
TABLE = {
    "well": {
        mishaps.timeout: {ALL: "TimedOut safe"},
        mishaps.cancellation: {ALL: "Cancelled safe"},
        mishaps.too_many_waiting_calls: {ALL: "result", TAKES: "Overloaded safe"},
        mishaps.too_many_watches: {ALL: "result", ("watch",): "Overloaded safe"},
        mishaps.close: CLOSING,
    },
    "failing": {
        mishaps.timeout_while_frozen: given_up("TimedOut"),
        mishaps.cancellation_while_frozen: given_up("Cancelled"),
        mishaps.killed_service: LOST,
        mishaps.frozen_service: LOST,
        mishaps.close_while_frozen: CLOSING,
    },
}
"""By the state of the service, the mishaps that one client meets in turn, and how each kind of call ends."""
SESSION_S = {"well": 60, "failing": 5}


def allowed(row, kind, language, form):
    """The row's last entry for this kind, and where the languages differ."""
    ends = [ends for kinds, ends in row.items() if kind in kinds][-1].split(", ")
    if ends[0].startswith(("TimedOut", "Cancelled")) and (kind, language) == ("release", "go"):
        return ["TimedOut ambiguous", UNKNOWN]  # It takes no context, and waits for the session's timeout.
    if ends == ["TimedOut ambiguous"] and kind == "bulk write":
        return [*ends, "TimedOut safe"]  # On a busy machine its limit passes while it is being encoded.
    if ends == [UNKNOWN] and kind == "release":
        return [UNKNOWN, "TimedOut ambiguous"]  # Its own limit and the session end at the same time.
    if ends[0].startswith("Cancelled") and form == "async":
        return ["Cancelled untold"]  # A future's CancellationException has no advice.
    return ends


@pytest.fixture(scope="module")
def cluster():
    port = free_port(1)
    with Dev("--grpc", str(port), groups=1) as dev:
        dev.wait_until_ready()
        with blocking.connect(dev.url, session_timeout=10 * GUARD_S) as python:
            yield dev, python, {"proxy": dev.url, "nodes": f"quorate+grpc://127.0.0.1:{port}"}


def wrong_endings(scene, mishap, row, language):
    cells, ended = {}, {}

    def collect(chosen):
        deadline = time.monotonic() + GUARD_S
        ended.update({cell: outcome(cells[cell][0], max(0, deadline - time.monotonic())) for cell in chosen})

    with contextmanager(mishap)(scene):
        for calls in scene.calls:
            for kind, future in calls.futures.items():
                cells[f"{kind}, {calls.form}"] = future, allowed(row, kind, language, calls.form)
        collect([cell for cell, (_, ends) in cells.items() if "result" not in ends])
    for calls in scene.calls:
        calls.feed()
    collect(cells.keys() - ended.keys())
    return [
        f"{mishap.__name__}: {cell}: {ended[cell]}, not {' or '.join(ends)}"
        for cell, (_, ends) in cells.items()
        if ended[cell] not in ends
    ]


@pytest.mark.parametrize("service", TABLE)
@pytest.mark.parametrize("way", ["proxy", "nodes"])
@pytest.mark.parametrize(
    "language", [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def test_every_call_ends_as_the_table_says_and_leaks_nothing(language, way, service, cluster, tmp_path):
    dev, python, urls = cluster
    program = Program(interpreter(language, tmp_path), urls[way], launcher(tmp_path), SESSION_S[service])
    wrong = []
    try:
        program.client("value", "first")("get")
        base = census(program)
        assert base["streams"] == 2 and base["connections"] == 1 and base["children"] == (way == "proxy")
        for mishap, row in TABLE[service].items():
            name = f"{language} {way} {mishap.__name__}"
            scene = mishaps.Scene(dev, python, program, way, FORMS[language], name)
            began = time.monotonic()
            moved = MOVED if (way, mishap) == ("nodes", mishaps.killed_service) else {}
            wrong += wrong_endings(scene, mishap, row | moved, language)
            for calls in scene.calls:
                calls.end()
            wait_for_base(program, Counter() if row is CLOSING else base)
            print(f"{name}: {time.monotonic() - began:.1f} s")
    finally:
        program.kill()
        print(*wrong, sep="\n")
    assert not wrong
