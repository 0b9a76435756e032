"""The latency of clients while a node catches up by snapshot."""

from quorate.bench.harness.program import require_module

require_module("catchup", "hdrh", "bench")
