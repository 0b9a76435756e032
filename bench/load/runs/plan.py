"""The measurements of a run, and their order."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.subjects import Subject
from quorate.bench.load.runs.workloads import (
    BROKER_WORKLOADS,
    DRAINS,
    HOLDING_WORKLOADS,
    WORKLOADS,
    check_clients,
)
from quorate.bench.load.targets.running import RunningCluster

START_S: Final = 5.0
"""The estimated time to start and stop a cluster."""
LOADER_S: Final = 1.0
"""The estimated time for a load generator to start and prepare its data."""
CLIENT_S: Final = 0.02
"""The estimated time for each additional client to connect and register."""
EXTRA_S: Final = {"recovery": 6.0, "fanout": 5.0, "hold-kill": 20.0, "hold-restart": 40.0}
"""The estimated extra seconds that some workloads take."""


def build_shapes(
    workloads: Sequence[str],
    *,
    callers: Sequence[int] | None = None,
    groups: Sequence[int] = (16,),
    value_bytes: Sequence[int] | None = None,
    rate: float | None = None,
    nodes: int = 3,
    keys: int = 1000,
    clients: Sequence[int] | None = None,
    contenders: Sequence[int] | None = None,
) -> list[Shape]:
    """Returns a load shape for each combination of the arguments, with the ``recovery`` loads last. If
    ``clients`` is given but ``callers`` is not, each client has one caller. Raises ValueError for an
    impossible combination, or KeyError for an unknown workload."""
    unique_shapes: dict[Shape, None] = {}
    for name in workloads:
        workload = WORKLOADS[name]
        if rate is not None and not workload.at_rate:
            raise ValueError(f"calls of {name} cannot be begun at a rate")
        caller_counts = workload.callers if workload.fixed_callers else callers
        if name == "lock-contended" and contenders:
            caller_counts = contenders
        if rate is not None and not caller_counts and not clients:
            caller_counts = (workload.open_callers,)
        counts = workload.caller_client_counts(caller_counts, clients)
        sizes = (value_bytes or workload.value_bytes or (128,)) if workload.has_values else (128,)
        for group_count in groups:
            for size in sizes:
                for count, client_count in counts:
                    check_clients(name, count, client_count)
                    shape = Shape(
                        workload=workload.load or name,
                        callers=count,
                        groups=group_count,
                        nodes=nodes,
                        value_bytes=size,
                        keys=keys,
                        rate=rate,
                        clients=client_count,
                    )
                    unique_shapes[shape] = None
    # ``recovery`` runs last because it kills a node. That node loses its caches and leads fewer groups
    # afterwards, which would distort later measurements.
    return sorted(unique_shapes, key=lambda shape: shape.workload == "recovery")


@dataclass(frozen=True, slots=True)
class Step:
    """One planned measurement: a system, a load and the number of the repeat."""

    subject: Subject
    shape: Shape
    repeat: int


@dataclass(frozen=True, slots=True)
class ClusterPlan:
    """The measurements to make on one new cluster."""

    server: Subject
    """The subject that starts the cluster."""
    nodes: int
    groups: int
    steps: tuple[Step, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The plan of one benchmark run.

    Only one cluster runs at a time, since even an idle one takes CPU time. The systems take turns, and their
    order is reversed in every second repeat. So a drift in the host's speed affects all systems alike.
    """

    subjects: Sequence[Subject] = ()
    shapes: Sequence[Shape] = ()
    repeats: int
    seconds: float
    warm_up: float
    rates: int = 1
    """An estimate of how many rates each step measures. A rate search picks the actual rates while it
    runs."""

    def batches(self) -> Iterator[ClusterPlan]:
        """Yields each cluster to start, with the steps to run on it, in order."""
        servers: dict[str, list[Subject]] = {}
        for subject in self.subjects:
            servers.setdefault(subject.server, []).append(subject)
        for repeat in range(self.repeats):
            for nodes, groups in dict.fromkeys((shape.nodes, shape.groups) for shape in self.shapes):
                order = list(servers.values())
                for subjects in order if repeat % 2 == 0 else reversed(order):
                    steps = tuple(self._steps(subjects, nodes, groups, repeat))
                    shared_steps = tuple(
                        step for step in steps if step.shape.workload not in HOLDING_WORKLOADS
                    )
                    # Each lock-holder load gets a new cluster. Otherwise it could reuse memory left over from
                    # earlier loads, which would hide its own memory use.
                    isolated_steps = [(step,) for step in steps if step.shape.workload in HOLDING_WORKLOADS]
                    for cluster_steps in filter(None, (shared_steps, *isolated_steps)):
                        yield ClusterPlan(subjects[0], nodes, groups, cluster_steps)

    def _steps(self, subjects: Sequence[Subject], nodes: int, groups: int, repeat: int) -> Iterator[Step]:
        for shape in self.shapes:
            if (shape.nodes, shape.groups) != (nodes, groups):
                continue
            for subject in subjects if repeat % 2 == 0 else reversed(subjects):
                if shape.workload in subject.workloads and (shape.clients == 1 or subject.spreads):
                    yield Step(subject, shape, repeat)

    @property
    def count(self) -> int:
        """The number of measurements."""
        return self.rates * sum(len(batch.steps) for batch in self.batches())

    def expected_s(self, step: Step) -> float:
        """Returns the estimated seconds for one measurement, without the start of the cluster."""
        extra_clients = step.shape.clients - 1 + step.shape.idle_watchers
        extra_s = EXTRA_S.get(step.shape.workload, 0.0) + CLIENT_S * extra_clients
        # Filling or clearing the backlog takes about as long as the load.
        if step.shape.workload in (*DRAINS, *BROKER_WORKLOADS):
            extra_s += self.seconds + self.warm_up
        if isinstance(step.subject, RunningCluster):
            extra_s += step.subject.preparation_s(step.shape)
        return self.seconds + self.warm_up + LOADER_S + extra_s

    @property
    def total_s(self) -> float:
        """The estimated seconds for the whole run."""
        return sum(START_S + self.rates * sum(map(self.expected_s, batch.steps)) for batch in self.batches())
