"""A program in a simulated story that calls all three APIs."""

from functools import partial

import pytest
import trio

from quorate.router.client.client import attach
from quorate.router.links.link import SocketLink
from quorate.shards.frontends.etcd.wire.messages import decode
from tests.helpers import etcd_client
from tests.helpers.grpcclient import GrpcClient
from tests.languages import api

GRPC, ETCD = 7402, 7403
PORTS = {"grpc": ("0.0.0.0", GRPC), "etcd": ((("0.0.0.0", ETCD), ""),)}
"""The nodes' settings."""


class Ended(Exception):
    """A call has ended with an error. The arguments are its status and its text."""


class Reader:
    """A program with a Python client, which can also call one node's gRPC and etcd APIs."""

    def __init__(self, story, client, node):
        self.client, self.node, self.host = client, node, story.processes[client].host
        self.story = story
        self.start, self.election = story.tasks.start_soon, client.election("election")

    async def call(self, port, path, request, parse, is_end=True):
        link = SocketLink(await self.host.dial(f"n{self.node}", port), self.host, start=self.start)
        grpc = GrpcClient()
        number = grpc.begin(path)
        grpc.send(number, request, is_end=is_end)
        reply = grpc.replies[number]
        while reply.status is None:
            if data := grpc.take():
                link.send(data)
            grpc.receive(await link.receive())
            while reply.messages:
                yield parse(reply.messages.pop(0))
        if reply.status:
            raise Ended(reply.status, reply.text)

    def grpc(self, method, **fields):
        request = api.message(method, "Request")(**fields).SerializeToString()
        return self.call(GRPC, api.path_of(method), request, api.message(method, "Response").FromString)

    def etcd(self, method, **fields):
        path, request = etcd_client.path_of(method), etcd_client.request_of(method, fields)
        return self.call(ETCD, path, request, partial(decode, f"{method}Response"), method != "Watch")


@pytest.fixture(autouse=True)
def simulated_clock(monkeypatch):
    """The clients inside a node's APIs would otherwise time their retries by the host's clock."""
    monkeypatch.setitem(attach.__kwdefaults__, "clock", lambda: round(trio.current_time() * 1000))
