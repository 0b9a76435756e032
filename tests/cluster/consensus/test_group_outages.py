"""The section "What works while a group is down" of the manual holds on five nodes.

One cluster serves all cells of a setting. n1 misses a deletion and a revocation, and restarts when only n3 is
left. Then n2 returns, which gives group 0 a quorum again. n4 and n5 stay down.
"""

import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection
from itertools import count

import pytest

import quorate
from quorate import blocking
from quorate.ops.cli import app
from quorate.primitives.wire.codec import decode_value, encode_key, encode_value
from quorate.router.slots import partition_of_key, slot_of_name
from quorate.shards.frontends.etcd.space import NAME
from quorate.shards.frontends.etcd.wire.refusals import CAUSE, TIMED_OUT
from tests.helpers.etcd_client import path_of, request_of
from tests.helpers.nodeprocess import Cluster
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import SECRET, Api, Failed, proxy

pytestmark = pytest.mark.cluster
SALT = bytes(range(16))
GROUPS, HEALTHY, DEAD = 5, 1, 4
SURVIVOR, RESTARTED = "n3", "n1"
OFFSETS = {"grpc": 200, "health": 205, HEALTHY: 300, DEAD: 305}
"""From a node's client port. Each of the two groups has a key space for the etcd API."""
SERVED = "served"
SHORT_S = 3
"""The timeout of a call that must fail."""


def is_served(kind, age, access, column):
    """The manual's rule. Only a node that has restarted without group 0 refuses, and only in a cluster with
    users. An old Python client knows the other nodes, and goes there."""
    refuses = access == "on" and column == "restart, group 0 is down"
    return not refuses or (kind, age) == ("Python", "old")


def group_of(namespace, name):
    return 1 + slot_of_name(SALT, namespace, name) % GROUPS


def name_in(group, prefix):
    return next(name for name in map(f"{prefix}{{}}".format, count()) if group_of("", name) == group)


def namespace_in(group):
    return next(space for space in map("space{}".format, count()) if group_of(space, NAME) == group)


COUNTERS = {group: name_in(group, "counter") for group in (HEALTHY, DEAD)}
KEPT, DELETED = name_in(DEAD, "kept"), name_in(DEAD, "deleted")
"""Maps whose names are in the dead group."""


class Nodes(Cluster):
    def __init__(self, folder):
        super().__init__(folder, free_port(10), GROUPS, count=5)

    def address(self, name, port):
        return f"127.0.0.1:{self._port(name) + OFFSETS[port]}"

    def serve(self, *names):
        for name in names:
            more = ["--grpc", self.address(name, "grpc"), "--health", self.address(name, "health")]
            for group in (HEALTHY, DEAD):
                more += ["--etcd", f"{self.address(name, group)}/{namespace_in(group)}"]
            self.start(name, more=more)

    def page(self, name, port="health", path="/readyz"):
        """Its status and text; 0 if the node does not listen yet."""
        with (
            suppress(ConnectionError),
            closing(HTTPConnection(self.address(name, port), timeout=GUARD_S)) as http,
        ):
            http.request("GET", path)
            answer = http.getresponse()
            return answer.status, answer.read().decode()
        return 0, ""

    def is_serving(self, name):
        """What gRPC's health service says."""
        with Api(self.address(name, "grpc"), "") as api:
            return unary(api, "/grpc.health.v1.Health/Check", b"") == b"\x08\x01"

    def administer(self, line):
        assert app.run([*line.split(), "--url", self.url(SURVIVOR)]) == 0


def unary(api, path, request):
    reply = api.grpc.replies[api.grpc.call(path, request, api.metadata)]
    api.socket.sendall(api.grpc.take())
    return api.receive(reply)


# The clients. Their calls return a result, or the text of the error.


class Python:
    def __init__(self, stack, nodes, name, token):
        self.client = stack.enter_context(blocking.connect(nodes.url(name), token=token or None))

    def write(self, group, seconds):
        return self._told(lambda: self.client.counter(COUNTERS[group]).add(1, timeout=seconds) and SERVED)

    def get(self, name, key, seconds):
        return self._told(lambda: self.client.map(name).get(key, timeout=seconds))

    @staticmethod
    def _told(call):
        try:
            return call()
        except (TimeoutError, quorate.QuorateError) as error:
            return str(error)


class Grpc:
    """Like gRPC's libraries, it connects again after its node has restarted."""

    def __init__(self, stack, address, token, *, has_session=True):
        """Calls without a session would share one client in the node, which is not new."""
        self._has_session = has_session
        self._connect = lambda: stack.enter_context(Api(address, token))
        self._api = self._connect()

    def call(self, seconds, call):
        for _ in range(2):
            api, own = self._api, self._api.metadata
            try:
                if self._has_session and not api.session:
                    api.open()
                api.metadata = [*own, (b"grpc-timeout", b"%dS" % seconds)]
                return call(api)
            except ConnectionError:
                self._api = self._connect()
            except Failed as failed:
                return f"{failed} {failed.trailers.get(CAUSE, b'').decode()}"
            finally:
                api.metadata = own
        raise AssertionError("the node closes a new connection")

    def write(self, group, seconds):
        return self.call(seconds, lambda api: api.call("Counter.Add", COUNTERS[group], n=1) and SERVED)

    def get(self, name, key, seconds):
        found = self.call(seconds, lambda api: api.call("Map.Get", name, key=encode_value(key)))
        return decode_value(found) if isinstance(found, bytes) else found


