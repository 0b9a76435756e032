"""Tracks which groups the client's calls wait for, so that warnings and timeouts can name them."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from quorate.router.session.calls import Call

WARN_MS: Final = 5000
"""A wait is logged once it has lasted this long, which is longer than an election takes."""
WARN_REPEAT_MS: Final = 60_000
"""Time between two warnings about the same wait."""
WAIT_EXPIRY_MS: Final = 3000
"""A wait counts as over once no node has refused a call for this long. Waiting calls retry more often than
that."""
REASONS_SHOWN_MAX: Final = 5
RESERVED_MS: Final = 1000
"""If a PREPARE has waited this long although its group has a leader, the client concludes that another
transaction has reserved the data."""


class _Wait:
    __slots__ = ("until_ms", "warn_ms")

    def __init__(self, warn_ms: int) -> None:
        self.warn_ms = warn_ms
        self.until_ms = 0


class GroupWaits:
    """Tracks why calls were recently refused or left unanswered. Each reason is a text that names a group."""

    __slots__ = ("by_reason", "prepares", "warnings")

    def __init__(self) -> None:
        self.by_reason: Final[dict[str, _Wait]] = {}
        self.prepares: Final[dict[Call, int]] = {}
        """The unanswered PREPAREs, each with its start time. For other calls, a leader reports the reason for
        a wait by refusing the call. It does not refuse a PREPARE, since that would end the transaction
        attempt. So the client tracks these waits itself."""
        self.warnings: list[str] = []
        """The lines that the driver has to log."""

    def note(self, now_ms: int, reason: str, lasts_ms: int = WAIT_EXPIRY_MS) -> None:
        """Records that calls are waiting, with ``reason`` as the cause. The record expires after ``lasts_ms``
        unless the same reason is recorded again."""
        wait = self.by_reason.get(reason)
        if wait is None or now_ms >= wait.until_ms:
            self._drop_ended(now_ms)
            wait = self.by_reason[reason] = _Wait(now_ms + WARN_MS)
        wait.until_ms = now_ms + lasts_ms
        if now_ms >= wait.warn_ms:
            wait.warn_ms = now_ms + WARN_REPEAT_MS
            self.warnings.append(_format_warning(reason))

    def on_served(self, now_ms: int, group: int) -> None:
        """Records that the leader of ``group`` has served a call."""
        self.by_reason.pop(no_leader_reason(group), None)
        self._drop_ended(now_ms)

    def give_up(self, now_ms: int, prepare: Call) -> None:
        """Stops tracking a PREPARE whose caller has given up. Records the reason for its wait first, because
        the caller's timeout error may still report it."""
        for reason in self._reservation_reasons(now_ms, self.by_reason):
            self.note(now_ms, reason)
        self.prepares.pop(prepare, None)

    def _reservation_reasons(self, now_ms: int, known_reasons: Container[str]) -> set[str]:
        return {
            f"a transaction across groups has reserved their data in group {call.group}"
            for call, since_ms in self.prepares.copy().items()
            if now_ms - since_ms >= RESERVED_MS and no_leader_reason(call.group) not in known_reasons
        }

    def _drop_ended(self, now_ms: int) -> None:
        for reason in [reason for reason, wait in self.by_reason.items() if now_ms >= wait.until_ms]:
            del self.by_reason[reason]

    def format_reasons(self, now_ms: int) -> str:
        """Returns the current reasons why calls are waiting, joined into one phrase. It is empty if there are
        none. Any thread may call this."""
        active_reasons = {reason for reason, wait in self.by_reason.copy().items() if now_ms < wait.until_ms}
        reasons = sorted(active_reasons | self._reservation_reasons(now_ms, active_reasons))
        more = [f"{len(reasons) - REASONS_SHOWN_MAX} more"] if len(reasons) > REASONS_SHOWN_MAX else []
        return ", and ".join(reasons[:REASONS_SHOWN_MAX] + more)

    def describe(self, now_ms: int) -> str:
        """Returns a sentence that says why calls wait and what to check; empty if no call waits."""
        reasons = self.format_reasons(now_ms)
        return _format_warning(reasons) if reasons else ""


def no_leader_reason(group: int) -> str:
    """Returns the wait reason which says that no leader of ``group`` answers."""
    return f"no leader of group {group} answers"


def _format_warning(reasons: str) -> str:
    return f"calls wait because {reasons}: see `quorate status`"
