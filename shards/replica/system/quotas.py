"""Quotas of namespaces, as settings in group 0.

The quota of keys uses the settings ``quota-`` and ``over-quota-``. The other quotas have settings of their
own.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.operations import Refused
from quorate.shards.replica.system.records import setting_record

_KEY_QUOTA_PREFIX: Final = "quota-"
"""The setting ``quota-<namespace>`` holds the namespace's maximum number of keys."""
_OVER_QUOTA_PREFIX: Final = "over-quota-"
"""The setting ``over-quota-<namespace>`` exists while the namespace has reached its quota of keys. It holds
the ids of the namespace's primitives, at most :data:`IDS_PER_RECORD`."""
_LIMITS_PREFIX: Final = "limits-"
"""The setting ``limits-<namespace>`` holds all of the namespace's quotas except the key quota, by kind of
resource."""
_REACHED_PREFIX: Final = "reached-"
"""The setting ``reached-<namespace>`` holds the measured usage for each kind of quota that the namespace has
reached."""
_IDS_PREFIX: Final = "ids-"
"""The settings ``ids-0-<namespace>``, ``ids-1-<namespace>`` and so on hold the ids of the primitives of a
namespace that has reached a quota. The ids are split up to limit the size of each record."""
_RESERVE_PREFIX: Final = "reserve-"
"""The setting ``reserve-<namespace>`` exists while the namespace has reached a quota of keys or bytes.
Clients that connect with ``quota_reserve``, such as consumers of queues, may exceed such a quota. For each
kind of quota, the setting holds the usage at which these clients are refused too. That value is 0 until the
usage has been measured a second time."""
_QUOTA_PREFIXES: Final = (
    _KEY_QUOTA_PREFIX,
    _OVER_QUOTA_PREFIX,
    _LIMITS_PREFIX,
    _REACHED_PREFIX,
    _IDS_PREFIX,
    _RESERVE_PREFIX,
)
IDS_PER_RECORD: Final = 1200
"""The maximum number of primitive ids in one setting, because a record's arguments are limited to 16 KiB."""
_ID_BYTES: Final = 10


class QuotaKind:
    """The resources that a quota can limit. The names are stored in group 0, and are also the options of
    ``quorate quota set``."""

    KEYS: Final = "keys"
    BYTES: Final = "bytes"
    WAITING: Final = "waiting_calls"
    WATCHES: Final = "watches"


QUOTA_KINDS: Final = (QuotaKind.KEYS, QuotaKind.BYTES, QuotaKind.WAITING, QuotaKind.WATCHES)
STORAGE_KINDS: Final = (QuotaKind.KEYS, QuotaKind.BYTES)
"""The kinds of quota that, once reached, block calls that may store data."""
AGE: Final = "age_s"
STALE: Final = "stale"
"""``AGE`` and ``STALE`` are extra keys in the dict of a namespace's usage, next to the quota kinds. The value
for ``AGE`` is the age of the oldest measurement in the dict. The value for ``STALE`` is 1 if that measurement
is too old."""
FREE_SPACE_ADVICE: Final = "remove something (key spaces keep what was removed until `compact`)"
REMEDIES: Final[Mapping[str, str]] = {
    QuotaKind.KEYS: "remove some",
    QuotaKind.BYTES: FREE_SPACE_ADVICE,
    QuotaKind.WAITING: "try again when fewer wait",
    QuotaKind.WATCHES: "end some",
}
"""The advice that an error message gives for each kind of quota that is reached."""


class QuotaErrors(NamedTuple):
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
    """The errors that nodes currently return because namespaces have reached their quotas. They can be looked
    up by primitive or by namespace."""

    primitives: Mapping[PrimitiveId, QuotaErrors]
    """The refusals for each primitive whose namespace has reached a quota."""
    namespaces: Mapping[str, QuotaErrors]
    """The refusals for each namespace in which no new primitives may be created."""


def count_stale(usage: Mapping[str, Mapping[str, int]]) -> int:
    """Returns the number of namespaces whose usage is out of date."""
    return sum([namespace_usage.get(STALE, 0) for namespace_usage in usage.values()])


def select_quota_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the subset of the cluster's ``settings`` that concerns quotas. These settings define
    namespaces' quotas, or record that a quota is reached."""
    return {name: value for name, value in settings.items() if name.startswith(_QUOTA_PREFIXES)}