class Etcd:
    def __init__(self, stack, nodes, name, token):
        self._ports = {
            one: Grpc(stack, nodes.address(name, one), token, has_session=False) for one in (HEALTHY, DEAD)
        }

    def write(self, group, seconds):
        """The node has a timeout of its own."""
        put = partial(unary, path=path_of("Put"), request=request_of("Put", {"key": b"k"}))
        told = self._ports[group].call(GUARD_S, lambda api: put(api) and SERVED)
        assert told == SERVED or told.startswith("etcdserver: "), told
        assert group != DEAD or told == SERVED or told.startswith(TIMED_OUT), told
        return told


def grpc_at(stack, nodes, name, token):
    return Grpc(stack, nodes.address(name, "grpc"), token)


CLIENTS = {"Python": Python, "gRPC": grpc_at, "etcd API": Etcd}


def names(told, group):
    """Whether an error names the group."""
    return isinstance(told, str) and bool(re.search(rf"group {group}\b", told))


class Scene:
    """A cluster with its data, its users and its old clients."""

    def __init__(self, stack, nodes, access, kinds):
        self.stack, self.nodes, self.access, self.kinds = stack, nodes, access, kinds
        self.token = self.revoked = ""
        self.keys = {}
        """For each map, a key in the healthy group."""
        nodes.serve(*nodes.names)
        nodes.wait_until_ready(*nodes.names)
        nodes.administer("pause")
        with blocking.connect(nodes.url()) as client:
            self._check_layout(client.shard_map())
            for name in (KEPT, DELETED):
                client.map(name).put_many({f"k{number}": "value" for number in range(100)}, timeout=GUARD_S)
                self.keys[name] = self._healthy_key(client.admin("primitive-info", name)["partitions"])
            # Without a leader, a replica restarts from its stored state. It stores that to hash it.
            wait_until(lambda: client.status(hashes=True)["hashes_missing"] == [])
        if access == "on":
            self.token, self.revoked = self._new_user("root"), self._new_user("bob")
            nodes.administer(f"access on --token-file {nodes.data / 'root'}")
        self.old = {(kind, name): self.new(kind, name) for kind in kinds for name in (SURVIVOR, RESTARTED)}
        for (kind, _), client in self.old.items():
            assert [client.write(group, GUARD_S) for group in (HEALTHY, DEAD)] == [SERVED, SERVED]
            for name, key in self.keys.items() if kind != "etcd API" else ():
                assert client.get(name, key, GUARD_S) == "value"

    @staticmethod
    def _check_layout(shards):
        hosts = {group: {node for _, node in shards.groups[group].replicas} for group in (HEALTHY, 3, DEAD)}
        assert hosts == {HEALTHY: {1, 2, 3}, 3: {3, 4, 5}, DEAD: {1, 4, 5}}
        assert all(shards.group(slot_of_name(shards.salt, "", COUNTERS[one])) == one for one in COUNTERS)

    @staticmethod
    def _healthy_key(partitions):
        for key in map("k{}".format, range(100)):
            if partitions[partition_of_key(SALT, encode_key(key), len(partitions))]["group"] == HEALTHY:
                return key
        raise AssertionError(partitions)

    def _new_user(self, name):
        self.nodes.administer(f"user set {name} admin")
        self.nodes.administer(f"token create {name} --file {self.nodes.data / name}")
        return (self.nodes.data / name).read_text().strip()

    def new(self, kind, name, token=None):
        return CLIENTS[kind](self.stack, self.nodes, name, self.token if token is None else token)

    def withdraw(self):
        """Deletes a map, and revokes a token."""
        with blocking.connect(self.nodes.url(SURVIVOR), token=self.token or None) as client:
            client.map(DELETED).delete(timeout=GUARD_S)
        if self.revoked:
            root = self.nodes.data / "root"
            self.nodes.administer(f"token revoke {self.revoked.split('_')[1]} --token-file {root}")
            # A follower learns of a commit a little later, and its leader is about to be killed.
            wait_until(lambda: self.new("gRPC", SURVIVOR, self.revoked).write(HEALTHY, SHORT_S) != SERVED)

    def check(self, columns):
        """Checks all cells of some columns, each at its node. Calls that must time out wait together."""
        cells = [
            partial(self._check_cell, kind, age, column, name)
            for column, name in columns.items()
            for kind in self.kinds
            for age in ("old", "new")
        ]
        if self.revoked:
            cells += [partial(self._check_revoked, one, at) for one in self.kinds for at in columns.values()]
        with ThreadPoolExecutor(len(cells)) as pool:
            begun = {cell.args: pool.submit(cell) for cell in cells}
        failed = {cell: repr(one.exception()) for cell, one in begun.items() if one.exception()}
        assert not failed, "\n".join(f"{cell}: {why}" for cell, why in failed.items())

    def _check_cell(self, kind, age, column, name):
        client = self.old[kind, name] if age == "old" else self.new(kind, name)
        if not is_served(kind, age, self.access, column):
            assert names(told := client.write(HEALTHY, SHORT_S), 0), told
            return
        assert (told := client.write(HEALTHY, GUARD_S)) == SERVED, told
        if kind != "etcd API":
            assert (told := client.get(KEPT, self.keys[KEPT], GUARD_S)) == "value", told
            told = client.get(DELETED, self.keys[DELETED], SHORT_S)
            assert told is None or names(told, DEAD), told
        assert names(told := client.write(DEAD, SHORT_S), DEAD), told
        assert (told := client.write(HEALTHY, GUARD_S)) == SERVED, told

    def _check_revoked(self, kind, name):
        told = self.new(kind, name, self.revoked).write(HEALTHY, SHORT_S)
        assert names(told, 0) or re.search("not valid|invalid auth token", told), told


