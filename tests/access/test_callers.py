"""Every way in knows who calls, until when, and what the caller may do."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest

from quorate.shards.frontends.grpc.wire.status import Status
from tests.access.sites import BUSY, FILLER, FULL, GUEST, MEMBER, OTHER, SHOP, queue_of
from tests.access.table import COLUMNS, ENDINGS, QUOTAS, rule, way_of
from tests.access.way import CLOSED, Caller, Refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

SIDE_BY_SIDE = 6
LIFETIME_S = 3
"""Of a token that is to expire. A cell that is not ready by then begins again with twice as much."""


def refusal(call, *arguments):
    """Makes a call that must be refused. It gets its own thread, because a broken pipe stays in the thread's
    OpenSSL errors, and would fail the next read of a healthy socket (CPython's issue 148594)."""
    with pytest.raises(Refused) as caught, ThreadPoolExecutor(1) as thread:
        thread.submit(call, *arguments).result()
    return caught.value


def assert_all_is_refused(way, statuses, namespace=SHOP, **login):
    """Tries each kind of use on a new connection. None may change the cell's key."""
    uses = ["read", "write", "call", "watch"]
    if way.caller.wait is not Caller.wait:
        uses.append("wait")
    way.store(b"before", namespace)
    for use in uses:
        refused = refusal(getattr(way.connect(namespace=namespace, **login), use))
        assert refused.status in statuses, (use, refused)
    assert way.stored(namespace) == b"before"


def assert_served(way):
    caller = way.connect()
    caller.write()
    caller.call()
    assert caller.read()


def audited(way, **fields):
    """Waits for the lines of the audit logs that have these fields, and are refusals."""

    def lines():
        return [one for one in way.site.audit() if one.items() >= {"outcome": "refused", **fields}.items()]

    def others():
        return fields, [one for one in way.site.audit() if one["outcome"] == "refused"][-5:]

    wait_until(lines, state=others)
    return lines()


def assert_names_the_caller(way, lines):
    """A node that a client did not connect to also names the node or standby in between."""
    for line in lines:
        assert line["address"] == way.source, line
        assert ("via" in line) == (line["node"] != way.node.name), line


# --- Who calls ----------------------------------------------------------------------------------------------


@rule("no-token")
def test_a_client_without_a_token_is_refused(way):
    assert_all_is_refused(way, way.logged_out, token="")
    assert_all_is_refused(way, way.logged_out | way.forbidden, token="", certificate=GUEST)
    assert_served(way)


@rule("wrong-secret")
def test_a_wrong_secret_is_refused_before_and_after_the_right_one(way):
    token = way.user.token
    wrong = token[:-1] + ("a" if token[-1] != "a" else "b")
    assert_all_is_refused(way, way.logged_out, token=wrong)
    assert_served(way)
    assert_all_is_refused(way, way.logged_out, token=wrong)
    for text in (token[:-1], token + "a", f"quorate_for_{way.user.token_id}:{way.user.name}"):
        assert refusal(way.connect(token=text).read).status in way.logged_out
    assert refusal(way.connect(token=wrong, certificate="root").read).status in way.logged_out


# --- Until when ---------------------------------------------------------------------------------------------


def begin_calls(way, threads):
    caller = way.connect()
    caller.call()
    return lambda: wait_until(caller.call)


def begin_watch(way, threads):
    events = way.connect().watch()
    way.store()
    next(events)

    def finish():
        deadline = time.monotonic() + GUARD_S
        for _ in events:  # Only the dashboard has news while nothing is written.
            assert time.monotonic() < deadline, "the watch goes on"

    return finish


def begin_wait(way, threads):
    is_waiting = way.block()
    waiting = threads.submit(way.connect().wait)
    wait_until(lambda: waiting.done() or is_waiting())
    if waiting.done():
        raise AssertionError(f"the call does not wait: {waiting.result()}")
    return waiting.result


USES = {"call": begin_calls, "watch": begin_watch, "wait": begin_wait}
"""Each begins a use, and returns a function that goes on with it until it raises Refused."""


def end_a_use(cell, sites, lifetime_s=LIFETIME_S):
    cause, _, use = cell.rule.rpartition("-")
    with (
        ThreadPoolExecutor(1) as threads,
        way_of(cell, sites, lifetime_s=lifetime_s if cause == "expiry" else None) as way,
    ):
        way.store()
        try:
            finish = USES[use](way, threads)
        except Refused:
            if time.time() < way.user.expires_s or lifetime_s > GUARD_S:
                raise
            return end_a_use(cell, sites, 2 * lifetime_s)
        if cause == "revocation":
            way.site.admin("token-revoke", way.user.token_id)
        elif cause == "lost-right":
            # A wait needs more than the right to read.
            way.site.admin("user-set", way.user.name, [way.site.reader()] if use == "wait" else [])
        statuses = way.forbidden if cause == "lost-right" else way.logged_out
        ended = refusal(finish)
        assert ended.status in statuses | way.cut_off(cause, use), ended
        assert cause != "expiry" or time.time() >= way.user.expires_s
        if cause == "lost-right":
            way.site.admin("user-set", way.user.name, [])
        way.site.settle()
        assert_all_is_refused(way, statuses)
    return None


def revoke_a_certificate(cell, sites):
    with way_of(cell, sites, has_token=False) as way:
        way.store()
        uses = begin_calls(way, None), begin_watch(way, None)
        way.site.revoke_certificate(way.user.name)
        for finish in uses:
            refusal(finish)
        assert_all_is_refused(way, way.logged_out | way.forbidden | {CLOSED})


def end_a_take(cell, sites, cause, lifetime_s=LIFETIME_S):
    """The caller sends no keepalives, so its session must last until after the cause."""
    user = {"expiry": {"lifetime_s": lifetime_s}, "certificate": {"has_token": False}}.get(cause, {})
    with ThreadPoolExecutor(1) as threads, way_of(cell, sites, **user) as way:
        queue = way.site.root.queue(queue_of(way.name), namespace=SHOP)
        queue.poll()
        taking = threads.submit(way.connect().take, lifetime_s + LIFETIME_S)
        wait_until(lambda: taking.done() or has_taker(way))
        if taking.done() and lifetime_s < GUARD_S / 2:  # Its token or session has run out on a busy host.
            return end_a_take(cell, sites, cause, 2 * lifetime_s)
        assert not taking.done(), taking.result()
        if cause == "revocation":
            way.site.admin("token-revoke", way.user.token_id)
        elif cause == "lost-right":
            way.site.admin("user-set", way.user.name, [way.site.reader()])
        elif cause == "certificate":
            way.site.revoke_certificate(way.user.name)
        refusal(taking.result)
        way.site.settle()
        queue.offer(cause)
        assert queue.take(timeout=GUARD_S) == cause
    return None


def has_taker(way):
    """Whether a session waits at the cell's queue. Each site has one data group."""
    admin = way.site.admin
    for session in admin("sessions", 1, 0)["sessions"]:
        held = admin("held", 1, bytes.fromhex(session["id"])) if session["waiting"] else []
        if any(one["name"] == [SHOP, queue_of(way.name)] for one in held):
            return True
    return False


def end_takes(cell, sites):
    causes = "expiry", "revocation", "lost-right", "certificate"
    with ThreadPoolExecutor(len(causes)) as threads:
        list(threads.map(partial(end_a_take, cell, sites), causes))


@pytest.fixture(scope="module")
def endings(request, sites):
    """The futures of the chosen cells in which something ends. These mostly wait, so they run together."""
    works = dict.fromkeys(ENDINGS, end_a_use)
    works |= {"revoked-certificate": revoke_a_certificate, "ended-take": end_takes}
    items = [item for item in request.session.items if item.path == request.path]
    cells = [item.callspec.params["cell"] for item in items if "endings" in item.fixturenames]
    for cell in cells:
        with suppress(pytest.skip.Exception):  # Without PostgreSQL, only its own cells are skipped.
            sites.get(COLUMNS[cell.column].site)
    with ThreadPoolExecutor(SIDE_BY_SIDE) as threads:
        yield {cell: threads.submit(works[cell.rule], cell, sites) for cell in cells}
        threads.shutdown(cancel_futures=True)


@rule(*ENDINGS)
def test_what_is_open_ends_with_an_error_when_the_token_or_the_right_ends(cell, endings):
    endings[cell].result()


@rule("revoked-certificate")
def test_a_revoked_certificate_ends_its_calls_and_watches(cell, endings):
    endings[cell].result()


@rule("ended-take")
def test_a_take_whose_caller_is_refused_swallows_no_element(cell, endings):
    endings[cell].result()


# --- What the caller may do ---------------------------------------------------------------------------------


@rule("namespaces")
def test_a_name_in_one_namespace_is_unknown_in_another(cell, sites):
    with way_of(cell, sites, "admin") as way:
        way.store(namespace=OTHER)
        assert way.connect(namespace=OTHER).read()
        assert not way.connect(namespace=SHOP).read()
        way.connect(namespace=SHOP).write(b"new")
        assert way.stored(OTHER) == b"0"


@rule("namespace-rights")
def test_a_right_for_one_namespace_opens_no_other(cell, sites):
    with way_of(cell, sites, MEMBER) as way:
        assert_all_is_refused(way, way.forbidden, OTHER)


@rule("audit-login")
def test_the_audit_log_names_the_address_and_the_certificate_of_a_refused_login(way):
    name, wrong = f"{GUEST}-of-{way.name}", way.user.token + "a"
    way.site.certify(name)
    refusal(way.connect(token=wrong).read)
    assert_names_the_caller(way, audited(way, address=way.source))
    refusal(way.connect(token="", certificate=name).read)
    assert_names_the_caller(way, audited(way, user=name))
    assert way.user.token.rpartition("_")[2] not in str(way.site.audit())


@rule("audit-call")
def test_the_audit_log_names_the_user_and_the_address_of_a_refused_call(cell, sites):
    with way_of(cell, sites, MEMBER) as way:
        way.store(namespace=OTHER)
        caller = way.connect(namespace=OTHER)
        for call in (caller.write, caller.read, caller.watch):
            refusal(call)
        assert_names_the_caller(way, audited(way, user=way.user.name))


@rule("oversized")
def test_oversized_input_is_refused_and_harms_nobody(way):
    way.store(b"before")
    errors = way.site.errors()
    for size in (1_600_000, 8 << 20):  # Above the limit of a value, and above that of a message.
        refused = refusal(way.connect().write, b"a" * size)
        assert refused.status in (Status.INVALID_ARGUMENT, Status.RESOURCE_EXHAUSTED, CLOSED), refused
    assert way.stored() == b"before"
    assert_served(way)
    assert way.site.errors() == errors


@rule("nested")
def test_deeply_nested_input_is_refused_and_harms_nobody(way):
    way.store()
    errors = way.site.errors()
    for send in way.connect().nested():
        refused = refusal(send)
        assert refused.status == Status.INVALID_ARGUMENT or "unmarshalling" in refused.text, refused
    assert_served(way)
    assert way.site.errors() == errors


@rule(*QUOTAS)
def test_a_quota_refuses_the_call_and_the_audit_log_says_so(cell, way):
    """It is the last test of its file, so that the nodes have had time to count."""
    namespace, use, kind = {
        "quota-keys": (FULL, "write", "keys"),
        "quota-watches": (BUSY, "watch", "watches"),
        "quota-waits": (BUSY, "wait", "waiting calls"),
    }[cell.rule]
    way.name = FILLER
    way.block(BUSY)
    way.site.wait_for_quotas()
    caller = way.connect(namespace=namespace)
    refused = refusal(caller.write, b"larger") if use == "write" else refusal(getattr(caller, use))
    assert refused.status in {Status.RESOURCE_EXHAUSTED} | way.cut_off("quota", use), refused
    assert caller.read()
    lines = audited(way, operation="quota", user=way.user.name)
    assert_names_the_caller(way, lines)
    assert any(f"{namespace!r} has reached its quota of 1 {kind}" in line["reason"] for line in lines), lines
