"""Runs user code on a draft of a state machine's state, so that a failing call affects nothing else."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code, InvariantViolation, MachineMissing
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.effects.drafts import Draft
from quorate.primitives.host.effects.due import TIMER_KEYS
from quorate.primitives.host.effects.records import Action
from quorate.primitives.host.execution import FAILED_TEXT, ROWS_TEXT
from quorate.primitives.host.user_machines.digest_rows import DigestRows, refuses_calls
from quorate.primitives.host.user_machines.reports import MachineReports
from quorate.primitives.replicated.interruption import WATCHDOG, Call, Interrupted
from quorate.primitives.replicated.machine import OK, Result
from quorate.primitives.wire.records import U64, shorten_error


class CallFailed(Exception):
    """A call to a user's state machine ended without a result. The message is the error text for the
    caller."""


class CallInvoker:
    """Runs the commands, timers and ``session_ended`` hooks of user-written state machines on drafts of their
    state. A call that fails leaves its draft unchanged. The methods' argument ``identity`` lets the watchdog
    recognize a resent call."""

    __slots__ = ("_context", "_digests", "_reports")

    def __init__(self, context: HostContext, digests: DigestRows, reports: MachineReports) -> None:
        self._context: Final = context
        self._digests: Final = digests
        self._reports: Final = reports

    def run_command(self, draft: Draft, identity: object, op: int, args: list[Any], body: bytes) -> Result:
        """Runs a client's command, and returns its answer."""
        instance = draft.instance
        if refuses_calls(instance):
            return Code.MACHINE_FAILED, self._digests.explain_stop(instance)
        try:
            code, text = self._call_guarded(
                draft, identity, partial(instance.machine.apply, draft, op, args, body)
            )
        except CallFailed as call_error:
            code, text = Code.MACHINE_FAILED, str(call_error).encode(errors="replace")
        except Exception as error:  # Raised outside a method's body, for example in the class's __init__.
            code, text = Code.MACHINE_FAILED, FAILED_TEXT
            draft.log_failure(f"{type(error).__name__} in {instance.machine.place(draft, error)}")
        if draft.has_exceeded() and code != Code.MACHINE_FAILED:
            code, text = Code.MACHINE_FAILED, ROWS_TEXT
        if code >= Code.SESSION_LOST:
            draft.start_over()
        if draft.failure:
            self._reports.warn(instance, draft.failure, self._context.group_time_ms)
        return code, shorten_error(code, text)

    def run_due(self, draft: Draft, key: bytes, row: bytes) -> Result:
        """Runs a timer or the ``session_ended`` hook. If the call fails, the state machine stores it as a
        failed call."""
        instance, is_timer = draft.instance, key.startswith(TIMER_KEYS)
        machine, name = instance.machine, key[len(TIMER_KEYS) :]
        if is_timer:
            function: Any = partial(machine.on_timer, draft, row)
        else:
            function = partial(machine.session_ended, draft, U64.unpack(name)[0])
        try:
            self._call_guarded(draft, (instance.target, key), function)
            reason = "a timer touched too many rows, and changed nothing" if draft.has_exceeded() else ""
        except Exception as error:
            reason = draft.failure or str(error) or type(error).__name__
        if reason:
            draft.start_over()
            self._reports.report(instance, reason)
            if is_timer:
                machine.keep_timer(draft, name, row)
            else:
                machine.keep_session_ended(draft, U64.unpack(name)[0])
            draft.add_action(Action.NOTE_FAILURE)
        draft.add_action(Action.REMOVE_DUE, key)
        return OK

    def _call_guarded(self, draft: Draft, identity: object, function: Callable[[], Any]) -> Any:
        """Calls ``function``. Raises :class:`CallFailed` in place of an error that would stop the node.

        In a node that is embedded in a program, SystemExit or KeyboardInterrupt may come from that program's
        signal handler, and must then propagate. So the method runs the call a second time, to find out
        whether the call itself raises the error.
        """
        value, error = self._attempt(draft, identity, function)
        if error is None:
            return value
        watchdog = WATCHDOG.get()
        if watchdog is None or watchdog.shares_signals:
            draft.start_over()
            second_error: BaseException | None = None
            with suppress(Exception):  # An ordinary exception also means that the first error did not recur.
                second_error = self._attempt(draft, identity, function)[1]
            if type(second_error) is not type(error):
                raise error
        draft.log_failure(f"{type(error).__name__} in {draft.instance.machine.place(draft, error)}")
        raise CallFailed(f"{type(error).__name__} in {draft.config.decode(errors='replace')}")

    def _attempt(
        self, draft: Draft, identity: object, function: Callable[[], Any]
    ) -> tuple[Any, BaseException | None]:
        """Runs a call once. Returns ``(result, None)``, or ``(None, error)`` for an error such as
        SystemExit."""
        watchdog, instance = WATCHDOG.get(), draft.instance
        try:
            if watchdog is None:
                return function(), None
            class_name = instance.config.decode(errors="replace")
            call = Call(draft.name, class_name, draft.revision, identity, is_due=not draft.session)
            if not watchdog.is_forbidden(call, instance.key[1].revision):
                return watchdog.run(call, function), None
            reason = f"the leader was started with --stop-machine for {draft.name}: restart it without that"
        except Interrupted as interruption:
            reason = (
                f"the call took too long in {instance.machine.place(draft, interruption)}, and changed "
                "nothing: do the work in parts, with self.after"
            )
        except MachineMissing as missing:
            reason = str(missing)
        except BaseException as error:
            if isinstance(error, (Exception, InvariantViolation)):
                raise
            return None, error
        draft.log_failure(reason)
        raise CallFailed(reason)
