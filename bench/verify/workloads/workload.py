"""The base class of workloads."""

from __future__ import annotations

from typing import ClassVar, Final

from quorate.bench.verify.workloads.runtime import Runtime
from quorate.router.client.openers import Openers

LIMITS_MS: Final = (None, None, None, 200, 2000)
"""Timeouts of calls; None: no limit."""


class Workload:
    """One kind of use of a cluster, shared by all its callers.

    It remembers the results of its calls, and judges them at the end. It reaches the clock, randomness and
    the cluster only through what it is given, so the same code runs in simulations and on real clusters.
    """

    NAME: ClassVar[str]
    IS_RECORDED: ClassVar[bool] = False
    """Whether its calls are recorded for the checker: a recorded workload must change its objects only by
    operations that the checker knows."""
    IS_DRAWN: ClassVar[bool] = True
    """Whether a seed may draw it; otherwise a simulation runs it only by name. Each further workload to draw
    from changes the runs of all seeds."""

    def __init__(self, name: str = "") -> None:
        self.name = name
        """Of its object; if it uses several, the others' names continue it with ``/``."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        """Makes one call, or a few that belong together."""
        raise NotImplementedError

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """Reads the outcome and judges it, after all callers have ended and all faults are healed. Raises
        HistoryViolation."""
        raise NotImplementedError

    def died(self, client: Openers) -> None:
        """The client's process has died, and everything it held is void."""


class ScriptedWorkload(Workload):
    """Runs a short script in each turn, on an object that few turns share. Only the checker judges it."""

    IS_RECORDED = True
    IS_DRAWN = False

    def __init__(self, name: str = "") -> None:
        super().__init__(name or self.NAME)
        self._turns = 0

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """The scripts have read their objects already."""
