"""Moved to ``harness/arguments.py``."""

from quorate.bench.harness.arguments import seeds

__all__ = ["seeds"]
