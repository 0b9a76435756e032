"""A Go or Java client follows its cluster through a restore, but never continues on another cluster."""

import os
import signal
from contextlib import ExitStack

import pytest

import quorate.testing
from tests.helpers.devprocess import free_port
from tests.helpers.restored_nodes import run, serve
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]


class Place:
    """The addresses at which one single node after another serves."""

    def __init__(self, folder, stack):
        self.folder, self.stack, self.port, self.node = folder, stack, free_port(2), None
        self.url, self.grpc = f"quorate://127.0.0.1:{self.port}", f"127.0.0.1:{self.port + 1}"

    def start(self, data):
        self.node = serve(self.folder / data, self.port, "--grpc", self.grpc, "--groups", "1")
        self.stack.callback(self.node.end)

    def kill(self):
        self.node.end(signal.SIGKILL)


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
def place(tmp_path, stack):
    started = Place(tmp_path, stack)
    started.start("own")
    return started


@pytest.fixture
def connect(command, tmp_path, stack):
    def start(url):
        program = Program(command, url, launcher(tmp_path), int(GUARD_S))
        stack.callback(program.kill)
        return program

    return start


@pytest.fixture(params=["node", "host name", "proxy", "restarted proxy"])
def way(request):
    return request.param


@pytest.fixture
def program(connect, place, way):
    address = place.grpc.replace("127.0.0.1", "localhost") if way == "host name" else place.grpc
    return connect(place.url if "proxy" in way else f"quorate+grpc://{address}")


def replace(place, program, way, data):
    place.kill()
    if way == "restarted proxy":
        os.kill(program.proxy_pid, signal.SIGKILL)
    place.start(data)


def failure(answer):
    error = answer.exception(GUARD_S)
    return error and (error.kind, error.retry)


def test_calls_and_streams_fail_on_another_cluster_and_grants_are_lost(place, program, way):
    entries, lock = program.client("map", "entries"), program.client("lock", "lock")
    grant, event = lock("acquire"), entries("watch").begin("next")
    replace(place, program, way, "other")
    assert failure(event) == ("ClusterMismatch", "never")
    for answer in (
        entries.begin("get", "key"),
        entries.begin("put", "key", "value"),
        entries.begin("items", first=True),
        entries.begin("watch", first=True),
        lock.begin("acquire"),
    ):
        assert failure(answer) == ("ClusterMismatch", "never")
    wait_until(lambda: not grant("remaining"), seconds=GUARD_S / 4)


def test_a_first_watch_at_a_proxy_does_not_begin_on_another_cluster(place, connect):
    entries = connect(place.url).client("map", "entries")
    entries("put", "key", "value")
    place.kill()
    place.start("other")
    assert failure(entries.begin("watch", first=True)) == ("ClusterMismatch", "never")


def test_a_client_continues_on_a_restored_cluster_and_never_returns(place, program, way, tmp_path):
    entries = program.client("map", "entries")
    entries("put", "key", "saved")
    run("snapshot", "save", str(tmp_path / "backup"), url=place.url)
    entries("put", "key", "lost")
    run("snapshot", "restore", "--lock-wait=0", str(tmp_path / "backup"), str(tmp_path / "new"), "--name=n1")
    replace(place, program, way, "new")
    assert entries("get", "key") == "saved"
    replace(place, program, way, "own")
    assert failure(entries.begin("get", "key")) == ("ClusterMismatch", "never")


def test_one_address_of_another_cluster_is_only_an_outage(place, connect, tmp_path, stack):
    inherited = Place(tmp_path, stack)
    entries = connect(f"quorate+grpc://{place.grpc},{inherited.grpc}").client("map", "entries")
    entries("put", "key", "own")
    inherited.start("other")
    place.kill()
    assert failure(entries.begin("get", "key", limit=2))[0] == "TimedOut"
    place.start("own")
    assert entries("get", "key") == "own"


def test_a_client_prefers_its_cluster_to_a_restored_copy(connect, tmp_path, stack):
    cluster = stack.enter_context(quorate.testing.cluster(groups=1, grpc=True))
    stale = Place(tmp_path, stack)
    entries = connect(f"{cluster.grpc_url},{stale.grpc}").client("map", "entries")
    entries("put", "key", "saved")
    run("snapshot", "save", str(tmp_path / "backup"), url=cluster.url)
    entries("put", "key", "newer")
    run("snapshot", "restore", "--lock-wait=0", str(tmp_path / "backup"), str(tmp_path / "new"), "--name=n1")
    stale.start("new")
    for node in cluster.nodes * 2:
        node.stop().wait()
        assert entries("get", "key") == "newer"
        node.start().wait()
    for node in cluster.nodes:
        node.kill()
    assert entries("get", "key") == "saved"
