"""More load than a cluster can serve."""

from quorate.bench.harness.program import require

require("pressure", "hdrh", "bench")
