"""Tests and measures the whole system. Each folder imports only the folders above it in this list:

- ``harness/``: starts processes, parses arguments and writes reports
- ``verify/``: simulators, faults on real processes, workloads and the checker
- ``load/``: benchmarks of Quorate and other systems

Each module beside them is a public program, ``python -m quorate.bench.NAME``. Its names are internal. See
``docs/develop/benchmarks.md`` and ``docs/develop/testing.md``.
"""
