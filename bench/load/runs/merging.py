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
    group_repeats,
    headline_figure,
    ratio_by_repeat,
    verdict_on,
)
from quorate.bench.load.runs.ratios import Ratio, paired_ratio
from quorate.bench.load.runs.results import Failed, Measurement, Run, Shape, SubjectInfo
from quorate.bench.load.runs.shapes import shape_order

BASE: Final = "quorate"
"""The default base system, with which all other systems are compared."""


@dataclass(frozen=True, slots=True)
class MergedRuns:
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
    def _attempted_loads(self) -> list[tuple[str, Shape]]:
        """All pairs of system and load that were run, including those that failed in every repeat."""
        return [*self.by_load, *((one.subject, one.shape) for one in self.failed)]

    @property
    def workloads(self) -> list[str]:
        """The names of the workloads, in the order in which they ran."""
        return list(dict.fromkeys(shape.workload for _, shape in self._attempted_loads))

    def shapes(self, workload: str) -> list[Shape]:
        """The loads of a workload, sorted."""
        return sorted(
            {shape for _, shape in self._attempted_loads if shape.workload == workload}, key=shape_order
        )

    def find(self, subject: str, shape: Shape) -> Medians | None:
        """The results of one load on one system."""
        return self.by_load.get((subject, shape))

    def ratio(self, subject: str, shape: Shape) -> tuple[Ratio, str] | None:
        """Returns the ratio of a system's main metric to the base system's, and a verdict on that ratio.
        Returns None if ``subject`` is the base itself, or if either system lacks the metric or measured 0."""
        system, base, figure = self.find(subject, shape), self.find(self.base, shape), headline_figure(shape)
        if (
            system is None
            or base is None
            or system is base
            or figure not in system.figures.keys() & base.figures
        ):
            return None
        if self.run_numbers[subject, shape] == self.run_numbers[self.base, shape]:
            ratio = ratio_by_repeat(system, base, figure)
            return None if ratio is None else (ratio, verdict_on(figure, ratio))
        ratio = paired_ratio([(system.figures[figure].median, base.figures[figure].median)])
        return None if ratio is None else (ratio, "they did not take turns")

    def subjects_of(self, workload: str) -> list[SubjectInfo]:
        """The systems with results or failures of a workload."""
        names = {subject for subject, shape in self._attempted_loads if shape.workload == workload}
        return [one for one in self.subjects if one.name in names]


def merge(runs: Sequence[Run], base: str) -> MergedRuns:
    """Merges runs. Two runs may have measured the same system with the same load, or in different versions.
    That system is then listed twice, and the later entry gets its run's number in its name."""
    subjects: dict[str, SubjectInfo] = {}
    measurements: list[Measurement] = []
    failed: list[Failed] = []
    run_numbers: dict[tuple[str, Shape], int] = {}
    for number, run in enumerate(runs, 1):
        names = _assign_names(number, run, subjects, [*measurements, *failed])
        for subject in run.subjects:
            name = names[subject.name]
            if name not in subjects or subjects[name].missing:
                title = subject.title if name == subject.name else f"{subject.title}, run {number}"
                subjects[name] = msgspec.structs.replace(subject, name=name, title=title)
        for measurement in run.measurements:
            name = names.setdefault(measurement.subject, measurement.subject)
            subjects.setdefault(name, SubjectInfo(name=name, title=name))
            run_numbers[name, measurement.shape] = number
            measurements.append(msgspec.structs.replace(measurement, subject=name))
        failed += [
            msgspec.structs.replace(failure, subject=names.get(failure.subject, failure.subject))
            for failure in run.failed
        ]
    names_with_results = {one.subject for one in measurements} | {one.subject for one in failed}
    shown_subjects = sorted(
        (one for one in subjects.values() if one.name in names_with_results), key=lambda one: one.name != base
    )
    missing = [one for one in subjects.values() if one.name not in names_with_results]
    by_load = {(one.subject, one.shape): one for one in group_repeats(measurements)}
    return MergedRuns(
        list(runs),
        base,
        subjects=shown_subjects,
        missing=missing,
        by_load=by_load,
        failed=failed,
        run_numbers=run_numbers,
    )


def _assign_names(
    number: int, run: Run, subjects: dict[str, SubjectInfo], earlier: Sequence[Measurement | Failed]
) -> dict[str, str]:
    """Maps each system name of ``run`` to its name in the merged results. A name gets the run's number as a
    suffix if it would otherwise clash with an earlier run."""
    earlier_loads = {(one.subject, one.shape) for one in earlier}
    results: list[Measurement | Failed] = [*run.measurements, *run.failed]
    measured_again = {one.subject for one in results if (one.subject, one.shape) in earlier_loads}
    other_versions = {
        subject.name
        for subject in run.subjects
        if subject.name in subjects
        and not subject.missing
        and not subjects[subject.name].missing
        and subjects[subject.name].version != subject.version
    }
    to_rename = measured_again | other_versions
    return {
        info.name: f"{info.name} (run {number})" if info.name in to_rename else info.name
        for info in run.subjects
    }
