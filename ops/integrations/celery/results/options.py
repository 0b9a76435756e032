"""The options of the result backend, which Celery's setting ``result_backend_transport_options`` gives."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any, Final

from quorate.ops.integrations.settings import check_options

WATCHES_MAX: Final = 4096
"""A node serves this many watches for one connection."""


@dataclass(frozen=True)
class Options:
    """Raises ValueError for an invalid value. The ``CLIENT_OPTIONS`` go to the client instead."""

    map: str = "celery/results"
    """The name of the map that holds results, groups and chords."""
    global_keyprefix: str | None = None
    """A prefix for all keys, as in Celery's other backends."""
    call_timeout: float | None = 30.0
    """Seconds that a call such as ``result.state`` or ``forget()`` waits for the cluster. None: no limit.
    Unless it is given, calls outside tasks also fail once the cluster is down; see ``outages``."""
    store_timeout: float | None = None
    """Seconds that a worker waits for the cluster to store a state or to count a task of a chord. By default
    there is no limit, because a worker that gives up loses the result."""
    watches: int = 256
    """How many unfinished tasks of a group one waiting call watches at a time."""

    def __post_init__(self) -> None:
        if not isinstance(self.map, str) or not self.map:
            raise ValueError(f"the option 'map' is {self.map!r}: give a name, such as {Options.map!r}")
        if not isinstance(self.global_keyprefix, str | None):
            raise ValueError(f"the option 'global_keyprefix' is {self.global_keyprefix!r}: give a str")  # noqa: TRY004
        for name in ("call_timeout", "store_timeout"):
            seconds = getattr(self, name)
            if seconds is not None and not (type(seconds) in (int, float) and 0 < seconds < float("inf")):
                raise ValueError(f"the option {name!r} is {seconds!r}: give seconds above 0, or None")
        if type(self.watches) is not int or not 1 <= self.watches <= WATCHES_MAX:
            raise ValueError(f"the option 'watches' is {self.watches!r}: give an int from 1 to {WATCHES_MAX}")


def read_options(settings: Mapping[str, Any]) -> Options:
    """Returns the backend's own options. Raises ValueError for an unknown name or an invalid value."""
    own = [field.name for field in fields(Options)]
    check_options("result_backend_transport_options", settings, own)
    return Options(**{name: settings[name] for name in own if name in settings})
