"""The controller's checks and status fields for a cluster whose data is in a database.

The CustomResourceDefinition rejects the same mistakes. The controller checks them again, since a resource can
be deleted and recreated while its volumes stay.
"""

from __future__ import annotations

from typing import Final

from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.objects import SCHEMA_ANNOTATION, schema_of
from quorate.ops.kubernetes.outcomes import Condition
from quorate.router.wire.status import Database

_MOVE_DATA_ADVICE: Final = (
    "move the data to a new cluster with `quorate snapshot save` and `quorate snapshot restore`"
)


def find_inapplicable_field(spec: Object) -> str:
    """Returns an error message if the spec uses a database and sets a field that applies only to volumes.
    Otherwise returns an empty string."""
    if not spec.get("database"):
        return ""
    reasons = {
        "storage": "its pods claim no volumes",
        "stopSeconds": "its pods have no data to move",
        "restore": "`quorate snapshot restore --database` fills the database before the cluster starts",
        "settings.replicas": "the database keeps the only copy",
        "settings.leaders": "one process leads all groups",
        "settings.processes": "one process does all the work",
    }
    field_names = {*spec, *(f"settings.{name}" for name in spec.get("settings") or ())}
    for name, reason in reasons.items():
        if name in field_names:
            return f"{name} does not apply to a cluster on a database, since {reason}: leave it out"
    return ""


async def find_orphaned_data(api: Api, cluster: Object, stateful_set: Object | None) -> str:
    """Checks that the resource still points to where the cluster's existing data is. Returns an error message
    if it now names another schema, or has switched between volumes and a database. Otherwise returns an empty
    string."""
    name, namespace = cluster["metadata"]["name"], cluster["metadata"]["namespace"]
    desired_schema = schema_of(cluster["spec"])
    previous = stateful_set or await api.find(path_of("v1", "configmaps", namespace, name))
    schema = ((previous or {}).get("metadata", {}).get("annotations") or {}).get(SCHEMA_ANNOTATION, "")
    if schema == desired_schema:
        return ""
    if schema:
        place = f"the schema {desired_schema}" if desired_schema else "volumes"
        return (
            f"the cluster's data is in the schema {schema} of a database, and it would begin empty with "
            f"{place}: undo the change, or {_MOVE_DATA_ADVICE}"
        )
    on_volumes = "the cluster's data is on volumes, and it would begin empty with a database"
    if stateful_set is not None:
        return f"{on_volumes}: undo the change, or {_MOVE_DATA_ADVICE}"
    claim = f"data-{name}-0"
    if await api.find(path_of("v1", "persistentvolumeclaims", namespace, claim)) is not None:
        return (
            f"{on_volumes}: {_MOVE_DATA_ADVICE}; to keep the name, "
            f"then delete the claim {claim} and its siblings"
        )
    return ""


def role_fields(database: Database | None) -> Object:
    """Returns the status fields ``active`` and ``standbys``. ``database`` is the active process's report, or
    None if no process answers. The standbys are the processes that could take over according to that report,
    as in ``quorate status``."""
    if database is None:
        return {"active": "", "standbys": []}
    standbys = [
        process["name"]
        for process in database["processes"]
        if process["state"] == "standby" and process["name"] != database["name"]
    ]
    return {"active": database["name"], "standbys": standbys}


def find_fault(database: Database, name: str, replicas: int) -> Condition | None:
    """Checks for faults that pod readiness does not reveal. Returns a false ``Ready`` condition for the first
    such fault, or None. The condition omits the database's error texts, because they contain parts of the
    database URL."""
    active = database["name"]
    if database["lost_writes"]:
        return Condition(
            "Ready",
            False,
            "LostWrites",
            f"a client has seen writes that the database lacks: see the log of {active}",
        )
    if database["problem"]:
        return Condition("Ready", False, "DatabaseFails", f"the database fails: see the log of {active}")
    healthy_pods = {active, *role_fields(database)["standbys"]}
    states = {one["name"]: one["state"] for one in database["processes"] if one["state"] != "silent"}
    for pod in (f"{name}-{ordinal}" for ordinal in range(replicas)):
        if pod not in healthy_pods:
            text = (
                f"{pod} is {states[pod]}, and cannot take over from {active}; if that lasts, see its log"
                if pod in states
                else f"{pod} is no standby of {active}; if that lasts, see its log, and check that the "
                "secret still names the same database"
            )
            return Condition("Ready", False, "NoStandby", text)
    return None
