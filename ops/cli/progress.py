"""Shows the progress of a long computation on standard error. A terminal gets a progress bar, and anything
else gets a line every 10 s."""

from __future__ import annotations

import sys
import time
from typing import Final

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, TaskID, TextColumn, TimeRemainingColumn
from rich.progress import Progress as Bar

EVERY_S: Final = 10.0
"""The interval between progress lines when standard error is not a terminal."""


class Progress:
    """Counts steps and shows the progress. ``what`` is a plural noun for the steps. If ``guesses`` is true,
    the bar at a terminal also estimates the remaining time."""

    def __init__(self, what: str, total: int | None = None, *, guesses: bool = True) -> None:
        self._what: Final = what
        self._total = total
        self._done = 0
        self._began = self._last_printed = time.monotonic()
        self._console: Final = Console(stderr=True, soft_wrap=True, markup=False, highlight=False)
        self._bar: Bar | None = None
        self._task = TaskID(0)
        if sys.stderr.isatty():
            remaining = (TimeRemainingColumn(),) if guesses else ()
            columns = (
                TextColumn("{task.description}"),
                BarColumn(),
                MofNCompleteColumn(),
                *remaining,
                TextColumn("{task.fields[more]}"),
            )
            self._bar = Bar(*columns, console=self._console, transient=True)
            self._task = self._bar.add_task(what, total=total, more="")

    @property
    def seconds(self) -> float:
        """The seconds since the start. Always greater than 0."""
        return max(time.monotonic() - self._began, 1e-6)

    def per_hour(self, count: int) -> int:
        """Converts ``count`` steps since the start to a rate per hour."""
        return round(count * 3600 / self.seconds)

    def advance(self, more: str = "") -> None:
        """Counts a step, and shows the text ``more`` beside the progress."""
        self._done += 1
        self._show(more, 1)

    def show_status(self, more: str) -> None:
        """Shows the text ``more`` beside the progress, without counting a step."""
        self._show(more, 0)

    def set_completed(self, done: int, total: int) -> None:
        """Shows that ``done`` of ``total`` steps are done. Both numbers may also decrease."""
        self._done, self._total = done, total
        if self._bar is not None:
            self._bar.update(self._task, completed=done, total=total)
        self._show("", 0)

    def _show(self, more: str, steps: int) -> None:
        if self._bar is not None:
            self._bar.update(self._task, advance=steps, more=more)
        elif time.monotonic() - self._last_printed >= EVERY_S:
            self._last_printed = time.monotonic()
            count_text = f"{self._done}" if self._total is None else f"{self._done} of {self._total}"
            sys.stderr.write(f"{count_text} {self._what}{', ' if more else ''}{more}\n")
            sys.stderr.flush()

    def say(self, text: str) -> None:
        """Prints a line above the bar."""
        self._console.print(text)

    def __enter__(self) -> Progress:
        if self._bar is not None:
            self._bar.start()
        return self

    def __exit__(self, *raised: object) -> None:
        if self._bar is not None:
            self._bar.stop()
