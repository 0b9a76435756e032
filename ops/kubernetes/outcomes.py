"""The status of a resource, with its conditions."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from quorate.ops.kubernetes.api import Object

LOOK_S: Final = 30.0
"""How often a resource is looked at without a change in Kubernetes: the cluster changes by itself, too."""
SOON_S: Final = 2.0
"""The same while something is under way."""


class Condition(NamedTuple):
    """One aspect of a resource's state. ``reason`` is a word for programs, ``message`` a text for people."""

    type: str
    holds: bool
    reason: str
    message: str = ""


class Outcome(NamedTuple):
    """The result of a look at a resource."""

    conditions: Sequence[Condition]
    fields: dict[str, Any] = {}  # noqa: RUF012  # Never changed.
    """Further fields of the status."""
    again_s: float = LOOK_S
    """When to look again at the latest."""


def status_of(resource: Object, outcome: Outcome) -> Object:
    """The resource's new status. A condition keeps its time as long as it holds or not."""
    previous = resource.get("status") or {}
    times = {
        (one.get("type"), one.get("status")): one["lastTransitionTime"]
        for one in previous.get("conditions") or ()
        if one.get("lastTransitionTime")
    }
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    generation = resource["metadata"]["generation"]
    conditions = []
    for one in outcome.conditions:
        status = "True" if one.holds else "False"
        conditions.append(
            {
                "type": one.type,
                "status": status,
                "reason": one.reason,
                "message": one.message,
                "observedGeneration": generation,
                "lastTransitionTime": times.get((one.type, status), now),
            }
        )
    return {**previous, **outcome.fields, "observedGeneration": generation, "conditions": conditions}
