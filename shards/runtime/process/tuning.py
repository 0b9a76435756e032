"""Settings of a process that does nothing but serve."""

from __future__ import annotations

import resource
from typing import Final

GC_THRESHOLDS: Final = (50_000, 50, 50)
"""They make collections rare, at the cost of memory."""


def raise_descriptor_limit() -> None:
    """Raises the soft limit on open files to the hard one."""
    limit, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
