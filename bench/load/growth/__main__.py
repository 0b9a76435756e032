"""How the cost of Quorate grows with its state and its load, and what RocksDB's compactions cost.

``python -m quorate.bench.growth`` measures each section on new nodes, and prints tables. ``--report`` also
writes a page with plots, ``--json`` keeps the figures, and ``--read`` shows them again.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from subprocess import SubprocessError
from tempfile import gettempdir
from typing import Final

from quorate.bench.harness.programs.arguments import say
from quorate.bench.harness.programs.ending import FAILURES, INTERRUPTED, end_by_term
from quorate.bench.harness.programs.reports import publish
from quorate.bench.load.growth import loads, size, state, written
from quorate.bench.load.growth.options import Options, SectionFailed, parse
from quorate.bench.load.growth.results import Growth, read, write
from quorate.bench.load.growth.shown import sections
from quorate.bench.load.runs.machine import describe
from quorate.bench.load.runs.quorate_subject import product
from quorate.bench.load.runs.recording import first_cause

SECTIONS: Final[dict[str, Callable[[Options], Iterator[object]]]] = {
    "state": state.measure, "bytes": written.measure, "snapshot": written.measure_snapshot,
    "compaction": loads.measure_compaction, "load": loads.measure_rates, "idle": loads.measure_idle,
    "size": size.measure,
}
"""Each yields the items of the field of :class:`Growth` with its name."""


def main(given: Sequence[str] | None = None) -> int:
    """Runs the command line and returns the exit code."""
    options = parse(given, SECTIONS, __doc__)
    try:
        growth, code = (read(options.read), 0) if options.read else _measure(options)
        about = f"How the cost of Quorate grows, on one machine. {growth.product}."
        publish("Growth", about, list(sections(growth)), growth, options.json, options.report)
    except (OSError, ValueError) as error:
        sys.stderr.write(f"quorate.bench.growth: {error}\n")
        return 2
    except KeyboardInterrupt:
        sys.stderr.write("quorate.bench.growth: interrupted\n")
        return INTERRUPTED
    return code


def _measure(options: Options) -> tuple[Growth, int]:
    """Measures all sections. Returns the exit code, too: 1 if a section failed."""
    growth = Growth(
        began=datetime.now(UTC).isoformat(timespec="seconds"), product=product(),
        command=shlex.join(["python", "-m", "quorate.bench.growth", *sys.argv[1:]]),
        machine=describe(options.data or Path(gettempdir())),
    )
    code = 0
    for name in options.only:
        try:
            for one in SECTIONS[name](options):
                getattr(growth, name).append(one)
                _keep_so_far(growth, options.json)
        except BaseException as error:
            cause = first_cause(error)
            if isinstance(cause, KeyboardInterrupt):
                say(f"{name}: interrupted; these are the figures so far")
                return growth, INTERRUPTED
            if not isinstance(cause, (*FAILURES, SectionFailed, ValueError, SubprocessError)):
                raise
            code = 1
            say(f"{name}: not measured: {' '.join(str(cause).split()) or type(cause).__name__}")
    return growth, code


def _keep_so_far(growth: Growth, path: Path | None) -> None:
    try:
        if path is not None:
            write(growth, path)
    except OSError as error:
        say(f"not kept yet: {error}")  # The file is written again at the end.


if __name__ == "__main__":
    end_by_term()
    sys.exit(main())
