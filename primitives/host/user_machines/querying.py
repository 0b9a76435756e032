"""Runs the queries of user-written state machines, so that a bad query harms only its caller.
``effects/calling.py`` runs the other calls."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.user_machines.reports import MachineReports
from quorate.primitives.replicated.interruption import WATCHDOG, Call, Interrupted
from quorate.primitives.replicated.machine import OK, Result


class QueryInvoker:
    """Runs a group's queries of user-written state machines. A query that raises SystemExit, or takes too
    much CPU time, gets an error answer."""

    __slots__ = ("_context", "_reports")

    def __init__(self, context: HostContext, reports: MachineReports) -> None:
        self._context: Final = context
        self._reports: Final = reports

    def run(self, instance: Instance, op: int, args: list[Any], body: bytes) -> Result:
        """Answers a query.

        In a node that is embedded in a program, SystemExit or KeyboardInterrupt may come from that program's
        signal handler, and must then propagate. So the method runs the query a second time, to find out
        whether the query itself raises the error.
        """
        result, error = self._attempt(instance, op, args, body)
        if error is None:
            return result
        watchdog = WATCHDOG.get()
        may_be_from_signal = watchdog is None or watchdog.shares_signals
        if may_be_from_signal and type(self._attempt(instance, op, args, body)[1]) is not type(error):
            raise error
        text = f"{type(error).__name__} in {instance.machine.place(self._context, error)}"
        return Code.MACHINE_FAILED, text.encode(errors="replace")

    def _attempt(
        self, instance: Instance, op: int, args: list[Any], body: bytes
    ) -> tuple[Result, BaseException | None]:
        """Runs a query once. Returns its answer, and the error if it raised one that would stop the node."""
        context, watchdog = self._context, WATCHDOG.get()
        function: Any = partial(instance.machine.query, context, op, args, body)
        try:
            if watchdog is None:
                return function(), None
            name, kind = self._reports.name(instance), instance.config.decode(errors="replace")
            call = Call(name, kind, context.revision, hash((op, repr(args), body)), is_query=True)
            if not watchdog.is_forbidden(call, instance.key[1].revision):
                return watchdog.run(call, function), None
            reason = "a node was started with --stop-machine"
        except Interrupted as interruption:
            reason = f"too much CPU time was spent in {instance.machine.place(context, interruption)}"
        except BaseException as error:
            if isinstance(error, (Exception, InvariantViolation)) and not isinstance(error, RecursionError):
                raise
            return OK, error
        text = f"a query failed, because {reason}"
        self._reports.report(instance, text)
        return (Code.MACHINE_FAILED, text.encode(errors="replace")), None
