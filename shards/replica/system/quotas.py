"""Quotas of namespaces, as settings in group 0.

Nodes of an older release, even at the same feature level, know only the settings ``quota-`` and
``over-quota-``, for keys. They ignore the others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.operations import Refused
from quorate.shards.replica.system.records import setting_record

_QUOTA: Final = "quota-"
"""The setting ``quota-<namespace>`` holds the namespace's maximum number of keys."""
_OVER: Final = "over-quota-"
"""The setting ``over-quota-<namespace>`` exists while the namespace has reached its quota of keys. It holds
the ids of the namespace's primitives, at most :data:`IDS_A_RECORD`."""
_LIMITS: Final = "limits-"
"""The setting ``limits-<namespace>`` holds all of the namespace's quotas except the key quota, by kind of
resource."""
_REACHED: Final = "reached-"
"""The setting ``reached-<namespace>`` holds the measured usage for each kind of quota that the namespace has
reached."""
_IDS: Final = "ids-"
"""The settings ``ids-0-<namespace>``, ``ids-1-<namespace>`` and so on hold the ids of the primitives of a
namespace that has reached a quota. The ids are split up to limit the size of each record."""
_RESERVE: Final = "reserve-"
"""The setting ``reserve-<namespace>`` exists while the namespace has reached a quota of keys or bytes.
Clients that connect with ``quota_reserve``, such as consumers of queues, may exceed such a quota. For each
kind, the setting holds the usage at which these clients are refused too, or 0 until the usage has been
measured a second time."""
_ALL: Final = (_QUOTA, _OVER, _LIMITS, _REACHED, _IDS, _RESERVE)
IDS_A_RECORD: Final = 1200
"""The maximum number of primitive ids in one setting, because a record's arguments are limited to 16 KiB."""
_ID_BYTES: Final = 10


class Kind:
    """The resources that a quota can limit. The names are in records of group 0, and are options of ``quorate
    quota set``."""

    KEYS: Final = "keys"
    BYTES: Final = "bytes"
    WAITING: Final = "waiting_calls"
    WATCHES: Final = "watches"


KINDS: Final = (Kind.KEYS, Kind.BYTES, Kind.WAITING, Kind.WATCHES)
STORING: Final = (Kind.KEYS, Kind.BYTES)
"""The kinds of quota that, once reached, block calls that may store data."""
AGE: Final = "age_s"
STALE: Final = "stale"
"""``AGE`` and ``STALE`` are extra keys in a namespace's usage, next to the quota kinds. ``AGE`` maps to the
age of the oldest measurement in the usage, and ``STALE`` to 1 if that measurement is too old."""
MAKES_ROOM: Final = "remove something (key spaces keep what was removed until `compact`)"
REMEDIES: Final[Mapping[str, str]] = {
    Kind.KEYS: "remove some",
    Kind.BYTES: MAKES_ROOM,
    Kind.WAITING: "try again when fewer wait",
    Kind.WATCHES: "end some",
}
"""The advice that an error message gives for each kind of quota that is reached."""


class Over(NamedTuple):
    """The errors with which nodes refuse calls in a namespace that has reached a quota. A field is None if
    that kind of call is still permitted."""

    storing: Refused | None
    """The error for calls that may store something new."""
    waiting: Refused | None
    """The error for calls that would wait."""
    watching: Refused | None
    """The error for new watches."""
    has_reserve: bool = False
    """Whether clients that connect with ``quota_reserve`` may still store data beyond the quota, because
    their extra allowance is not used up."""


class Refusals(NamedTuple):
    """The errors that nodes currently give because namespaces have reached their quotas, indexed both by
    primitive and by namespace."""

    primitives: Mapping[PrimitiveId, Over]
    """The refusals for each primitive whose namespace has reached a quota."""
    namespaces: Mapping[str, Over]
    """The refusals for each namespace in which no new primitives may be created."""


def count_stale(usage: Mapping[str, Mapping[str, int]]) -> int:
    """Returns the number of namespaces whose usage is out of date."""
    return sum([used.get(STALE, 0) for used in usage.values()])


