"""Go's and Java's listings and watches, when a balancer serves a session's pings but refuses new streams."""

import shutil
import signal
import subprocess
from contextlib import ExitStack
from uuid import uuid4

import pytest

import quorate.testing
from tests.helpers.devprocess import free_port
from tests.helpers.pki import CLIENT, SERVER, Signed
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long("languages"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]


class Balancer:
    """nginx in front of one node. It refuses new streams while the file ``refusing`` exists."""

    def __init__(self, folder, stack):
        folder.mkdir()
        self.folder, self.stack, self.address = folder, stack, f"127.0.0.1:{free_port(1)}"
        self.refusing = folder / "refusing"

    def start(self, node, tls=None, status=503, method=""):
        paths = "".join(
            f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        )
        listen = f"listen {self.address} http2"
        if tls:
            listen += f""" ssl; ssl_certificate {tls.cert}; ssl_certificate_key {tls.key};
                ssl_client_certificate {tls.ca}; ssl_verify_client on"""
        (self.folder / "conf").write_text(f"""
            daemon off; user root; pid pid; error_log log notice; events {{}}
            http {{
                {paths} log_format short $status:$connection; access_log statuses short;
                client_body_timeout 1h; grpc_read_timeout 1h;
                server {{
                    {listen};
                    location ~ {method}$ {{
                        if (-f {self.refusing}) {{ return {status}; }}
                        grpc_pass grpc://{node.grpc_address};
                    }}
                    location / {{ grpc_pass grpc://{node.grpc_address}; }}
                }}
            }}""")
        command = ["nginx", "-e", "stderr", "-p", self.folder, "-c", "conf"]
        self.process = self.stack.enter_context(subprocess.Popen(command))
        self.stack.callback(self.process.terminate)
        wait_until((self.folder / "pid").exists)

    def drain(self, how):
        self.process.send_signal(how)
        wait_until(lambda: "gracefully shutting down" in (self.folder / "log").read_text())

    def refused_connections(self):
        return {line for line in (self.folder / "statuses").read_text().split() if line[:3] in ("400", "503")}

    def count(self, status):
        return (self.folder / "statuses").read_text().count(f"{status}:")


@pytest.fixture(scope="module")
def nodes():
    with quorate.testing.cluster(2, groups=1, grpc=True) as cluster:
        yield cluster.nodes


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
def balancers(tmp_path, stack):
    return Balancer(tmp_path / "first", stack), Balancer(tmp_path / "second", stack)


@pytest.fixture
def connect(command, balancers, tmp_path, stack):
    """Starts a program with both balancers in its URL. Returns a map with one entry, and a lock's grant."""

    def start(scheme="quorate", options=""):
        url = f"{scheme}+grpc://{','.join(balancer.address for balancer in balancers)}{options}"
        program = Program(command, url, launcher(tmp_path), int(GUARD_S))
        stack.callback(program.kill)
        entries = program.client("map", uuid4().hex)
        entries("put", "key", "value")
        return entries, program.client("lock", uuid4().hex)("acquire")

    return start


@pytest.mark.parametrize("is_same_node", [True, False])
def test_streams_leave_a_balancer_that_stops(nodes, balancers, connect, is_same_node):
    first, second = balancers
    first.start(nodes[0])
    entries, grant = connect()
    earlier = entries("watch")
    second.start(nodes[0 if is_same_node else 1])
    first.drain(signal.SIGQUIT)
    assert entries("items", first=True) == ["key", "value"]
    later = entries("watch")
    entries("put", "key", "changed")
    assert earlier("next")["value"] == later("next")["value"] == "changed"
    if not is_same_node:
        first.process.wait(GUARD_S)  # It exits once the session has moved away.
    assert grant("check") is True


@pytest.mark.parametrize("is_brief", [True, False])
def test_a_refusal_moves_no_session_if_it_is_brief_or_no_other_address_works(
    nodes, balancers, connect, is_brief
):
    first, second = balancers
    first.start(nodes[0])
    entries, grant = connect()
    if is_brief:
        second.start(nodes[1])
    first.refusing.touch()
    listing = entries.begin("items", first=True)
    wait_until(lambda: len(first.refused_connections()) >= (2 if is_brief else 7))
    first.refusing.unlink()
    assert listing.result(GUARD_S) == ["key", "value"]
    assert grant("remaining")
    assert not is_brief or not (second.folder / "statuses").read_text()


@pytest.mark.parametrize(
    ("method", "status", "times"),
    [
        *(("Watch", status, 2) for status in (400, 401, 403, 404, 408, 429, 500)),
        ("Open", 404, 12),  # That outlasts the time for which a client waits for new credentials.
    ],
)
def test_a_watch_that_has_worked_resumes_after_any_status_of_a_balancer(
    nodes, balancers, connect, method, status, times
):
    balancer = balancers[0]
    balancer.start(nodes[0])
    entries, _ = connect()
    event = entries("watch").begin("next")
    balancer.refusing.touch()
    balancer.process.terminate()
    balancer.process.wait()
    balancer.start(nodes[0], status=status, method=method)
    wait_until(lambda: balancer.count(status) >= times or event.done())
    balancer.refusing.unlink()
    entries("put", "key", "changed")
    assert event.result(GUARD_S)["value"] == "changed"


@pytest.mark.parametrize("is_late", [False, True])
def test_a_renewed_certificate_is_used_within_the_session(nodes, balancers, connect, tmp_path, is_late):
    balancer, old_ca, new_ca = balancers[0], Signed("old"), Signed("new")
    server = Signed("balancer", old_ca, [SERVER]).save(tmp_path / "server", old_ca.pem)
    client = Signed("alice", old_ca, [CLIENT]).save(tmp_path / "client", old_ca.pem)
    balancer.start(nodes[0], server)
    entries, grant = connect("quorates", f"?ca={client.ca}&cert={client.cert}&key={client.key}")
    server.ca.write_bytes(new_ca.pem)
    balancer.drain(signal.SIGHUP)
    if is_late:
        entries.begin("items", first=True)
        wait_until(balancer.refused_connections)
    Signed("alice", new_ca, [CLIENT]).save(tmp_path / "client", old_ca.pem)
    entries("get", "key")  # Its answer follows the GOAWAY on the old connection.
    assert entries("items", first=True) == ["key", "value"]
    assert grant("remaining")
    assert is_late or not balancer.refused_connections()
