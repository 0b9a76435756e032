"""Below feature level 16, the leader does a trial run before it logs a command that converts a user's state
machine to a new version.

A logged command that takes too much CPU time stops its state machine for good, since some replicas may have
finished the command and others not. One slow conversion function would stop every state machine of its class
in this way. Refusing the command instead loses no data.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.types.machine.loading import CLASSES
from quorate.primitives.types.machine.machine import Op
from quorate.primitives.types.machine.versions import is_declared
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.operations import Refused
from quorate.primitives.wire.records import Command, CommandBatch

_CONVERTING_OPS: Final = (Op.CALL, Op.UPGRADE, Op.RETRY)


class Conversions:
    """Does a trial run whenever one of a group's state machines is to be converted to a new version. Refuses
    conversions that are too slow."""

    __slots__ = ("_passed", "_revision")

    def __init__(self) -> None:
        self._passed: Final[set[tuple[PrimitiveId, int]]] = set()
        """The (state machine, version) pairs whose trial run passed at ``_revision``. They are cached because
        many commands may arrive before the first of them is applied."""
        self._revision = 0

    def check(self, applier: Applier, request: Command | CommandBatch, running_version: int) -> None:
        """Raises :class:`Refused` if ``request`` upgrades a state machine from ``running_version`` and the
        conversion of its rows is too slow. A class without ``version=`` is not checked, as in older
        releases."""
        if not running_version or request.op not in _CONVERTING_OPS:
            return
        for args in [request.args] if isinstance(request, Command) else request.args:
            if args[1] > running_version and is_declared(CLASSES.get((args[0], args[1]))):
                self._check_conversion(applier, request, args[0], args[1], running_version)

    def _check_conversion(
        self, applier: Applier, request: Command | CommandBatch, name: str, version: int, running_version: int
    ) -> None:
        if self._revision != applier.revision:
            self._revision = applier.revision
            self._passed.clear()
        if (request.primitive, version) in self._passed:
            return
        if slow_location := applier.rehearse(request, Op.UPGRADE, [name, version]):
            text = (
                f"the conversion to version {version} takes too much CPU time in {slow_location}, "
                f"so the state machine keeps version {running_version}: give a new version its own "
                f"from_{running_version}, which does the work in parts with self.after"
            )
            raise Refused(Code.MACHINE_FAILED, text)
        self._passed.add((request.primitive, version))
