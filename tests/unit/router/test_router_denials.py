"""A client's token is changed while it runs: the new one is in its file before the old one is revoked."""

from __future__ import annotations

import pytest

from quorate.ops.cli import exits
from quorate.primitives.errors import Code, OutcomeUnknown, PermissionDenied, QuotaExceeded, Retry
from quorate.primitives.handles.lasting import is_transient
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.election.machine import ElectionMachine
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.map.machine import Flag as MapFlag
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.records import Kind, SessionOp, Type, decode_command, encode_answer
from quorate.router.session.calls import Call, CallKind
from quorate.router.session.denials import CREDENTIAL_WAIT_MS, DeniedLate, FinalDenial
from quorate.shards.frontends.api.errors import describe_error
from quorate.shards.frontends.etcd.wire.refusals import failure_of
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.router_driver import Driver, counter, lock, number, spread_map
from tests.helpers.router_model import ModelCluster

FILE = "/run/secrets/quorate"
ALL = ("node1:1", "node2:1", "node3:1")


class Secured:
    """A client of a cluster that knows tokens, and the content of the client's file."""

    def __init__(self, identity: str = FILE) -> None:
        self.cluster = ModelCluster()
        self.cluster.tokens = {"old"}
        self.file = "old"
        self.driver = Driver(self.cluster, addresses=ALL, token=self.read, identity=identity)

    def read(self, address: str) -> str:
        if not self.file:
            raise PermissionDenied("the file is empty")
        if self.file == "secret":
            raise FinalDenial("the token would travel in plaintext")
        return self.file

    def revoke(self, *valid: str) -> None:
        """Nodes refuse all tokens but these, one node after the other."""
        self.cluster.tokens = set(valid)
        for connection in list(self.cluster.connections):
            self.driver.at(self.driver.random.randint(0, 30), connection.refuse)


def test_a_new_token_in_the_file_ends_no_watch_no_lock_and_no_call_that_waits() -> None:
    secured = Secured()
    driver, users = secured.driver, spread_map("users")
    for name in "abcdefgh":
        driver.wait(driver.command(counter(name), CounterOp.ADD, [1]))
    held = driver.command(lock("l"), LockOp.ACQUIRE, [], deferred=True)
    driver.wait(held)
    waiting = driver.command(lock("l"), LockOp.ACQUIRE, [], deferred=True)
    watch = driver.core.watches.begin(driver.now_ms, users)
    driver.run(lambda: watch.is_live)
    for old, new in (("old", "new"), ("new", "newer")):
        secured.cluster.tokens = {old, new}
        secured.file = new
        driver.pass_ms(100)
        secured.revoke(new)
        calls = [driver.command(counter("a"), CounterOp.ADD, [1]) for _ in range(50)]
        driver.wait(*calls, limit_ms=3000)
        driver.pass_ms(10 * CREDENTIAL_WAIT_MS)
    assert number(driver, counter("a")) == 101
    key = encode_key("k")
    driver.wait(driver.command(users, MapOp.PUT, [key], encode_value(1), key=key))
    assert driver.core.watches.pop(watch) is not None
    assert not waiting.done and not driver.lost and driver.core.denied is None
    assert held.answer is not None
    driver.wait(driver.command(lock("l"), LockOp.RELEASE, [held.answer.revision]), waiting)


@pytest.mark.parametrize("content", ["old", ""])
def test_without_a_valid_token_calls_wait_for_the_stated_time_and_the_error_names_the_file(
    content: str,
) -> None:
    secured = Secured()
    driver = secured.driver
    driver.wait(driver.command(counter("a"), CounterOp.ADD, [1]))
    driver.pass_ms(30 * CREDENTIAL_WAIT_MS)
    secured.file, begun_ms = content, driver.now_ms
    secured.revoke("new")
    driver.run(lambda: driver.core.denied is not None)
    assert CREDENTIAL_WAIT_MS <= driver.now_ms - begun_ms < CREDENTIAL_WAIT_MS + 1500
    assert f"read from {FILE}, which had nothing valid for 3 s" in str(driver.core.denied)
    assert is_transient(driver.core.denied)
    assert not is_transient(PermissionDenied("no right"))
    driver.core.denied = None
    secured.file = "new"
    driver.wait(driver.command(counter("a"), CounterOp.ADD, [1]))


def test_many_refused_commands_get_their_errors_without_growing_pauses() -> None:
    cluster = ModelCluster()
    driver = Driver(cluster, addresses=ALL)
    driver.wait(driver.command(counter("a"), CounterOp.ADD, [1]))
    cluster.fault = lambda: "denied"
    calls = [driver.command(counter("a"), CounterOp.ADD, [1]) for _ in range(100)]
    for call in calls:
        call.is_alone = True  # The model refuses no batch.
    driver.run(lambda: all(call.done for call in calls), 5 * driver.core.settings.backoff_max_ms)
    assert {call.answer.code for call in calls} == {Code.DENIED}


