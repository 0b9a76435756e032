"""How throughput grows with the number of nodes, if each has the same share of a core."""

from quorate.bench.harness.programs.extras import require

require(__name__, "hdrh", "bench")
