"""Moved to ``harness/``."""

from quorate.bench.harness.ports import free_ports

__all__ = ["free_ports"]