def quota_records(settings: Mapping[str, Any], namespace: str, limits: Mapping[str, int]) -> list[bytes]:
    """Encodes the records for group 0 that replace all quotas of a namespace with ``limits``. ``limits`` maps
    a resource, such as ``keys`` or ``bytes``, to its limit. ``settings`` are the cluster's current
    settings."""
    other_limits = {kind: limit for kind, limit in limits.items() if kind != QuotaKind.KEYS}
    records = [setting_record(_KEY_QUOTA_PREFIX + namespace, limits.get(QuotaKind.KEYS))]
    if other_limits or _LIMITS_PREFIX + namespace in settings:
        records.append(setting_record(_LIMITS_PREFIX + namespace, other_limits or None))
    return records


def read_quotas(settings: Mapping[str, Any]) -> dict[str, dict[str, int]]:
    """Reads all quotas from the cluster's settings, as ``{namespace: {resource: limit}}``. The resources are
    ``keys``, ``bytes``, ``waiting_calls`` and ``watches``."""
    by_namespace: dict[str, dict[str, int]] = {}
    for name, value in settings.items():
        if name.startswith(_KEY_QUOTA_PREFIX):
            by_namespace.setdefault(name.removeprefix(_KEY_QUOTA_PREFIX), {})[QuotaKind.KEYS] = value
        elif name.startswith(_LIMITS_PREFIX):
            by_namespace.setdefault(name.removeprefix(_LIMITS_PREFIX), {}).update(value)
    return by_namespace


def reached_quota_records(
    settings: Mapping[str, Any], namespace: str, usage: Mapping[str, int], ids: Collection[PrimitiveId]
) -> list[bytes]:
    """Encodes the records for group 0 that tell all nodes which quotas a namespace has reached. ``usage``
    maps each resource whose quota is reached, such as ``bytes``, to its usage. ``ids`` has the namespace's
    primitives, whose calls the nodes will refuse. Records that would not change the cluster's ``settings``
    are left out."""
    new_settings: dict[str, Any] = {}
    if usage:
        encoded_ids = sorted(id.to_bytes() for id in ids)
        for number, start in enumerate(range(0, len(encoded_ids), IDS_PER_RECORD)):
            new_settings[f"{_IDS_PREFIX}{number}-{namespace}"] = b"".join(
                encoded_ids[start : start + IDS_PER_RECORD]
            )
        # After the ids, so that a quota shows as reached only once nodes refuse the calls.
        new_settings[_REACHED_PREFIX + namespace] = dict(usage)
        if QuotaKind.KEYS in usage:
            new_settings[_OVER_QUOTA_PREFIX + namespace] = encoded_ids[:IDS_PER_RECORD]
    current_settings = {
        name: value
        for name, value in settings.items()
        if name in (_OVER_QUOTA_PREFIX + namespace, _REACHED_PREFIX + namespace)
        or _namespace_of_ids(name) == namespace
    }
    names = [*new_settings, *(name for name in current_settings if name not in new_settings)]
    return [
        setting_record(name, new_settings.get(name))
        for name in names
        if new_settings.get(name) != current_settings.get(name)
    ]


