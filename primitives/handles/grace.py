"""The rule by which Quorate stops a command before its lock passes on: the lease covers a grace period, and
Quorate signals the command once the lease leaves just that period."""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.limits import SESSION_TIMEOUT_MS_MAX

GRACE_S: Final = 5.0
"""Seconds between telling a command to stop and killing it."""
LEASE_CHECK_S: Final = 1.0
"""The longest pause between two looks at the lease. A timer's clock may stand still while the host sleeps."""
_KILL_S: Final = 1.0
"""The time that a busy host may need, beyond the grace period, to find and kill the command's processes."""
_LEASE_PER_GRACE: Final = 1.6
"""Just before its renewal, a lease has two thirds of its time left, less a margin for the clocks' drift. With
this much more lease for each second of grace, the command outlasts the same outages as without a grace."""
_LEASE_S_MAX: Final = SESSION_TIMEOUT_MS_MAX / 1000
GRACE_S_MAX: Final = _LEASE_S_MAX / 2


def compute_lease_s(session_timeout: float, grace_s: float) -> float:
    """Returns the lease that covers both the session timeout and the grace period. A timeout that is too long
    stays so, and the client refuses it."""
    return max(session_timeout, min(session_timeout + _LEASE_PER_GRACE * (grace_s + _KILL_S), _LEASE_S_MAX))


def compute_spare_s(remaining_s: float, grace_s: float) -> float:
    """Returns how long a command may run, if it must have been stopped in ``remaining_s`` seconds."""
    return remaining_s - grace_s - _KILL_S
