"""Finds the gaps between acknowledged writes, and draws the gaps and the faults as SVG for the report."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from html import escape
from typing import Final

from quorate.bench.verify.processes.recorder import ALL
from quorate.bench.verify.processes.runner import InjectedFault, Outcome

WIDTH: Final = 1080
LEFT: Final = 46
TOP: Final = 16
HEIGHT: Final = 84
"""The height of the curves."""
BIN_SECONDS: Final = 0.5
_FAULT_COLOURS: Final = {
    "kill": "#d1495b",
    "kill-minority": "#b02a4a",
    "kill-all": "#7a1030",
    "freeze": "#5b8def",
    "freeze-all": "#2f5fc4",
    "restart": "#e58a2b",
    "transfers": "#3a9d6e",
    "halves": "#8e6bbf",
    "majority-ring": "#b58ad9",
    "bridge": "#6d4aa0",
    "one-way": "#c65bb0",
    "cut-clients": "#9aa0a8",
    "flapping": "#d37fc0",
    "resets": "#2aa6a6",
    "loss": "#1b7f95",
    "delay": "#6cc3c9",
    "narrow": "#4f9e3f",
    "disk-full": "#8a5a2b",
    "slow-sync": "#c9a227",
    "failing-sync": "#a87b00",
    "damage": "#404040",
    "clocks": "#77b300",
}


@dataclass(frozen=True)
class Gap:
    """A time without an acknowledged write."""

    episode: int
    whose: str
    """The name of the workload that had the gap, or :data:`quorate.bench.verify.processes.recorder.ALL` if no
    workload had an acknowledged write."""
    at: float
    """The start of the gap, in seconds since the episode began."""
    seconds: float
    faults: list[InjectedFault]
    """The faults that were active during the gap, or that ended at most a second before it."""


def gaps_of(outcome: Outcome) -> list[Gap]:
    """Returns the gaps of an episode. Ignores gaps after the cluster has healed and made progress, because
    the load stops then."""
    gaps = []
    load_end = outcome.healed + (outcome.progress_seconds or 0.0) if outcome.healed else float("inf")
    for sample in outcome.samples:
        for workload, begin, end in sample["gaps"]:
            if begin > load_end - 1.0:
                continue
            active_faults = [one for one in outcome.faults if one.begin < end and one.end + 1.0 > begin]
            gaps.append(Gap(outcome.number, workload, begin - outcome.begin, end - begin, active_faults))
    return gaps


def colour(name: str) -> str:
    """The colour of a fault."""
    return _FAULT_COLOURS.get(name, "#666666")


def _render_band(
    fault: InjectedFault, x: float, width: float, y: float, height: float, *, opacity: float
) -> str:
    text = f"{fault.name}: {fault.text}, {fault.end - fault.begin:.1f} s"
    return (
        f'<rect x="{x:.1f}" y="{y}" width="{max(width, 1.5):.1f}" height="{height}" '
        f'fill="{colour(fault.name)}" fill-opacity="{opacity}"><title>{escape(text)}</title></rect>'
    )


def render_overview(outcomes: Sequence[Outcome]) -> str:
    """Draws the whole run as SVG: writes per second, and all faults."""
    if not outcomes:
        return ""
    begin, end = outcomes[0].begin, max(outcome.end for outcome in outcomes)
    scale = (WIDTH - LEFT) / max(end - begin, 1.0)
    parts = []
    max_rate = 0.0
    curves: list[list[tuple[float, float]]] = []
    for outcome in outcomes:
        bins = _compute_rates(outcome, "writes", max(BIN_SECONDS, 1.5 / scale))
        curves.append([(LEFT + (offset + outcome.begin - begin) * scale, rate) for offset, rate in bins])
        max_rate = max([max_rate, *(rate for _, rate in bins)])
    for outcome in outcomes:
        x = LEFT + (outcome.begin - begin) * scale
        width = (outcome.end - outcome.begin) * scale
        shade = "#fdecea" if outcome.problems else "#f2f4f7" if outcome.number % 2 else "#fafbfc"
        parts.append(
            f'<a href="#e{outcome.number}"><rect x="{x:.1f}" y="{TOP}" width="{width:.1f}" '
            f'height="{HEIGHT + 24}" fill="{shade}"><title>episode {outcome.number}</title></rect></a>'
        )
        for fault in outcome.faults:
            fault_x = LEFT + (fault.begin - begin) * scale
            parts.append(
                _render_band(
                    fault, fault_x, (fault.end - fault.begin) * scale, TOP + HEIGHT + 4, 16, opacity=0.9
                )
            )
    parts += [_render_area(curve, max_rate, "#30455c", 0.85) for curve in curves]
    parts += _render_axis(max_rate)
    step = _tick_interval((end - begin) / 60)
    minute = 0.0
    while minute * 60 <= end - begin:
        x = LEFT + minute * 60 * scale
        parts.append(f'<text x="{x:.1f}" y="{TOP + HEIGHT + 36}">{minute:g} min</text>')
        minute += step
    return (
        "<h2>The run</h2><p>Acknowledged writes a second of all workloads together, and the faults below. "
        "Between episodes histories are judged and a new cluster starts.</p>"
        f'<svg viewBox="0 0 {WIDTH} {TOP + HEIGHT + 42}">{"".join(parts)}</svg>'
    )


def _tick_interval(length: float) -> float:
    return next((step for step in (0.5, 1, 2, 5, 10, 20, 60) if length / step <= 14), 120.0)


def render_episode(outcome: Outcome, gaps: Iterable[Gap]) -> str:
    """Draws one episode as SVG: its read and write rates, its faults in lanes, and its gaps."""
    length = max(outcome.end - outcome.begin, 1.0)
    scale = (WIDTH - LEFT) / length
    lanes = _assign_lanes(outcome.faults)
    base = TOP + HEIGHT
    bottom = base + 8 + 15 * (max(lanes, default=-1) + 1)
    parts = []
    for fault, lane in zip(outcome.faults, lanes, strict=True):
        x, width = LEFT + (fault.begin - outcome.begin) * scale, (fault.end - fault.begin) * scale
        parts.append(_render_band(fault, x, width, TOP, HEIGHT, opacity=0.13))
        parts.append(_render_band(fault, x, width, base + 8 + 15 * lane, 13, opacity=0.9))
        if width > 6 * len(fault.name):
            parts.append(
                f'<text x="{x + 2:.1f}" y="{base + 18 + 15 * lane}" style="fill:#10151b">'
                f"{escape(fault.name)}</text>"
            )
    reads, writes = (_compute_rates(outcome, what, BIN_SECONDS) for what in ("reads", "writes"))
    max_rate = max((rate for _, rate in (*reads, *writes)), default=0.0)
    for points, fill, opacity in ((writes, "#30455c", 0.75), (reads, "#8fb3d9", 0.75)):
        parts.append(
            _render_area([(LEFT + at * scale, rate) for at, rate in points], max_rate, fill, opacity)
        )
    for gap in (gap for gap in gaps if gap.whose == ALL):
        x, width = LEFT + gap.at * scale, max(gap.seconds * scale, 1.5)
        parts.append(
            f'<rect x="{x:.1f}" y="{base + 1}" width="{width:.1f}" '
            f'height="5" fill="#c0392b"><title>no write for {gap.seconds:.2f} s</title></rect>'
        )
    if outcome.healed:
        x = LEFT + (outcome.healed - outcome.begin) * scale
        parts.append(
            f'<line x1="{x:.1f}" x2="{x:.1f}" y1="{TOP}" y2="{bottom}" stroke="#1b7f4b" '
            'stroke-dasharray="4 3"/>'
        )
    parts += _render_axis(max_rate)
    for second in range(0, int(length) + 1, 10):
        parts.append(f'<text x="{LEFT + second * scale:.1f}" y="{bottom + 12}">{second} s</text>')
    return f'<svg viewBox="0 0 {WIDTH} {bottom + 16}">{"".join(parts)}</svg>'


def _assign_lanes(faults: Sequence[InjectedFault]) -> list[int]:
    """Returns a lane number for each fault. Faults that overlap in time get different lanes."""
    ends: list[float] = []
    lanes = []
    for fault in faults:
        lane = next((at for at, end in enumerate(ends) if end <= fault.begin), len(ends))
        ends[lane : lane + 1] = [fault.end]
        lanes.append(lane)
    return lanes


def _compute_rates(outcome: Outcome, counter_name: str, seconds: float) -> list[tuple[float, float]]:
    """Returns (seconds since the episode began, calls per second) for each time bin of length ``seconds``."""
    if not outcome.samples:
        return []
    first = outcome.samples[0]["at"] - outcome.begin
    counts: dict[int, int] = {}
    for sample in outcome.samples:
        index = int((sample["at"] - outcome.begin) / seconds)
        counts[index] = counts.get(index, 0) + sample[counter_name]
    last = max(counts)
    return [(max(at * seconds, first), counts.get(at, 0) / seconds) for at in range(min(counts), last + 1)]


def _render_area(points: Sequence[tuple[float, float]], max_rate: float, fill: str, opacity: float) -> str:
    if not points or not max_rate:
        return ""
    base = TOP + HEIGHT
    line = " ".join(f"{x:.1f},{base - rate / max_rate * HEIGHT:.1f}" for x, rate in points)
    return (
        f'<polygon points="{points[0][0]:.1f},{base} {line} {points[-1][0]:.1f},{base}" fill="{fill}" '
        f'fill-opacity="{opacity}"/>'
    )


def _render_axis(max_rate: float) -> list[str]:
    base = TOP + HEIGHT
    return [
        f'<line x1="{LEFT}" x2="{WIDTH}" y1="{base}" y2="{base}" stroke="#c3cad2"/>',
        f'<text x="{LEFT - 6}" y="{TOP + 8}" text-anchor="end">{max_rate:,.0f}/s</text>',
        f'<text x="{LEFT - 6}" y="{base}" text-anchor="end">0</text>',
    ]
