"""Measures how throughput grows with the number of nodes when each node gets the same share of a CPU core."""

from quorate.bench.harness.program import require_module

require_module("scale", "hdrh", "bench")
