"""More load than a cluster can serve."""

from quorate.bench.harness.programs.extras import require

require(__name__, "hdrh", "bench")