def of_quotas(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns those of the cluster's ``settings`` that define namespaces' quotas, or record that quotas are
    reached."""
    return {name: value for name, value in settings.items() if name.startswith(_ALL)}


def quota_records(settings: Mapping[str, Any], namespace: str, limits: Mapping[str, int]) -> list[bytes]:
    """Encodes the records for group 0 that replace all quotas of a namespace with ``limits``, which maps a
    resource, such as ``keys`` or ``bytes``, to its limit. ``settings`` are the cluster's current settings."""
    others = {kind: limit for kind, limit in limits.items() if kind != Kind.KEYS}
    records = [setting_record(_QUOTA + namespace, limits.get(Kind.KEYS))]
    if others or _LIMITS + namespace in settings:
        records.append(setting_record(_LIMITS + namespace, others or None))
    return records


def quotas(settings: Mapping[str, Any]) -> dict[str, dict[str, int]]:
    """Reads all quotas from the cluster's settings, as ``{namespace: {resource: limit}}``. The resources are
    ``keys``, ``bytes``, ``waiting_calls`` and ``watches``."""
    by_namespace: dict[str, dict[str, int]] = {}
    for name, value in settings.items():
        if name.startswith(_QUOTA):
            by_namespace.setdefault(name.removeprefix(_QUOTA), {})[Kind.KEYS] = value
        elif name.startswith(_LIMITS):
            by_namespace.setdefault(name.removeprefix(_LIMITS), {}).update(value)
    return by_namespace


def reached_records(
    settings: Mapping[str, Any], namespace: str, used: Mapping[str, int], ids: Collection[PrimitiveId]
) -> list[bytes]:
    """Encodes the records for group 0 that tell all nodes which quotas a namespace has reached. ``used`` maps
    each resource whose quota is reached, such as ``bytes``, to its usage. ``ids`` has the namespace's
    primitives, whose calls the nodes will refuse. Records that would not change the cluster's ``settings``
    are left out."""
    wanted: dict[str, Any] = {}
    if used:
        encoded = sorted(id.to_bytes() for id in ids)
        wanted[_REACHED + namespace] = dict(used)
        for number, first in enumerate(range(0, len(encoded), IDS_A_RECORD)):
            wanted[f"{_IDS}{number}-{namespace}"] = b"".join(encoded[first : first + IDS_A_RECORD])
        if Kind.KEYS in used:
            wanted[_OVER + namespace] = encoded[:IDS_A_RECORD]
    present = {
        name: value
        for name, value in settings.items()
        if name in (_OVER + namespace, _REACHED + namespace) or _namespace_of_ids(name) == namespace
    }
    names = [*wanted, *(name for name in present if name not in wanted)]
    return [setting_record(name, wanted.get(name)) for name in names if wanted.get(name) != present.get(name)]


def reserve_records(settings: Mapping[str, Any], namespace: str, used: Mapping[str, int]) -> list[bytes]:
    """Encodes the record for group 0 that updates a namespace's reserve; the list is empty if nothing
    changes. The reserve is the amount by which clients that connect with ``quota_reserve``, such as consumers
    of queues, may exceed a quota. ``used`` maps each resource whose quota is reached, such as ``bytes``, to
    its usage.

    Usage is measured periodically. The reserve is half of the usage at the second measurement that finds the
    quota reached. The first measurement would be too low, because other clients keep writing until it is
    recorded. The resulting limit then stays fixed until the namespace is below its quota.
    """
    present, limits = settings.get(_RESERVE + namespace, {}), quotas(settings).get(namespace, {})
    before = settings.get(_REACHED + namespace, {})
    ends: dict[str, int] = {}
    for kind in STORING:
        if kind in used and kind in limits:
            was_reached = before.get(kind, 0) >= limits[kind]
            ends[kind] = (present.get(kind) or (3 * used[kind] + 1) // 2) if was_reached else 0
    return [] if ends == present else [setting_record(_RESERVE + namespace, ends or None)]


def reached(settings: Mapping[str, Any]) -> dict[str, dict[str, int]]:
    """Reads from the cluster's settings which quotas are reached, as ``{namespace: {resource: usage}}``. A
    resource is, for example, ``keys`` or ``bytes``. The usage is 0 if it was not recorded."""
    by_namespace: dict[str, dict[str, int]] = {}
    for name, value in settings.items():
        if name.startswith(_REACHED):
            # A group 0 leader of an older release updates only the ``over-quota-`` setting, so that setting
            # decides whether the key quota is reached.
            namespace = name.removeprefix(_REACHED)
            is_over = _OVER + namespace in settings
            used = {kind: usage for kind, usage in value.items() if kind != Kind.KEYS or is_over}
            if used:
                by_namespace.setdefault(namespace, {}).update(used)
        elif name.startswith(_OVER):
            by_namespace.setdefault(name.removeprefix(_OVER), {}).setdefault(Kind.KEYS, 0)
    return by_namespace


def _namespace_of_ids(name: str) -> str | None:
    """Returns the namespace from a setting's name of the form ``ids-<number>-<namespace>``; None for any
    other name. Such settings list the primitives of a namespace that has reached a quota."""
    return name.removeprefix(_IDS).partition("-")[2] if name.startswith(_IDS) else None


def list_ids(settings: Mapping[str, Any], namespace: str) -> Iterator[PrimitiveId]:
    """Yields the ids of a namespace's primitives, which the cluster's settings list while the namespace has
    reached a quota. An id may be yielded twice."""
    yield from map(PrimitiveId.from_bytes, settings.get(_OVER + namespace, ()))
    for name, value in settings.items():
        if _namespace_of_ids(name) == namespace:
            for at in range(0, len(value), _ID_BYTES):
                yield PrimitiveId.from_bytes(value[at : at + _ID_BYTES])


def refusals(settings: Mapping[str, Any]) -> Refusals:
    """Builds, from the cluster's settings, the errors that nodes must give for each namespace that has
    reached a quota, and for each of its primitives."""
    primitives: dict[PrimitiveId, Over] = {}
    namespaces: dict[str, Over] = {}
    limits = quotas(settings)
    for namespace, used in reached(settings).items():
        limit = limits.get(namespace, {})
        storing, ends = refusal(namespace, limit, used, STORING), settings.get(_RESERVE + namespace)
        spent = [kind for kind in STORING if ends is None or 0 < ends.get(kind, 0) <= used.get(kind, 0)]
        over = Over(
            storing,
            refusal(namespace, limit, used, (Kind.WAITING,)),
            refusal(namespace, limit, used, (Kind.WATCHES,)),
            has_reserve=storing is not None and refusal(namespace, limit, used, spent) is None,
        )
        if over.storing is not None:
            namespaces[namespace] = over
        if any(over):
            primitives.update(dict.fromkeys(list_ids(settings, namespace), over))
    return Refusals(primitives, namespaces)


def flag(kind: str) -> str:
    """Returns the option of ``quorate quota set`` that limits the resource ``kind``: for example
    ``--waiting-calls`` for ``waiting_calls``."""
    return f"--{kind.replace('_', '-')}"


def refusal(
    namespace: str, limits: Mapping[str, int], used: Mapping[str, int], kinds: Collection[str]
) -> Refused | None:
    """Returns the error for the first of the resources ``kinds``, such as ``keys`` or ``bytes``, whose quota
    the namespace has reached; None if there is none. ``limits`` has the quota of each resource, and ``used``
    the recorded usage of the resources whose quotas were reached."""
    for kind in kinds:
        limit, has = limits.get(kind), used.get(kind)
        # A recorded usage below the limit means that the quota has been raised.
        if limit is None or has is None or 0 < has < limit:
            continue
        argument = namespace or "''"
        state = f"it has {has}" if has else "it has no room"
        return Refused(
            Code.QUOTA,
            f"the namespace {namespace!r} has reached its quota of {limit} {kind.replace('_', ' ')}: {state}"
            f"; {REMEDIES[kind]}, or raise the quota with `quorate quota set {argument} {flag(kind)} N`",
        )
    return None
