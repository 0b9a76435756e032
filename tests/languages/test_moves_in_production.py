"""With default timeouts, a directly connected leader keeps its term when its node fails: with TLS and access
control, behind nginx, and on a database."""

from __future__ import annotations

import os
import re
import signal
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count

import pytest

import quorate.testing
from quorate import blocking
from quorate.ops.cli.app import run
from quorate.ops.nodes.dev import create_certificates
from quorate.ops.testing.cluster import Cluster
from quorate.shards.frontends.api.service import TIMEOUT_S
from tests.helpers.databases import a_cluster, a_server
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.waiting import GUARD_S, PAUSE_S, wait_until
from tests.languages.api import Api, Failed, clock
from tests.languages.balancer import needs_nginx, nginx
from tests.languages.histories.faults import struck
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java
from tests.languages.node_faults import PEERS_ONLY, failing, find_node, is_renewed

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]


class Secured:
    """Three nodes with TLS and access control. The user bob may write everything, and has a token."""

    def __init__(self, folder, stack):
        self.files = files = create_certificates(folder, ["n1", "n2", "n3"])
        self.token, root = folder / "bob.token", folder / "root.token"
        options = {"groups": 2, "tls-ca": str(files.ca), "machine": [PEERS_ONLY]}
        start = quorate.testing.Node.start

        def start_secured(node):
            node._options["tls-cert"] = str(files.cert.with_stem(node.name))
            node._options["tls-key"] = str(files.key.with_stem(node.name))
            return start(node)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(quorate.testing.Node, "start", start_secured)
            self.cluster = stack.enter_context(Cluster(3, options, folder / "nodes", grpc=True))
        tls = f"?ca={files.ca}&cert={files.cert}&key={files.key}"
        url = self.cluster.url.replace("quorate", "quorates") + tls
        self.grpc_url = f"{self.cluster.grpc_url.replace('quorate', 'quorates')}{tls}&token_file={self.token}"
        self.flags = f"--url {url}"
        self.administer(f"token create root --file {root}")
        self.flags += f" --token-file {root}"
        for line in ("role set own write", "user set bob own", f"token create bob --file {self.token}"):
            self.administer(line)
        self.python = stack.enter_context(blocking.connect(url, token=root))

    def administer(self, line):
        assert run(f"{line} {self.flags}".split()) == 0

    def take_right(self):
        """Bob may then write only names that begin with ``other``."""
        self.administer("role set own write --prefix other")
        self.administer("role set own none")


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def command(request, tmp_path_factory):
    return interpreter(request.param, tmp_path_factory.mktemp("program"))


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


@pytest.fixture
def start(command, tmp_path, stack):
    """Starts a program with a URL."""

    def start(url, timeout_s=TIMEOUT_S):
        program = Program(command, url, launcher(tmp_path), int(timeout_s))
        stack.callback(program.kill)
        return program

    return start


def with_tls(folder, stack):
    """Each setup returns its cluster, a Python client, the program's URL, and its balancer if it has one."""
    site = Secured(folder, stack)
    return site.cluster, site.python, site.grpc_url, None


def behind_nginx(folder, stack):
    nodes = quorate.testing.cluster(groups=2, machines=[PEERS_ONLY], grpc=True, directory=folder / "nodes")
    cluster = stack.enter_context(nodes)
    balancer = stack.enter_context(nginx(cluster, folder))
    return (
        cluster,
        stack.enter_context(cluster.blocking_client()),
        f"quorate+grpc://{balancer.address}",
        balancer,
    )


def with_tls_behind_nginx(folder, stack):
    site = Secured(folder, stack)
    lines = re.search(r"grpc_pass grpcs://[^`]*", (ROOT / "docs/reference/grpc.md").read_text())[0]
    lines = lines.replace("/etc/nginx/balancer", str(site.files.cert.with_suffix("")))
    balancer = stack.enter_context(
        nginx(site.cluster, folder, lambda text: re.sub("grpc_pass .*", lambda _: lines, text))
    )
    return site.cluster, site.python, f"quorate+grpc://{balancer.address}?token_file={site.token}", balancer


SETUPS = [with_tls, *(pytest.param(one, marks=needs_nginx) for one in (behind_nginx, with_tls_behind_nginx))]


