"""The status of a resource, with its conditions."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from quorate.ops.cli.values import format_utc
from quorate.ops.kubernetes.api import Object

RESYNC_S: Final = 30.0
"""Seconds between reconciliations of a resource when nothing changes in Kubernetes. They are needed because
the cluster also changes by itself."""
IN_PROGRESS_RESYNC_S: Final = 2.0
"""Seconds between reconciliations while a change is in progress."""


class Condition(NamedTuple):
    """One condition in a resource's status. ``reason`` is a machine-readable word, and ``message`` is a
    human-readable text."""

    type: str
    holds: bool
    reason: str
    message: str = ""


class Outcome(NamedTuple):
    """The result of one reconciliation of a resource."""

    conditions: Sequence[Condition]
    fields: dict[str, Any] = {}  # noqa: RUF012  # Never changed.
    """Further fields of the status."""
    again_s: float = RESYNC_S
    """The maximum number of seconds until the next reconciliation."""


def build_status(resource: Object, outcome: Outcome) -> Object:
    """Returns the resource's new status. A condition keeps its ``lastTransitionTime`` until its status
    changes."""
    previous = resource.get("status") or {}
    transition_times = {
        (old_condition.get("type"), old_condition.get("status")): old_condition["lastTransitionTime"]
        for old_condition in previous.get("conditions") or ()
        if old_condition.get("lastTransitionTime")
    }
    now = format_utc(time.time())
    generation = resource["metadata"]["generation"]
    conditions = []
    for condition in outcome.conditions:
        status = "True" if condition.holds else "False"
        conditions.append(
            {
                "type": condition.type,
                "status": status,
                "reason": condition.reason,
                "message": condition.message,
                "observedGeneration": generation,
                "lastTransitionTime": transition_times.get((condition.type, status), now),
            }
        )
    return {**previous, **outcome.fields, "observedGeneration": generation, "conditions": conditions}
