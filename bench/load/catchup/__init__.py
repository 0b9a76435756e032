"""What clients notice while a node catches up by snapshot."""

from quorate.bench.harness.programs.extras import require

require(__name__, "hdrh", "bench")
