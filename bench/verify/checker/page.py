"""Draws the history around a violation as one self-contained HTML page.

Each process has a lane, and each call a bar. The numbers show the order that was found. The call that cannot
be linearized is red.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from html import escape
from typing import Final, NamedTuple
from unicodedata import east_asian_width

from quorate.bench.harness.pages import render_document
from quorate.bench.verify.checker.calls import Call, to_plain
from quorate.bench.verify.checker.check import VALID, Judgement, Verdict

LEFT_MARGIN: Final = 132
TOP_MARGIN: Final = 44
LANE_HEIGHT: Final = 58
BAR_HEIGHT: Final = 20
EVENT_SPACING: Final = 58
"""The distance between two events in pixels. Events are spaced evenly by their order, not by their time."""
POINT_SPACING: Final = 20
CHARACTER_WIDTH: Final = 7.4
"""The width of a character in pixels; wide ones take twice as much."""
ROWS_MAX: Final = 12
"""How many of the last calls in the order are listed."""

_STYLE: Final = """
:root { color-scheme: light dark; --back: #fbfbfa; --text: #1f2328; --dim: #6a7078; --line: #dcdfe3;
  --bar: #cfe0f5; --edge: #4a7fb8; --open: #ece3c7; --openedge: #a58a3a; --bad: #d1242f; --badback: #ffdcd9;
  --dot: #24476f; --dottext: #fff; --panel: #fff; }
@media (prefers-color-scheme: dark) { :root {
  --back: #14171b; --text: #e3e6ea; --dim: #9299a3; --line: #2d333b;
  --bar: #223a56; --edge: #6ea5de; --open: #3b3521; --openedge: #cdb463; --bad: #ff6b63; --badback: #4a1a1c;
  --dot: #9cc6f3; --dottext: #10151b; --panel: #1b1f25; } }
* { box-sizing: border-box; }
body { margin: 0; background: var(--back); color: var(--text); font: 15px/1.5 system-ui, sans-serif; }
main { max-width: 1280px; margin: 0 auto; padding: 28px 24px 48px; }
h1 { font-size: 22px; margin: 0 0 4px; }
h2 { font-size: 16px; margin: 28px 0 8px; }
p { margin: 6px 0; max-width: 80em; }
.dim { color: var(--dim); }
.reason { border-left: 4px solid var(--bad); background: var(--badback); padding: 10px 14px; }
code, svg text, td.code { font-family: ui-monospace, "DejaVu Sans Mono", monospace; font-size: 13px; }
.scroll { overflow-x: auto; background: var(--panel); border: 1px solid var(--line); border-radius: 6px; }
svg { display: block; } svg text { fill: var(--text); font-size: 12px; } svg .dim { fill: var(--dim); }
.lane { stroke: var(--line); } .order { fill: none; stroke: var(--dot); stroke-width: 1.5; opacity: .35; }
.bar { fill: var(--bar); stroke: var(--edge); } .unknown .bar { fill: var(--open); stroke: var(--openedge);
  stroke-dasharray: 5 3; }
.bad .bar { fill: var(--badback); stroke: var(--bad); stroke-width: 2.5; } .bad text { fill: var(--bad);
  font-weight: 700; }
.left .bar { opacity: .55; }
g.call:hover .bar { stroke-width: 3; }
.point { fill: var(--dot); } svg text.number { fill: var(--dottext); font-size: 11px; font-weight: 700; }
table { border-collapse: collapse; } td, th { text-align: left; padding: 4px 16px 4px 0; vertical-align: top;
  border-bottom: 1px solid var(--line); } th { color: var(--dim); font-weight: 500; }
tr.bad td { color: var(--bad); font-weight: 700; }
.key span { display: inline-block; width: 26px; height: 12px; border: 1.5px solid; margin: 0 6px 0 18px;
  vertical-align: -1px; border-radius: 3px; }
"""


class _Bar(NamedTuple):
    """The place of a call in the picture."""

    call: Call
    lane: int
    start: float
    end: float | None


def render_page(verdict: Verdict, judgement: Judgement | None, title: str) -> str:
    """Renders a verdict as an HTML page, with a picture of one of its judgements. The text ends with a
    newline."""
    parts = [f"<h1>{escape(title)}: {verdict.outcome}</h1>"]
    kinds = [one.outcome for one in verdict.judgements]
    counts = ", ".join(f"{kinds.count(kind)} {kind}" for kind in dict.fromkeys(sorted(kinds)))
    parts.append(f'<p class="dim">{verdict.calls} calls; objects and keys: {counts or "none"}</p>')
    if judgement is not None and judgement.outcome != VALID:
        parts += _render_judgement(judgement)
    else:
        parts.append("<p>Every call has its place in an order that agrees with what all were told.</p>")
    return render_document(f"{title}: {verdict.outcome}", _STYLE, "\n".join(parts))


def _render_judgement(judgement: Judgement) -> list[str]:
    reason = f'<p class="reason"><code>{escape(judgement.reason)}</code></p>'
    parts = [f"<h2>{escape(judgement.title)}</h2>", reason]
    if judgement.window:
        parts += [_render_legend(bool(judgement.order)), f'<div class="scroll">{render_svg(judgement)}</div>']
    if judgement.order:
        parts += ["<h2>The end of the order that all the rest has</h2>", _render_order(judgement)]
    return parts


def _render_legend(with_order: bool) -> str:
    numbers = " Numbers tell the order found: what took effect before what." if with_order else ""
    return (
        '<p class="key dim">Bars go from call to answer; point at one for all of it.'
        f"{numbers}<br>"
        '<span style="background:var(--badback);border-color:var(--bad)"></span>fits nowhere'
        '<span style="background:var(--bar);border-color:var(--edge)"></span>answered'
        '<span style="background:var(--open);border-color:var(--openedge);border-style:dashed"></span>'
        "outcome unknown: at any later time, or never</p>"
    )


def _render_order(judgement: Judgement) -> str:
    first = max(len(judgement.order) - ROWS_MAX, 0)
    rows = []
    for index, call in enumerate(judgement.order[first:], first):
        state = judgement.states[index] if index < len(judgement.states) else ""
        rows.append(_render_row(str(index + 1), call, f'<td class="code">{escape(state)}</td>', ""))
    if judgement.blocked is not None:
        rows.append(
            _render_row("?", judgement.blocked, "<td>fits nowhere, here or before</td>", ' class="bad"')
        )
    head = "<tr><th></th><th>call</th><th>process</th><th>afterwards</th></tr>"
    return f"<table>{head}{''.join(rows)}</table>"


def _render_row(number: str, call: Call, last_cell: str, attributes: str) -> str:
    cells = "".join(f'<td class="code">{escape(text)}</td>' for text in (_format_call(call), call.process))
    return f"<tr{attributes}><td>{number}</td>{cells}{last_cell}</tr>"


def render_svg(judgement: Judgement) -> str:
    """The calls around a violation, as SVG."""
    bars, lanes, width = _layout(judgement.window)
    numbers = {call.line: number for number, call in enumerate(judgement.order, 1)}
    points = _points(bars, numbers)
    height = TOP_MARGIN + LANE_HEIGHT * len(lanes) + 16
    elements = [_render_lane(name, index, width) for index, name in enumerate(lanes)]
    ordered = sorted(points, key=lambda line: numbers[line])
    if len(ordered) > 1:
        pairs = " ".join(_format_point(points[line]) for line in ordered)
        elements.append(f'<polyline class="order" points="{pairs}"/>')
    rooms = _label_widths(bars, width)
    blocked_line = judgement.blocked.line if judgement.blocked is not None else 0
    for bar in bars:
        line = bar.call.line
        elements.append(_render_bar(bar, line == blocked_line, width, rooms[line], line in numbers))
    elements += [_render_point(points[line], numbers[line]) for line in ordered]
    elements.append(f'<text class="dim" x="{LEFT_MARGIN}" y="20">time →</text>')
    size = f'width="{width:.0f}" height="{height}" viewBox="0 0 {width:.0f} {height}"'
    return f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">{"".join(elements)}</svg>'


def _render_point(position: tuple[float, float], number: int) -> str:
    x, y = position
    half = 9 if number < 100 else 6 + 3.5 * len(str(number))
    return (
        f'<rect class="point" x="{x - half:.0f}" y="{y - 9:.0f}" width="{2 * half:.0f}" height="18" rx="9"/>'
        f'<text class="number" x="{x:.0f}" y="{y + 4:.0f}" text-anchor="middle">{number}</text>'
    )


def _layout(window: Sequence[Call]) -> tuple[list[_Bar], list[str], float]:
    """Returns the bars in the order of their starts, the names of the lanes, and the total width."""
    lines = sorted({call.line for call in window} | {_end(call) or call.line for call in window})
    x_by_line = {line: LEFT_MARGIN + 12 + EVENT_SPACING * index for index, line in enumerate(lines)}
    lanes = list(dict.fromkeys(call.process for call in window))
    ends = {call.line: x_by_line.get(_end(call) or -1) for call in window}
    bars = [_Bar(call, lanes.index(call.process), x_by_line[call.line], ends[call.line]) for call in window]
    longest = max(
        (_columns(_format_call(bar.call)) * CHARACTER_WIDTH + bar.start for bar in bars), default=0.0
    )
    return bars, lanes, max(LEFT_MARGIN + EVENT_SPACING * (len(lines) + 1), longest + 24)


def _end(call: Call) -> int | None:
    return None if call.is_unknown else call.end_line


def _points(bars: Sequence[_Bar], numbers: dict[int, int]) -> dict[int, tuple[float, float]]:
    """Returns the point at which to draw each call's effect, keyed by the call's line in the history. The
    point lies within the call's bar, and to the right of the points of all earlier calls."""
    points: dict[int, tuple[float, float]] = {}
    last = 0.0
    placed = [bar for bar in bars if bar.call.line in numbers]
    for bar in sorted(placed, key=lambda bar: numbers[bar.call.line]):
        last = max(bar.start + POINT_SPACING / 2 + 2, last + POINT_SPACING)
        if bar.end is not None:
            last = min(last, bar.end - 4)
        points[bar.call.line] = (last, _y(bar.lane) + BAR_HEIGHT / 2)
    return points


def _y(lane: int) -> float:
    return TOP_MARGIN + LANE_HEIGHT * lane + 22


def _format_point(point: tuple[float, float]) -> str:
    return f"{point[0]:.0f},{point[1]:.0f}"


def _render_lane(name: str, index: int, width: float) -> str:
    y = TOP_MARGIN + LANE_HEIGHT * index
    label = name if len(name) <= 17 else f"{name[:16]}…"
    return (
        f'<line class="lane" x1="0" y1="{y}" x2="{width:.0f}" y2="{y}"/>'
        f'<text x="12" y="{_y(index) + 14:.0f}">{escape(label)}<title>{escape(name)}</title></text>'
    )


def _label_widths(bars: Sequence[_Bar], width: float) -> dict[int, float]:
    """Returns the width available for each bar's label, keyed by the call's line in the history. A label may
    extend to the next bar in its lane."""
    rooms = {}
    for bar in bars:
        later = [one.start for one in bars if one.lane == bar.lane and one.start > bar.start]
        rooms[bar.call.line] = min(later, default=width) - bar.start
    return rooms


def _render_bar(bar: _Bar, is_bad: bool, width: float, room: float, is_placed: bool) -> str:
    call = bar.call
    y = _y(bar.lane)
    kind = "bad" if is_bad else "unknown" if call.is_unknown else "" if is_placed else "left"
    end = width + 2000 if bar.end is None else bar.end
    max_columns = max(int(room / CHARACTER_WIDTH) - 1, 4)
    text = _format_call(call)
    label = text if _columns(text) <= max_columns else f"{_cut(text, max_columns - 1)}…"
    return (
        f'<g class="call {kind}"><title>{escape(_format_tooltip(call))}</title>'
        f'<rect class="bar" x="{bar.start:.0f}" y="{y:.0f}" width="{max(end - bar.start, 6):.0f}"'
        f' height="{BAR_HEIGHT}" rx="4"/><text x="{bar.start:.0f}" y="{y - 6:.0f}">{escape(label)}</text></g>'
    )


def _columns(text: str) -> int:
    """The width of a text in characters."""
    return len(text) + sum(east_asian_width(character) in "WF" for character in text)


def _cut(text: str, columns: int) -> str:
    """Returns a prefix of the text that fits in ``columns`` columns."""
    while _columns(text) > columns:
        text = text[: len(text) - max((_columns(text) - columns) // 2, 1)]
    return text


def _format_call(call: Call) -> str:
    """The call and its result."""
    return repr(call).partition(": ")[2]


def _format_tooltip(call: Call) -> str:
    lines = [f"{call.process}: {call.kind} {call.name}", _format_call(call)]
    ended = "never ended, or of unknown outcome" if call.end_us is None else f"{call.end_us} µs"
    lines.append(f"{call.start_us} µs – {ended}; line {call.line}")
    if call.read != "linearizable":
        lines.append(f"read: {call.read} {json.dumps(to_plain(call.extra))}")
    if call.position is not None:
        lines.append(f"position {call.position}")
    return "\n".join([*lines, *([call.error] if call.error else [])])
