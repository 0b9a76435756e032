"""How the cost of Quorate grows with its state and its load: ``python -m quorate.bench.growth``."""

from quorate.bench.harness.programs.extras import require

require(__name__, "hdrh", "bench")
