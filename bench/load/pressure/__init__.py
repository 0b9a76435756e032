"""Measures a cluster under more load than it can serve."""

from quorate.bench.harness.program import require_module

require_module("pressure", "hdrh", "bench")
