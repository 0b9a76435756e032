"""Where the processor time of one write goes, step by step: ``python -m quorate.bench.budget``."""

from quorate.bench.harness.programs.extras import require

require(__name__, "hdrh", "bench")
