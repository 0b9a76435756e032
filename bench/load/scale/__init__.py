"""How throughput grows with the number of nodes, if each has the same share of a core."""

from quorate.bench.harness.program import require_module

require_module("scale", "hdrh", "bench")
