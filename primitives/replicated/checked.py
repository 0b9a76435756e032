"""State machines whose arguments are checked by their ``OPERATIONS``."""

from __future__ import annotations

from typing import Any

from quorate.primitives.replicated.arguments import BAD_ARGS, bad_op
from quorate.primitives.replicated.machine import Context, Machine, Result, View
from quorate.primitives.wire.operations import Operation


class CheckedMachine(Machine):
    """The base class for new types of primitives. It validates each request against ``OPERATIONS``, so
    ``execute`` and ``read`` get only valid requests.

    The descriptions in ``OPERATIONS`` thus decide what a log entry does, so their argument ranges must not
    change once released.
    """

    def execute(self, ctx: Context, op: int, args: list[Any], body: bytes) -> Result:
        """Executes a command whose arguments have passed the checks of ``OPERATIONS``."""
        raise NotImplementedError

    def read(self, view: View, op: int, args: list[Any], body: bytes) -> Result:
        """Answers a query whose arguments have passed the checks of ``OPERATIONS``."""
        raise NotImplementedError

    def apply(self, ctx: Context, op: int, args: list[Any], body: bytes) -> Result:
        """Checks a command, and executes it."""
        refusal = self._find_refusal(self.OPERATIONS.commands.get(op), args, body)
        return self.execute(ctx, op, args, body) if refusal is None else refusal

    def query(self, view: View, op: int, args: list[Any], body: bytes) -> Result:
        """Checks a query, and answers it."""
        refusal = self._find_refusal(self.OPERATIONS.queries.get(op), args, body)
        return self.read(view, op, args, body) if refusal is None else refusal

    def _find_refusal(self, operation: Operation | None, args: list[Any], body: bytes) -> Result | None:
        if operation is None:
            return bad_op(self.NAME.replace("_", " "))
        return None if operation.permits(args, body) else BAD_ARGS