def reserve_records(settings: Mapping[str, Any], namespace: str, usage: Mapping[str, int]) -> list[bytes]:
    """Returns a list with the record for group 0 that updates a namespace's reserve, or an empty list if
    nothing changes. The reserve is the amount by which clients that connect with ``quota_reserve``, such as
    consumers of queues, may exceed a quota. ``usage`` maps each resource whose quota is reached, such as
    ``bytes``, to its usage.

    Usage is measured periodically. The reserve is half of the usage at the second measurement that finds the
    quota reached. The first measurement would be too low, because other clients keep writing until it is
    recorded. The resulting limit then stays fixed until the namespace is below its quota.
    """
    current_ceilings, limits = (
        settings.get(_RESERVE_PREFIX + namespace, {}),
        read_quotas(settings).get(namespace, {}),
    )
    previous_usage = settings.get(_REACHED_PREFIX + namespace, {})
    new_ceilings: dict[str, int] = {}
    for kind in STORAGE_KINDS:
        if kind in usage and kind in limits:
            was_reached = previous_usage.get(kind, 0) >= limits[kind]
            new_ceilings[kind] = (
                (current_ceilings.get(kind) or (3 * usage[kind] + 1) // 2) if was_reached else 0
            )
    return (
        []
        if new_ceilings == current_ceilings
        else [setting_record(_RESERVE_PREFIX + namespace, new_ceilings or None)]
    )


def read_reached_quotas(settings: Mapping[str, Any]) -> dict[str, dict[str, int]]:
    """Reads from the cluster's settings which quotas are reached, as ``{namespace: {resource: usage}}``. A
    resource is, for example, ``keys`` or ``bytes``. The usage is 0 if it was not recorded."""
    by_namespace: dict[str, dict[str, int]] = {}
    for name, value in settings.items():
        if name.startswith(_REACHED_PREFIX):
            # In stored settings the two may disagree. Then ``over-quota-`` decides about the key quota.
            namespace = name.removeprefix(_REACHED_PREFIX)
            is_over = _OVER_QUOTA_PREFIX + namespace in settings
            reached_usage = {
                kind: usage for kind, usage in value.items() if kind != QuotaKind.KEYS or is_over
            }
            if reached_usage:
                by_namespace.setdefault(namespace, {}).update(reached_usage)
        elif name.startswith(_OVER_QUOTA_PREFIX):
            by_namespace.setdefault(name.removeprefix(_OVER_QUOTA_PREFIX), {}).setdefault(QuotaKind.KEYS, 0)
    return by_namespace


def _namespace_of_ids(name: str) -> str | None:
    """Returns the namespace from a setting's name of the form ``ids-<number>-<namespace>``; None for any
    other name. Such settings list the primitives of a namespace that has reached a quota."""
    return name.removeprefix(_IDS_PREFIX).partition("-")[2] if name.startswith(_IDS_PREFIX) else None


def list_ids(settings: Mapping[str, Any], namespace: str) -> Iterator[PrimitiveId]:
    """Yields the ids of a namespace's primitives from the cluster's settings. The settings list these ids
    only while the namespace has reached a quota. An id may be yielded twice."""
    yield from map(PrimitiveId.from_bytes, settings.get(_OVER_QUOTA_PREFIX + namespace, ()))
    for name, value in settings.items():
        if _namespace_of_ids(name) == namespace:
            for offset in range(0, len(value), _ID_BYTES):
                yield PrimitiveId.from_bytes(value[offset : offset + _ID_BYTES])


def build_refusals(settings: Mapping[str, Any]) -> Refusals:
    """Builds, from the cluster's settings, the errors that nodes must give for each namespace that has
    reached a quota, and for each of its primitives."""
    primitives: dict[PrimitiveId, QuotaErrors] = {}
    namespaces: dict[str, QuotaErrors] = {}
    limits = read_quotas(settings)
    for namespace, usage in read_reached_quotas(settings).items():
        namespace_limits = limits.get(namespace, {})
        storage_error, reserve_ceilings = (
            find_quota_error(namespace, namespace_limits, usage, STORAGE_KINDS),
            settings.get(_RESERVE_PREFIX + namespace),
        )
        exhausted_kinds = [
            kind
            for kind in STORAGE_KINDS
            if reserve_ceilings is None or 0 < reserve_ceilings.get(kind, 0) <= usage.get(kind, 0)
        ]
        errors = QuotaErrors(
            storage_error,
            find_quota_error(namespace, namespace_limits, usage, (QuotaKind.WAITING,)),
            find_quota_error(namespace, namespace_limits, usage, (QuotaKind.WATCHES,)),
            has_reserve=storage_error is not None
            and find_quota_error(namespace, namespace_limits, usage, exhausted_kinds) is None,
        )
        if errors.storing is not None:
            namespaces[namespace] = errors
        if any(errors):
            primitives.update(dict.fromkeys(list_ids(settings, namespace), errors))
    return Refusals(primitives, namespaces)


def quota_flag(kind: str) -> str:
    """Returns the option of ``quorate quota set`` that limits the resource ``kind``: for example
    ``--waiting-calls`` for ``waiting_calls``."""
    return f"--{kind.replace('_', '-')}"


def find_quota_error(
    namespace: str, limits: Mapping[str, int], usage: Mapping[str, int], kinds: Collection[str]
) -> Refused | None:
    """Returns the error for the first resource in ``kinds`` whose quota the namespace has reached. Returns
    None if the namespace has reached none of these quotas. A resource is, for example, ``keys`` or ``bytes``.
    ``limits`` has the quota of each resource. ``usage`` has the recorded usage of each resource whose quota
    was reached."""
    for kind in kinds:
        limit, amount = limits.get(kind), usage.get(kind)
        # A recorded usage below the limit means that the quota has been raised.
        if limit is None or amount is None or 0 < amount < limit:
            continue
        argument = namespace or "''"
        state = f"it has {amount}" if amount else "it has no room"
        return Refused(
            Code.QUOTA,
            f"the namespace {namespace!r} has reached its quota of {limit} {kind.replace('_', ' ')}: "
            f"{state}; {REMEDIES[kind]}, or raise the quota "
            f"with `quorate quota set {argument} {quota_flag(kind)} N`",
        )
    return None
