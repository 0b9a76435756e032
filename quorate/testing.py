"""Test programs against a real cluster: :func:`cluster`, and the fixtures of the pytest plugin.
:func:`machine` tests your own state machines without one."""

from __future__ import annotations

from quorate import _server

_server.require_server("quorate.testing")

from quorate.ops.testing.cluster import Cluster, Completion, Node, cluster  # noqa: E402
from quorate.ops.testing.machine import Caller, TestedMachine, machine  # noqa: E402

__all__ = ["Caller", "Cluster", "Completion", "Node", "TestedMachine", "cluster", "machine"]