def refuse_retry(cluster: ModelCluster, first: str, code: int, *, to_cancel: bytes = b"") -> None:
    """The next command has the fault ``first``, and its other copies are refused with ``code``."""
    serve, faults = cluster.operation, [first]

    def request(connection, number, group, record):
        command = decode_command(record) if record[0] == Kind.COMMAND else None
        if command is not None and command.type > Type.SYSTEM and not faults:
            connection.answer(number, encode_answer(code, 0))
        elif to_cancel and command and (command.type, command.op) == (Type.SESSION, SessionOp.CANCEL):
            connection.answer(number, to_cancel)
        else:
            serve(connection, number, group, record)

    cluster.operation, cluster.fault = request, lambda: faults.pop() if faults else None


@pytest.mark.parametrize("first", ["lost_before", "lost_after"])
@pytest.mark.parametrize(
    ("code", "error"), [(Code.DENIED, PermissionDenied), (Code.QUOTA, QuotaExceeded)], ids=["right", "quota"]
)
def test_a_refused_retry_fails_only_if_no_copy_took_effect(first: str, code: int, error: type) -> None:
    cluster = ModelCluster()
    driver = Driver(cluster, addresses=ALL)
    driver.wait(driver.command(counter("a"), CounterOp.ADD, [1]))
    refuse_retry(cluster, first, code)
    call = driver.command(counter("a"), CounterOp.ADD, [1])
    driver.run(lambda: call.done)
    expected = (type(None), 2) if first == "lost_after" else (error, 1)
    assert (type(call.error), number(driver, counter("a"))) == expected


@pytest.mark.parametrize("code", [Code.DENIED, Code.UNKNOWN_PRIMITIVE])
@pytest.mark.parametrize("is_deferred", [False, True])
def test_a_denial_says_if_its_call_may_have_taken_effect(code: int, is_deferred: bool) -> None:
    cluster = ModelCluster()
    driver, key = Driver(cluster, addresses=ALL), encode_key("k")
    driver.wait(driver.command(spread_map("m"), MapOp.PUT, [key], encode_value(1), key=key))
    refuse_retry(cluster, "lost_after", code, to_cancel=encode_answer(Code.FORGOTTEN, 99))
    call = driver.command(spread_map("m"), MapOp.PUT, [key], encode_value(2), key=key, deferred=is_deferred)
    driver.run(lambda: call.done)
    assert isinstance(call.error, PermissionDenied) and isinstance(call.error, OutcomeUnknown)


@pytest.mark.parametrize("code", [Code.DENIED, Code.QUOTA])
def test_a_refused_retry_of_a_count_for_the_session_has_an_unknown_outcome(code: int) -> None:
    cluster = ModelCluster()
    driver, key = Driver(cluster, addresses=ALL), encode_key("k")
    driver.wait(driver.command(spread_map("m"), MapOp.PUT, [key], encode_value(1), key=key))
    refuse_retry(cluster, "lost_after", code)
    args = [key, 1, True, 0, MapFlag.SESSION]
    call = driver.command(spread_map("m"), MapOp.INCREMENT_FOR, args, key=key, deferred=True)
    driver.run(lambda: call.done)
    assert isinstance(call.error, OutcomeUnknown)


def test_every_port_says_that_a_late_denial_is_ambiguous() -> None:
    error = DeniedLate("why")
    assert describe_error(error).items() >= {"kind": "PermissionDenied", "retry": Retry.AMBIGUOUS}.items()
    assert failure_of(error).code == Status.UNAVAILABLE
    assert next(code for kind, code in exits._EXIT_CODES if isinstance(error, kind)) == exits.UNKNOWN


def test_a_campaign_is_only_a_wait() -> None:
    call = Call(CallKind.COMMAND, ElectionMachine.TYPE, 1, b"", b"value")
    call.deferred = True
    assert call.is_only_a_wait


def test_a_client_that_was_never_served_or_has_no_file_learns_at_once_that_it_is_refused() -> None:
    stranger = Secured()
    stranger.file = "wrong"
    stranger.driver.run(lambda: stranger.driver.core.denied is not None, 1000)
    assert f"the token was revoked (read from {FILE})" in str(stranger.driver.core.denied)
    fixed = Secured(identity="")
    fixed.driver.wait(fixed.driver.command(counter("a"), CounterOp.ADD, [1]))
    fixed.revoke()
    fixed.driver.run(lambda: fixed.driver.core.denied is not None, 1000)
    assert str(fixed.driver.core.denied) == "the token was revoked"


def test_a_token_that_must_not_leave_the_machine_is_not_waited_for() -> None:
    secured = Secured()
    driver = secured.driver
    driver.wait(driver.command(counter("a"), CounterOp.ADD, [1]))
    secured.file = "secret"
    driver.cut()
    driver.run(lambda: driver.core.denied is not None, 1000)
    assert str(driver.core.denied) == "the token would travel in plaintext"