@contextmanager
def calling(client):
    """The program makes each kind of call before, during and after the block. All calls must succeed."""
    counter, entries, lock, queue = (client(type, type) for type in ("counter", "map", "lock", "queue"))
    entries("put", "key", "0")
    watch, is_over = entries("watch"), threading.Event()

    def add(number):
        assert counter("increment") == number

    def put(number):
        entries("put", "key", str(number))
        assert entries("get", "key") == watch("next")["value"] == str(number)

    def list_entries(_):
        assert entries("items", first=True)[0] == "key"

    def hold(_):
        assert lock("acquire")("release") is True

    def pass_on(number):
        taking = queue.begin("take")
        queue("offer", str(number))
        assert taking.result(GUARD_S) == str(number)

    rounds = dict.fromkeys((add, put, list_entries, hold, pass_on), 0)

    def repeat(step):
        while not is_over.wait(0.01):
            step(rounds[step] + 1)
            rounds[step] += 1

    def await_more():
        before = dict(rounds)
        wait_until(lambda: all(rounds[step] > before[step] + 1 or one.done() for step, one in runs.items()))

    with ThreadPoolExecutor(len(rounds)) as threads:
        runs = {step: threads.submit(repeat, step) for step in rounds}
        try:
            await_more()
            yield
            await_more()
        finally:
            is_over.set()
    assert not {step.__name__: repr(one.exception()) for step, one in runs.items() if one.exception()}


def check_leads(term, python, fault):
    assert is_renewed(term, TIMEOUT_S), f"the term did not survive {fault}"
    assert term("check") is True
    assert python.election("leader").leadership().term == term.token


@pytest.mark.parametrize("setup", SETUPS)
def test_a_rolling_restart_fails_no_call_and_ends_no_term(setup, start, tmp_path, stack):
    cluster, python, url, _ = setup(tmp_path, stack)
    client = start(url).client
    term = client("election", "leader")("stand")
    with calling(client):
        with failing(cluster, None, "restart"):
            pass
        check_leads(term, python, "the restart")


@pytest.mark.parametrize("setup", SETUPS)
def test_a_leader_keeps_its_term_when_its_node_is_killed_frozen_or_cut_off(setup, start, tmp_path, stack):
    cluster, python, url, balancer = setup(tmp_path, stack)
    program = start(url)
    term = program.client("election", "leader")("stand")
    for how in ("kill", "freeze", "cut_off"):
        with failing(cluster, find_node(cluster, (balancer or program.process).pid), how):
            check_leads(term, python, how)
        check_leads(term, python, f"the end of {how}")


@needs_nginx
def test_a_session_that_the_hash_sends_to_another_node_fails_no_call(start, tmp_path, stack):
    """That happens when nginx uses a restarted node again. Here a file switches between two nodes."""
    switch = tmp_path / "switch"
    cluster = stack.enter_context(quorate.testing.cluster(2, groups=2, grpc=True))
    first, second = (f"grpc_pass grpc://{node.grpc_address};" for node in cluster.nodes)

    def change(text):
        return re.sub(
            "grpc_pass .*", f"if (-f {switch}) {{ {second} }} {first}", text[text.index("server {") :]
        )

    balancer = stack.enter_context(nginx(cluster, tmp_path, change))
    client = start(f"quorate+grpc://{balancer.address}").client
    term, taking = client("election", "leader")("stand"), client("queue", "idle").begin("take")
    with calling(client):
        for flip, node in [(switch.touch, cluster.nodes[1]), (switch.unlink, cluster.nodes[0])]:
            flip()
            wait_until(lambda node=node: find_node(cluster, balancer.pid) is node)
    client("queue", "idle")("offer", "element")
    assert taking.result(GUARD_S) == "element"
    check_leads(term, stack.enter_context(cluster.blocking_client()), "the moves")


def test_a_new_token_of_the_same_user_fails_no_call_and_ends_no_term(start, tmp_path, stack):
    site, new = Secured(tmp_path, stack), tmp_path / "new.token"
    client = start(site.grpc_url).client
    term, taking = client("election", "leader")("stand"), client("queue", "idle").begin("take")

    def list_holders():
        group = site.python.admin("primitive-info", "leader")["partitions"][0]["group"]
        return {one["id"] for one in site.python.admin("sessions", group, 0)["sessions"] if one["holdings"]}

    with calling(client):
        for _ in range(2):
            previous, before = site.token.read_text().split("_")[1], list_holders()
            site.administer(f"token create bob --file {new}")
            new.replace(site.token)
            wait_until(lambda before=before: list_holders() - before)
            site.administer(f"token revoke {previous}")
            check_leads(term, site.python, "the revocation")
    client("queue", "idle")("offer", "element")
    assert taking.result(GUARD_S) == "element"


