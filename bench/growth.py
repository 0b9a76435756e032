"""How the cost of Quorate grows with its state and its load, and what RocksDB's compactions cost.

``python -m quorate.bench.growth`` measures each section on new nodes, and prints tables. ``--report`` also
writes a page with plots, ``--json`` saves the results, and ``--read`` shows them again.

The sections are: state (disk, memory and restart time by the size of the state), bytes (written for each
put), snapshot (a node that catches up), compaction (each second of a load, and when RocksDB compacted), load
(latencies below the peak) and idle. The size section runs only if --only names it, and needs an hour and 10
GB of disk. It limits the nodes' memory with control groups, or with RLIMIT_DATA if it is not run as root.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from subprocess import SubprocessError
from typing import Final

from quorate.bench.harness.arguments import say
from quorate.bench.harness.program import EXIT_INTERRUPTED, EXPECTED_ERRORS, Program
from quorate.bench.load.growth import loads, size, state, written
from quorate.bench.load.growth.options import Options, add_options
from quorate.bench.load.growth.results import Growth, read_results, write_results
from quorate.bench.load.growth.shown import build_sections
from quorate.bench.load.scenario.reports import describe_run, publish
from quorate.primitives.exception_groups import first_leaf_error

SECTIONS: Final[dict[str, Callable[[Options], Iterator[object]]]] = {
    "state": state.measure,
    "bytes": written.measure,
    "snapshot": written.measure_snapshot,
    "compaction": loads.measure_compaction,
    "load": loads.measure_rates,
    "idle": loads.measure_idle,
    "size": size.measure,
}
"""Maps each section's name to the function that measures it. The function's results go into the
:class:`Growth` field of the same name."""


def main(argv: Sequence[str] | None = None) -> int:
    """Runs the command line and returns the exit code."""
    program = Program("growth", __doc__)
    add_options(program, SECTIONS)
    with program.running(argv, Options()) as options:
        try:
            growth, code = (read_results(options.read), 0) if options.read else _measure(options)
            description = f"How the cost of Quorate grows, on one host. {growth.product}."
            publish(
                "Growth",
                description,
                list(build_sections(growth)),
                growth,
                json=options.json,
                report=options.report,
            )
        except (OSError, ValueError) as error:
            say(f"{program.name}: {error}")
            return 2
    return code


def _measure(options: Options) -> tuple[Growth, int]:
    """Measures the selected sections. Returns the results and the exit code, which is 1 if a section
    failed."""
    growth, code = Growth(**describe_run("growth", options.data)), 0
    for name in options.only:
        try:
            for result in SECTIONS[name](options):
                getattr(growth, name).append(result)
                _save_partial_results(growth, options.json)
        except BaseException as error:
            cause = first_leaf_error(error)
            if isinstance(cause, KeyboardInterrupt):
                say(f"{name}: interrupted; these are the results so far")
                return growth, EXIT_INTERRUPTED
            if not isinstance(cause, (*EXPECTED_ERRORS, ValueError, SubprocessError)):
                raise
            code = 1
            say(f"{name}: not measured: {' '.join(str(cause).split()) or type(cause).__name__}")
    return growth, code


def _save_partial_results(growth: Growth, path: Path | None) -> None:
    try:
        if path is not None:
            write_results(growth, path)
    except OSError as error:
        say(f"not kept yet: {error}")  # The file is written again at the end.


if __name__ == "__main__":
    sys.exit(main())
