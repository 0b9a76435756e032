"""All faults: importing this registers them."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.processes import faults_cluster, faults_machine, faults_network
from quorate.bench.verify.processes.faults import REGISTRY
from quorate.bench.verify.processes.stores import SLOW, has_fuse

__all__ = ["LOADED", "faults_cluster", "faults_machine", "faults_network"]

LOADED: Final = tuple(REGISTRY)
"""Names of all faults."""


def possible() -> list[str]:
    """Names of the faults that are possible on this computer."""
    return [name for name, kind in REGISTRY.items() if kind.STORE != SLOW or has_fuse()]