def test_a_token_that_is_revoked_right_after_its_replacement_fails_no_call(start, tmp_path, stack):
    site, new = Secured(tmp_path, stack), tmp_path / "new.token"
    client = start(site.grpc_url).client
    term, taking = client("election", "leader")("stand"), client("queue", "idle").begin("take")
    with calling(client):
        for _ in range(5):
            previous = site.token.read_text().split("_")[1]
            site.administer(f"token create bob --file {new}")
            new.replace(site.token)
            site.administer(f"token revoke {previous}")
            check_leads(term, site.python, "the revocation")
    client("queue", "idle")("offer", "element")
    assert taking.result(GUARD_S) == "element"


def test_a_new_token_waits_for_the_reply_to_a_message(start, tmp_path, stack):
    site, new = Secured(tmp_path, stack), tmp_path / "new.token"
    member = stack.enter_context(site.python.group("workers").join("python"))
    sending = start(site.grpc_url).client("group", "workers").begin("send", "python", "question")
    message = member.receive()
    site.administer(f"token create bob --file {new}")
    new.replace(site.token)
    with pytest.raises(TimeoutError):  # Longer than a look at the file and the end of other calls take.
        sending.result(5)
    member.acknowledge(message, "answer")
    assert sending.result(GUARD_S)["value"] == "answer"


def test_a_token_that_is_revoked_just_before_its_replacement_ends_no_term(start, tmp_path, stack):
    site, new = Secured(tmp_path, stack), tmp_path / "new.token"
    term = start(site.grpc_url).client("election", "leader")("stand")
    previous = site.token.read_text().split("_")[1]
    site.administer(f"token create bob --file {new}")
    site.administer(f"token revoke {previous}")
    new.replace(site.token)
    check_leads(term, site.python, "the revocation")


def test_a_user_who_has_lost_the_right_to_a_lock_loses_the_lock_in_a_move(start, tmp_path, stack):
    """The right ends between two nodes, so only the new node can notice that."""
    site = Secured(tmp_path, stack)
    program = start(site.grpc_url, 2 * TIMEOUT_S)
    grant = program.client("lock", "lock")("acquire")
    node = find_node(site.cluster, program.process.pid)
    with struck(program.process.pid, "freeze"):
        node.kill()
        site.take_right()
    site.python.lock("lock").acquire(timeout=GUARD_S)
    assert not grant("remaining")
    assert program.client("lock", "other")("acquire")("remaining")


def test_a_user_who_has_lost_the_right_to_a_lock_gains_nothing_by_moving_all_the_time(tmp_path, stack):
    """Each generation has a new id, whose rights no node has checked yet."""
    site, secret = Secured(tmp_path, stack), os.urandom(32)
    context = ssl.create_default_context(cafile=site.files.ca)
    context.load_cert_chain(site.files.cert, site.files.key)
    generations, promises = count(), []

    def move(*claims):
        generation = next(generations)
        plain = socket.create_connection(site.cluster.nodes[generation % 3].grpc_address.split(":"), GUARD_S)
        api = Api(context.wrap_socket(plain, server_hostname="127.0.0.1"), site.token.read_text().strip())
        return stack.enter_context(api).open(TIMEOUT_S, secret=secret, generation=generation, claims=claims)

    def move_or_lose():
        with suppress(Failed), move({"held": grant.held, "ticket": grant.ticket}) as api:
            for _ in range(10):  # Promises leave the grant out until its group has answered.
                promises.extend(api.ping(grant.held).held_until)
                time.sleep(PAUSE_S)
        return site.python.lock("lock").try_acquire()

    grant = move().call("Lock.Acquire", "lock")
    wait_until(lambda: move_or_lose() or promises)
    assert promises[0] > clock()
    site.take_right()
    wait_until(move_or_lose)
    assert max(promises) < clock()


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP], ids=lambda how: how.name)
def test_a_leader_keeps_its_term_when_a_standby_takes_the_database_over(how, start, tmp_path, stack):
    cluster = stack.enter_context(a_cluster(stack.enter_context(a_server()).url, tmp_path))
    port = free_port(2)
    addresses = [f"127.0.0.1:{port + number}" for number in range(2)]
    for number, address in enumerate(addresses):
        cluster.start(number, "--grpc", address)
    term = start(f"quorate+grpc://{','.join(addresses)}").client("election", "leader")("stand")
    cluster.running[0].process.send_signal(how)
    assert cluster.active(besides=0) == 1
    with blocking.connect(f"quorate://{cluster.addresses[1]}") as python:
        check_leads(term, python, how.name)
