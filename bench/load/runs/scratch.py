"""Moved to ``harness/``."""

from quorate.bench.harness.launcher import CODE, environment
from quorate.bench.harness.ports import free_node_port, free_port

__all__ = ["CODE", "environment", "free_node_port", "free_port"]
