"""The load options that only some workloads and load generators support. A workload or generator rejects the
options that it does not support."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final

from msgspec.structs import replace

from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import ATOMIC_KEYS, ATOMIC_WORKLOADS, TRANSFERS, WORKLOADS

DISTRIBUTIONS: Final = ("uniform", "zipfian")
DATA_OPTIONS: Final = ("distribution", "read_share", "incompressible")
NATIVE_OPTIONS: Final = (*DATA_OPTIONS, "leases", "watchers", "idle_watchers")
"""The options that etcd's load generator in Go supports."""
OPTIONS: Final = (*NATIVE_OPTIONS, "processes")
"""The names of all optional load settings. Each name is a field of ``Shape``."""
DEFAULTS: Final = Shape(workload="", callers=1)
PROCESSES_MAX: Final = 256
WATCHERS_MAX: Final = 10_000
_WORKLOAD_OF_OPTION: Final = {"read_share": "mixed", "watchers": "fanout"}
_ENTRY_WORKLOADS: Final = ("write", "read", "read-sequential", "mixed")


def non_default_options(shape: Shape) -> dict[str, Any]:
    """The options in which a shape differs from the defaults."""
    return {name: getattr(shape, name) for name in OPTIONS if getattr(shape, name) != getattr(DEFAULTS, name)}


def format_flag(name: str) -> str:
    """An option's name on the command line."""
    return f"--{name.replace('_', '-')}"


def option_words(shape: Shape) -> list[str]:
    """Returns the shape's non-default options as command-line arguments for a load generator."""
    return [
        format_flag(name) if value is True else f"{format_flag(name)}={value}"
        for name, value in non_default_options(shape).items()
    ]


def find_unsupported_flags(shape: Shape, supported: Collection[str]) -> list[str]:
    """Returns the flags of the shape's non-default options that are not among ``supported``."""
    return [format_flag(name) for name in non_default_options(shape) if name not in supported]


def with_options(shapes: Sequence[Shape], options: Shape, *, default_callers: bool) -> list[Shape]:
    """Returns the shapes with the non-default options of ``options`` applied. With ``default_callers``, the
    number of callers is increased to at least one per process. Raises ValueError as :func:`check_options`
    does."""
    workloads = {shape.workload for shape in shapes}
    new_shapes = []
    for shape in shapes:
        changes = non_default_options(options)
        for name, owning_workload in _WORKLOAD_OF_OPTION.items():
            if owning_workload in workloads and shape.workload != owning_workload:
                changes.pop(name, None)
        if default_callers and not WORKLOADS[shape.workload].fixed_callers:
            changes["callers"] = max(shape.callers, options.processes)
        new_shapes.append(replace(shape, **changes))
        check_options(new_shapes[-1])
    return list(dict.fromkeys(new_shapes))


def check_options(shape: Shape) -> None:
    """Raises ValueError if an option is out of range, or would have no effect on the workload."""
    options, workload, processes = non_default_options(shape), WORKLOADS[shape.workload], shape.processes
    if not 0 <= shape.read_share <= 1:
        raise ValueError(f"--read-share {shape.read_share:g}: expected 0 to 1, like 0.95")
    if not 1 <= shape.watchers <= WATCHERS_MAX:
        raise ValueError(f"--watchers {shape.watchers}: expected 1 to {WATCHERS_MAX:,}")
    if not 0 <= shape.idle_watchers <= WATCHERS_MAX:
        raise ValueError(f"--idle-watchers {shape.idle_watchers}: expected 0 to {WATCHERS_MAX:,}")
    for name, owner in _WORKLOAD_OF_OPTION.items():
        if name in options and shape.workload != owner:
            raise ValueError(
                f"{format_flag(name)} does not apply to {shape.workload}; choose the workload {owner}"
            )
    for name in ("distribution", "incompressible"):
        if name in options and shape.workload not in _ENTRY_WORKLOADS:
            remedy = f"choose from the workloads {', '.join(_ENTRY_WORKLOADS)}"
            raise ValueError(f"{format_flag(name)} does not apply to {shape.workload}; {remedy}")
    if shape.workload in TRANSFERS and shape.keys < 2:
        raise ValueError(f"--keys {shape.keys}: a transfer needs two keys; choose at least 2")
    if shape.workload in ATOMIC_WORKLOADS and shape.keys < ATOMIC_KEYS:
        raise ValueError(f"--keys {shape.keys}: too few for {shape.workload}; choose at least {ATOMIC_KEYS}")
    if shape.leases and (workload.holds or not workload.spreads):
        raise ValueError(
            f"--leases does not apply to {shape.workload}, which makes its own clients; leave it out"
        )
    if not 1 <= processes <= PROCESSES_MAX:
        raise ValueError(f"--processes {processes}: expected 1 to {PROCESSES_MAX}")
    has_independent_callers = (workload.spreads or workload.at_rate) and not workload.holds
    if processes > 1 and (workload.one_process or not has_independent_callers):
        raise ValueError(f"--processes does not apply to {shape.workload}; leave it out")
    noun, limit = ("clients", shape.clients) if shape.clients > 1 else ("callers", shape.callers)
    if processes > limit:
        raise ValueError(f"--processes {processes}: more processes than {noun}; choose at most {limit}")
