"""Runs trials against a system, and compares their observations with those from another system."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Any, Final, NamedTuple

from quorate.bench.verify.etcd_api import crowd, operating, outage, size
from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.scene import PATIENCE_S, Observations, Refused, Scene
from quorate.bench.verify.etcd_api.systems import System

Trial = Callable[[Scene], Observations]
AXES: Final[dict[str, tuple[Trial, ...]]] = {
    "size": size.TRIALS,
    "crowd": crowd.TRIALS,
    "operating": operating.TRIALS,
}
"""The trials by category. These trials need only the address of one member."""
TRIALS: Final = {trial.__name__: trial for trials in AXES.values() for trial in trials}
BREAK: Final = "broke off"
"""The name of the observation that is added when an error aborts a trial."""


class Result(NamedTuple):
    """A trial's observations on one system."""

    trial: str
    picked: dict[str, Any]
    """The sizes that the seed has chosen."""
    seen: dict[str, Any]


class Mismatch(NamedTuple):
    """An observation of a trial that differs between two systems."""

    trial: str
    picked: dict[str, Any]
    name: str
    expected: Any
    got: Any


def run(name: str, trial: Trial, address: str, seed: int, *, is_short: bool = False) -> Result:
    """Runs a trial on a connection of its own."""
    picked: dict[str, Any] = {}
    seen: dict[str, Any] = {}
    try:
        with EtcdConnection(address, PATIENCE_S) as client:
            client.widen_window()
            scene = Scene(client, address, name, seed, is_short=is_short)
            picked = scene.picked
            for what, value in trial(scene):
                seen[what] = value
    except (Refused, OSError, RuntimeError) as error:
        seen[BREAK] = f"after {next(reversed(seen), 'the start')!r}: {error!r}"
    return Result(name, picked, seen)


def run_all(trials: Iterable[Trial], address: str, seed: int, *, is_short: bool = False) -> list[Result]:
    """Runs trials one after the other."""
    return [run(trial.__name__, trial, address, seed, is_short=is_short) for trial in trials]


def run_logins(system: System, seed: int) -> Result:
    """Runs the login trial. It leaves access control enabled, so no other trial can use the system
    afterwards."""
    return run("logins", lambda scene: operating.logins(scene, system), system.addresses[0], seed)


def run_outages(system: System, seed: int) -> list[Result]:
    """Runs the outage trials. They leave one member of the system dead."""

    def find_member(*, leads: bool) -> str:
        system.wait()
        leaders = system.leaders()
        return next(address for address in system.addresses if (address in leaders) == leads)

    leads = Random(seed).random() < 0.5
    away = run(
        "majority_away", lambda scene: outage.majority_away(scene, system), find_member(leads=leads), seed
    )
    away.picked["at the leader"] = leads
    follower = find_member(leads=False)
    return [away, run("leader_killed", lambda scene: outage.leader_killed(scene, system), follower, seed)]


def mismatches(expected: Iterable[Result], actual: Iterable[Result]) -> Iterator[Mismatch]:
    """Yields the differences. An aborted trial is a mismatch even if it was aborted on both systems."""
    for reference, other in zip(expected, actual, strict=True):
        broke_off = BREAK in reference.seen or BREAK in other.seen
        for name in {**reference.seen, **other.seen}:
            values = reference.seen.get(name), other.seen.get(name)
            is_reached = not broke_off or (name in reference.seen and name in other.seen)
            if name == BREAK or (is_reached and values[0] != values[1]):
                yield Mismatch(reference.trial, reference.picked, name, *values)