def check_sessions(scene):
    """Without group 0, a session keeps its lock until it needs a group that its node cannot reach."""
    lock = name_in(HEALTHY, "lock")
    with Api(scene.nodes.address(SURVIVOR, "grpc"), scene.token).open(timeout=5) as api:
        held = api.call("Lock.Acquire", lock).held
        first = api.ping(held)
        wait_until(lambda: api.ping(held).held_until[0] > first.clock + 11_000_000)  # Two timeouts.
        api.begin("Counter.Add", COUNTERS[DEAD], True, n=1)
        with pytest.raises(Failed, match=rf"majority.* group {DEAD}\b"):
            wait_until(lambda: not api.ping(held))


def check_proxy(scene):
    with (
        proxy(
            scene.nodes.url(SURVIVOR), **({"QUORATE_TOKEN": scene.token} if scene.token else {})
        ) as process,
        ExitStack() as stack,
    ):
        client = Grpc(stack, process.address, SECRET, has_session=False)
        assert client.write(HEALTHY, GUARD_S) == SERVED
        assert names(told := client.write(DEAD, SHORT_S), DEAD), told


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize(
    ("access", "kinds"), [("off", ["gRPC"]), ("off", CLIENTS), ("on", CLIENTS)], ids=["gRPC", "off", "on"]
)
def test_a_call_needs_only_its_own_groups(tmp_path, monkeypatch, access, kinds):
    monkeypatch.setenv("QUORATE_SALT", SALT.hex())
    nodes, is_whole = Nodes(tmp_path), kinds is CLIENTS
    with ExitStack() as stack:
        stack.callback(nodes.stop)
        scene = Scene(stack, nodes, access, kinds)
        nodes.kill(RESTARTED)
        scene.withdraw()
        nodes.kill("n2", "n4", "n5")

        systemd = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(f"\0quorate-test-{nodes.port}")
        with monkeypatch.context() as patch:
            patch.setenv("NOTIFY_SOCKET", f"@quorate-test-{nodes.port}")
            nodes.serve(RESTARTED)
        for name in (RESTARTED, SURVIVOR):
            wait_until(lambda name=name: "[-] groups: no leader in group 0" in nodes.page(name)[1])
            wait_until(lambda name=name: nodes.page(name, HEALTHY)[0] == 200)
        wait_until(lambda: nodes.is_serving(SURVIVOR) and nodes.is_serving(RESTARTED) == (access == "off"))
        scene.check({"group 0 is down": SURVIVOR, "restart, group 0 is down": RESTARTED})
        if is_whole:
            check_sessions(scene)
            check_proxy(scene)

        nodes.serve("n2")
        wait_until(lambda: nodes.page(SURVIVOR) == (200, "[!] groups: no leader in group 3\nready\n"))
        unready = 503, f"[-] groups: no leader in group {DEAD}\nnot ready\n"
        wait_until(lambda: nodes.page(RESTARTED) == unready, state=lambda: nodes.page(RESTARTED))
        wait_until(lambda: nodes.is_serving(SURVIVOR) and nodes.is_serving(RESTARTED))
        scene.check({"a data group is down": SURVIVOR, "restart, a data group is down": RESTARTED})
        assert [nodes.page(name, DEAD)[0] for name in (SURVIVOR, RESTARTED)] == [503, 503]
        systemd.settimeout(GUARD_S)
        wait_until(lambda: b"READY=1" in systemd.recv(4096))
        assert nodes.page(RESTARTED) == unready

        nodes.kill(RESTARTED, "n2")
        wait_until(lambda: nodes.page(SURVIVOR)[0] == 503 and not nodes.is_serving(SURVIVOR))
