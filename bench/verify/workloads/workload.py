"""The base class of workloads."""

from __future__ import annotations

from typing import ClassVar, Final

from quorate.bench.verify.workloads.runtime import Runtime
from quorate.router.client.openers import Openers

LIMITS_MS: Final = (None, None, None, 200, 2000)
"""The timeouts that calls choose from at random. None means no timeout."""


class Workload:
    """A pattern of calls on a cluster. All callers share one instance.

    A workload remembers the results of its calls, and judges them at the end. It accesses the clock,
    randomness and the cluster only through its ``client`` and ``runtime`` arguments, so the same code runs in
    simulations and on real clusters.
    """

    NAME: ClassVar[str]
    IS_RECORDED: ClassVar[bool] = False
    """Whether the workload's calls are recorded for the history checker. A recorded workload must change its
    objects only with operations that the checker supports."""
    IS_DRAWN: ClassVar[bool] = True
    """Whether a seed may choose this workload at random. If False, a simulation runs it only when asked by
    name. Adding a workload to the random choice changes the runs of all seeds."""
    KEEPS_OBJECT: ClassVar[bool] = False
    """Whether a run on real processes uses one object throughout, instead of a new one every few seconds."""

    def __init__(self, name: str = "") -> None:
        self.name = name
        """The name of the primitive that the workload uses. Any further primitives are named ``name/...``."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        """Makes one call, or a few that belong together."""
        raise NotImplementedError

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """Reads the outcome and judges it, after all callers have ended and all faults are healed. Raises
        HistoryViolation."""
        raise NotImplementedError

    def on_client_died(self, client: Openers) -> None:
        """Called when a client's process has died. The workload must then treat everything that the client
        held as lost."""


class ScriptedWorkload(Workload):
    """A workload that runs a short script in each call. Only a few calls share an object before the workload
    moves on to a new object. The history checker alone judges the results."""

    IS_RECORDED = True
    IS_DRAWN = False

    def __init__(self, name: str = "") -> None:
        super().__init__(name or self.NAME)
        self._turns = 0

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """Does nothing, because the scripts have already read their objects."""
