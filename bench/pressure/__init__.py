"""More load than a cluster can serve."""

from quorate.bench.programs.extras import require

require(__name__, "hdrh", "bench")
