"""Nodes serve the gRPC API themselves."""

import socket
import ssl
import subprocess
import sys
from contextlib import ExitStack

import pytest

import quorate.testing
from quorate.ops.cli.app import run
from quorate.ops.cli.exits import Failure
from quorate.ops.nodes.config import build_settings
from quorate.ops.nodes.dev import create_certificates
from quorate.ops.nodes.issuing import create_client
from quorate.ops.nodes.options import Options
from quorate.ops.testing.cluster import Cluster
from tests.helpers.waiting import GUARD_S
from tests.languages.api import Api, Failed

pytestmark = pytest.mark.cluster
KEY, VALUE = b"ak", b"\x01"


def test_every_node_serves_calls_and_watches_of_a_group_with_one_replica():
    with quorate.testing.cluster(2, groups=1, replicas=1, grpc=True) as cluster:
        for node in cluster.nodes:
            with Api(node.grpc_address, "").open() as api:
                api.call("Map.Put", node.name, key=b"aa", value=VALUE)
                events = api.begin("Map.Watch", node.name)
                next(events)
                api.call("Map.Put", node.name, key=KEY, value=VALUE)
                assert next(one.result for one in events if one.HasField("result")).key == KEY


@pytest.mark.long("languages")
def test_a_node_that_stops_releases_nothing_and_one_without_a_majority_sends_programs_away():
    with quorate.testing.cluster(groups=1, grpc=True) as cluster:
        first, second, third = cluster.nodes
        with Api(first.grpc_address, "").open() as holder, Api(third.grpc_address, "").open() as rival:
            assert holder.call("Lock.Acquire", "lock")
            first.stop().wait()
            assert rival.call("Lock.TryAcquire", "lock") is None
            rival.open(timeout=2)
            second.kill()
            with pytest.raises(Failed, match="majority"):
                any(not rival.ping() for _ in range(100_000))


@pytest.mark.long("languages")
def test_callers_have_only_their_own_rights_at_nodes_with_and_without_a_replica(tmp_path):
    files = create_certificates(tmp_path, ["n1", "n2"])
    create_client(files.ca.parent, "guest", 1)
    (cert,), (key,) = tmp_path.rglob("n1.crt"), tmp_path.rglob("n1.key")
    cluster = Cluster(2, {"groups": 1, "replicas": 1, "tls-ca": str(files.ca)}, None, grpc=True)
    start, token = quorate.testing.Node.start, tmp_path / "token"

    def start_secured(node):
        node._options["tls-cert"] = str(cert.with_stem(node.name))
        node._options["tls-key"] = str(key.with_stem(node.name))
        return start(node)

    def administer(line):
        flags = f"--url {cluster.url} --tls-ca {files.ca} --tls-cert {files.cert} --tls-key {files.key}"
        assert run(f"{line} {flags}".split()) == 0

    def connect(node, secret):
        context = ssl.create_default_context(cafile=files.ca)
        context.load_cert_chain(files.cert.with_stem("guest"), files.key.with_stem("guest"))
        plain = socket.create_connection(node.grpc_address.split(":"), GUARD_S)
        return stack.enter_context(Api(context.wrap_socket(plain, server_hostname="127.0.0.1"), secret))

    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setattr(quorate.testing.Node, "start", start_secured)
        stack.enter_context(cluster)
        for line in (
            f"token create root --file {token}.root",
            "role set own write --prefix n",
            "user set bob own",
            f"token create bob --file {token}",
        ):
            administer(line)
        secret = token.read_text().strip()
        for node in cluster.nodes:
            api = connect(node, secret).open()
            api.call("Map.Put", node.name, key=b"aa", value=VALUE)
            events = api.begin("Map.Watch", node.name)
            next(events)
            api.call("Map.Put", node.name, key=KEY, value=VALUE)
            assert next(one.result for one in events if one.HasField("result")).key == KEY
            with pytest.raises(Failed, match="PermissionDenied"):
                api.call("Map.Put", "other", key=KEY, value=VALUE)
            for wrong in ("", secret + "a", "quorate_for_:root"):
                with pytest.raises(Failed, match="Unauthenticated"):
                    connect(node, wrong).open()
        administer(f"token revoke {secret.split('_')[1]} --token-file {token}.root")
        with pytest.raises(Failed, match="revoked"):
            list(api.pings)


def test_an_address_for_other_computers_needs_tls(tmp_path):
    with pytest.raises(Failure, match=r"--grpc .* not encrypted"):
        build_settings(Options(name="n1", data=str(tmp_path), listen="127.0.0.1:1", grpc="0.0.0.0:2"))


def test_a_node_without_the_port_loads_nothing_of_it(tmp_path):
    program = """
import socket, sys, trio
from quorate.ops.nodes import config, serve
async def served():
    print(*sys.modules, flush=True)
    scope.cancel()
async def main():
    options = config.Options(name="n1", data=sys.argv[1], listen=f"127.0.0.1:{port}", groups=1)
    with scope:
        await serve.run(config.build_settings(options), until_eof=False, served=served)
with socket.create_server(("127.0.0.1", 0)) as free:
    port, scope = free.getsockname()[1], trio.CancelScope()
trio.run(main)
"""
    loaded = subprocess.check_output([sys.executable, "-c", program, tmp_path / "n1"], text=True)
    assert "shards.node.node" in loaded
    optional = "frontends.api", "frontends.grpc", "frontends.etcd", "protobuf", "hypercorn"
    assert not [name for name in optional if name in loaded]
