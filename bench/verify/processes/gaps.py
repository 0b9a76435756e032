"""Finds times without an acknowledged write, and the faults that may explain them."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.bench.verify.processes.episode import InjectedFault, Outcome


@dataclass(frozen=True)
class Gap:
    """A time without an acknowledged write."""

    episode: int
    whose: str
    """The workload, or :data:`quorate.bench.verify.processes.recorder.ALL`."""
    at: float
    """Seconds from the episode's beginning."""
    seconds: float
    faults: list[InjectedFault]
    """Faults during the gap, or up to a second before it."""


def gaps_of(outcome: Outcome) -> list[Gap]:
    """The gaps of an episode. Those after its healing and first progress do not count: the load ends then."""
    found = []
    over = outcome.healed + (outcome.progress_seconds or 0.0) if outcome.healed else float("inf")
    for sample in outcome.samples:
        for whose, begin, end in sample["gaps"]:
            if begin > over - 1.0:
                continue
            at_work = [one for one in outcome.faults if one.begin < end and one.end + 1.0 > begin]
            found.append(Gap(outcome.number, whose, begin - outcome.begin, end - begin, at_work))
    return found
