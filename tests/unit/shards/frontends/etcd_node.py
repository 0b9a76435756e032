"""A node with the etcd API, in the test's process."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

import quorate
import quorate.blocking
from quorate.ops.nodes.new_tokens import new_token
from quorate.shards.frontends.etcd import gateway
from tests.helpers.audit_log import request_lines
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.ports import free_ports
from tests.helpers.waiting import GUARD_S, wait_until


class Node:
    """A node in this process."""

    def __init__(self, folder: Path, **more: Any) -> None:
        port, self.port = free_ports(2)
        self.url, self.audit = f"quorate://127.0.0.1:{port}", folder / "audit.log"
        self.replica = quorate.blocking.Replica(
            quorate.ReplicaConfig(
                name="n1",
                data=folder / "n1",
                listen=f"127.0.0.1:{port}",
                etcd=f"127.0.0.1:{self.port}",
                groups=1,
                audit=self.audit,
                **more,
            )
        )
        self.gateway: gateway.Gateway
        self.tokens: dict[str, str] = {}

    def client(self, token: str = "", **more: Any) -> EtcdClient:
        return EtcdClient(f"127.0.0.1:{self.port}", GUARD_S, token=token, **more)

    def page(self, path: str) -> tuple[int, str]:
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=GUARD_S)) as link:
            link.request("GET", path)
            answer = link.getresponse()
            return answer.status, answer.read().decode()

    def admin(self, operation: str, *arguments: Any) -> Any:
        with self.replica.client() as client:
            return client.admin(operation, *arguments)

    def add_user(self, name: str, role: str) -> str:
        """Returns the user's token."""
        self.admin("user-set", name, [role])
        self.tokens[name], kept = new_token(name)
        self.admin("token-add", *kept)
        return self.tokens[name]

    def lines(self) -> list[dict[str, Any]]:
        return request_lines(self.audit)


@contextmanager
def running(folder: Path, **more: Any) -> Iterator[Node]:
    node, run = Node(folder, **more), gateway.Gateway.run

    async def run_found(self: gateway.Gateway, listeners: Any) -> None:
        if not hasattr(node, "gateway"):  # Else this is a node that a test has started meanwhile.
            node.gateway = self
        await run(self, listeners)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gateway.Gateway, "run", run_found)
        patch.setattr(gateway, "SWEEP_INTERVAL_S", 0.02)
        with node.replica:
            node.replica.ready(timeout=GUARD_S)
            wait_until(node.gateway._ready.is_set)
            yield node
