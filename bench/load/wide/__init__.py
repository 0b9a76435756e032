"""The parts of ``python -m quorate.bench.wide``.

``features.py`` lists what is timed, and ``subjects.py`` the primitives on which it runs. To time another
call, add a line to ``features.py``: both Python clients and the gRPC API then make it. Each interface turns a
feature into a *job*, which ``meter.py`` repeats and times.
"""

from quorate.bench.harness.program import require_module

require_module("wide", "matplotlib", "bench")
