"""Interpreter and OS settings for a process that runs nothing but a node."""

from __future__ import annotations

import gc
import resource
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

GC_THRESHOLDS: Final = (50_000, 50, 50)
"""Thresholds that make garbage collections rare. A process that sets them must also run
``collect_garbage``."""
SWITCH_INTERVAL_S: Final = 0.0005
"""The interpreter's thread switch interval. It bounds how long the disk sync thread waits for the GIL. The
default of 5 ms would show in the tail latency of writes."""
_OPEN_MAX: Final = 10_240
"""macOS reports no hard limit on open files, but may refuse a soft limit above this."""


def raise_descriptor_limit() -> None:
    """Raises the soft limit on open files to the hard limit."""
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft_limit != hard_limit:
        new_limit = max(soft_limit, _OPEN_MAX) if hard_limit == resource.RLIM_INFINITY else hard_limit
        resource.setrlimit(resource.RLIMIT_NOFILE, (new_limit, hard_limit))


@contextmanager
def tune_for_low_latency() -> Iterator[None]:
    """Tunes garbage collection and thread switching for low latency, during the block."""
    interval_s, thresholds = sys.getswitchinterval(), gc.get_threshold()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)
        gc.unfreeze()
        sys.setswitchinterval(interval_s)
