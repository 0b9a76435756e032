"""The cluster's election timeout and heartbeat interval, as a setting in group 0.

These values affect no safety guarantee, only how soon a lost leader is replaced. So nodes may use different
values during a change.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.wire.limits import ELECTION_MS, ELECTION_MS_MAX
from quorate.router.session.settings import shortest_timeout_ms
from quorate.router.wire.answers import Timeouts
from quorate.shards.replica.system.state import ClusterState, Setting

STEP_MS: Final = 50
"""The election timeout and the heartbeat interval must be multiples of this, the engine's tick."""
HEARTBEATS_MIN: Final = 4
"""The minimum number of heartbeat intervals in an election timeout."""


class Timing(NamedTuple):
    """The cluster's election timeout and heartbeat interval. A follower starts an election if it gets no
    heartbeat for a random time between ``election_ms`` and twice that value."""

    election_ms: int = ELECTION_MS
    heartbeat_ms: int = 100

    @property
    def timeout_scale(self) -> float:
        """The ratio of the cluster's election timeout to the default. Other timeouts are multiplied by it if
        they include round trips between nodes, or an election."""
        return self.election_ms / ELECTION_MS

    def validation_error(self) -> str:
        """Returns the reason why these timeouts are invalid; empty if they are valid."""
        election, heartbeat = f"{self.election_ms / 1000:g} s", f"{self.heartbeat_ms / 1000:g} s"
        if not ELECTION_MS <= self.election_ms <= ELECTION_MS_MAX:
            allowed = f"{ELECTION_MS / 1000:g} to {ELECTION_MS_MAX / 1000:g} s"
            return f"an election timeout is {allowed}, not {election}"
        longest_ms = self.election_ms // HEARTBEATS_MIN // STEP_MS * STEP_MS
        if not STEP_MS <= self.heartbeat_ms <= longest_ms:
            return (
                f"with an election timeout of {election}, a heartbeat interval is {STEP_MS / 1000:g} to "
                f"{longest_ms / 1000:g} s, not {heartbeat}: change both together"
            )
        for value_ms in self:
            if value_ms % STEP_MS:
                return f"{value_ms / 1000:g} s is not a multiple of {STEP_MS / 1000:g} s"
        return ""


DEFAULT_TIMING: Final = Timing()


def timing_of(state: ClusterState | None) -> Timing:
    """Returns the cluster's election timeout and heartbeat interval. Returns the defaults if none are set, or
    if ``state`` is None because the cluster has not formed yet."""
    setting = None if state is None else state.settings.get(Setting.TIMING)
    return DEFAULT_TIMING if setting is None else Timing(setting[0], setting[1])


def describe_timing(timing: Timing) -> Timeouts:
    """Returns the election timeout, the heartbeat interval and the shortest permitted session timeout, in
    seconds, for display to operators."""
    return {
        "election_s": timing.election_ms / 1000,
        "heartbeat_s": timing.heartbeat_ms / 1000,
        "session_timeout_min_s": shortest_timeout_ms(timing.election_ms) / 1000,
    }
