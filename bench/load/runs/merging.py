"""Merges several runs into one comparison."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from quorate.bench.load.runs.medians import (
    Failures,
    Medians,
    count_failures,
    group,
    headline,
    turn_by_turn,
    verdict_on,
)
from quorate.bench.load.runs.ratios import Ratio, paired
from quorate.bench.load.runs.results import Failed, Measurement, Run, Shape, SubjectInfo
from quorate.bench.load.runs.shapes import order

BASE: Final = "quorate"
"""The system that others are compared with, unless the user names another."""


@dataclass(frozen=True, slots=True)
class Merged:
    """The systems and results of all runs."""

    runs: Sequence[Run]
    base: str
    """The system with which the others are compared."""
    subjects: Sequence[SubjectInfo]
    """Systems with results or failures, the base first."""
    missing: Sequence[SubjectInfo]
    by_load: Mapping[tuple[str, Shape], Medians]
    """The summarized repeats of each load, by system and shape."""
    failed: Sequence[Failed]
    run_numbers: Mapping[tuple[str, Shape], int]
    """The number of the run that measured each load, by system and shape."""

    @property
    def medians(self) -> list[Medians]:
        """The summarized repeats of all loads, in the order in which they were first measured."""
        return list(self.by_load.values())

    @property
    def failures(self) -> list[Failures]:
        """Failed repeats, failed calls and lost locks."""
        return count_failures((one for load in self.medians for one in load.measurements), self.failed)

    @property
    def _attempted(self) -> list[tuple[str, Shape]]:
        """All pairs of system and load that were run, including those that failed in every repeat."""
        return [*self.by_load, *((one.subject, one.shape) for one in self.failed)]

    @property
    def workloads(self) -> list[str]:
        """The names of the workloads, in the order in which they ran."""
        return list(dict.fromkeys(shape.workload for _, shape in self._attempted))

    def shapes(self, workload: str) -> list[Shape]:
        """The loads of a workload, sorted."""
        return sorted({shape for _, shape in self._attempted if shape.workload == workload}, key=order)

    def find(self, subject: str, shape: Shape) -> Medians | None:
        """The results of one load on one system."""
        return self.by_load.get((subject, shape))

    def ratio(self, subject: str, shape: Shape) -> tuple[Ratio, str] | None:
        """Returns the ratio of a system's main metric to the base's, and the verdict on it. Returns None for
        the base itself, and if either side lacks the metric or measured 0."""
        system, base, figure = self.find(subject, shape), self.find(self.base, shape), headline(shape)
        if (
            system is None
            or base is None
            or system is base
            or figure not in system.figures.keys() & base.figures
        ):
            return None
        if self.run_numbers[subject, shape] == self.run_numbers[self.base, shape]:
            ratio = turn_by_turn(system, base, figure)
            return None if ratio is None else (ratio, verdict_on(figure, ratio))
        ratio = paired([(system.figures[figure].median, base.figures[figure].median)])
        return None if ratio is None else (ratio, "they did not take turns")

    def of(self, workload: str) -> list[SubjectInfo]:
        """The systems with results or failures of a workload."""
        having = {subject for subject, shape in self._attempted if shape.workload == workload}
        return [one for one in self.subjects if one.name in having]


def merge(runs: Sequence[Run], base: str) -> Merged:
    """Merges runs. If two runs measured a system with the same load, or in different versions, it is treated
    as two systems, and the later one gets its run's number in its name."""
    subjects: dict[str, SubjectInfo] = {}
    measurements: list[Measurement] = []
    failed: list[Failed] = []
    numbers: dict[tuple[str, Shape], int] = {}
    for number, run in enumerate(runs, 1):
        names = _names(number, run, subjects, [*measurements, *failed])
        for one in run.subjects:
            name = names[one.name]
            if name not in subjects or subjects[name].missing:
                title = one.title if name == one.name else f"{one.title}, run {number}"
                subjects[name] = msgspec.structs.replace(one, name=name, title=title)
        for taken in run.measurements:
            name = names.setdefault(taken.subject, taken.subject)
            subjects.setdefault(name, SubjectInfo(name=name, title=name))
            numbers[name, taken.shape] = number
            measurements.append(msgspec.structs.replace(taken, subject=name))
        failed += [
            msgspec.structs.replace(one, subject=names.get(one.subject, one.subject)) for one in run.failed
        ]
    having = {one.subject for one in measurements} | {one.subject for one in failed}
    shown = sorted((one for one in subjects.values() if one.name in having), key=lambda one: one.name != base)
    missing = [one for one in subjects.values() if one.name not in having]
    by_load = {(one.subject, one.shape): one for one in group(measurements)}
    return Merged(
        list(runs), base, subjects=shown, missing=missing, by_load=by_load, failed=failed, run_numbers=numbers
    )


def _names(
    number: int, run: Run, subjects: dict[str, SubjectInfo], earlier: Sequence[Measurement | Failed]
) -> dict[str, str]:
    """Maps the names of a run's systems to their merged names, which differ from those of earlier runs where
    needed."""
    taken = {(one.subject, one.shape) for one in earlier}
    results: list[Measurement | Failed] = [*run.measurements, *run.failed]
    again = {one.subject for one in results if (one.subject, one.shape) in taken}
    others = {
        one.name
        for one in run.subjects
        if one.name in subjects
        and not one.missing
        and not subjects[one.name].missing
        and subjects[one.name].version != one.version
    }
    apart = again | others
    return {one.name: f"{one.name} (run {number})" if one.name in apart else one.name for one in run.subjects}
