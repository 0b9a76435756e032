"""Planted bugs in key spaces."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from quorate.primitives.replicated import versions as kv_versions
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.replicated.versions import Row, ScanBudget
from quorate.primitives.types.etcd import machine_leases as etcd_leases
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd import machine_transactions as etcd_transactions
from quorate.primitives.types.etcd.wire import EtcdCheck, EtcdTarget
from quorate.primitives.types.kv import machine as kv_machine
from quorate.primitives.types.kv import machine_leases as kv_leases
from tests.mutations.registry import Patch, mutation


@mutation(
    "check-ignored",
    "Some transactions run though another client has changed an entry that they check.",
    rule="a transaction runs only if all its checks hold",
    suites=("kv-unit", "kv"),
)
def _check_ignored(patch: Patch) -> None:
    check = kv_machine._evaluate_check

    def lenient(ctx: Context, step: kv_machine._Step) -> bool:
        return check(ctx, step) or (step.kind == kv_machine.Step.REVISION and ctx.revision % 5 == 0)

    patch.setattr(kv_machine, "_evaluate_check", lenient)


@mutation(
    "removed-range-still-read",
    "The entries of a removed range are read until a slice has moved them.",
    rule="a range is removed at one moment",
    suites=("kv-unit", "kv"),
)
def _removed_range_still_read(patch: Patch) -> None:
    patch.setattr(kv_versions, "_survives_removals", lambda removals, key, row, revision: True)


@mutation(
    "earlier-revision-too-early",
    "Listings of earlier revisions have some entries as they were before.",
    rule="a revision always shows the same entries",
    suites=("kv-unit", "kv"),
)
def _earlier_revision_too_early(patch: Patch) -> None:
    former = kv_versions._scan_versions

    def early(view: View, start: bytes, end: bytes, revision: int, *rest: Any) -> Iterator[Row]:
        return former(view, start, end, revision - (revision % 3 == 0), *rest)

    patch.setattr(kv_versions, "_scan_versions", early)


@mutation(
    "entries-outlive-their-lease",
    "Some leases end without their entries.",
    rule="what a session holds ends with it",
    suites=("kv-lease",),
)
def _entries_outlive_their_lease(patch: Patch) -> None:
    remove = kv_leases._remove_entries

    def forgetful(ctx: Context, lease: bytes) -> bool:
        return lease[-1] % 4 == 0 or remove(ctx, lease)

    patch.setattr(kv_leases, "_remove_entries", forgetful)


@mutation(
    "etcd-check-ignored",
    "Some transactions of etcd's clients run though one of their checks fails.",
    rule="a transaction runs only if all its checks hold",
    suites=("etcd-unit", "etcd"),
)
def _etcd_check_ignored(patch: Patch) -> None:
    holds = etcd_transactions.evaluate_check

    def lenient(view: View, check: EtcdCheck, passing: ScanBudget) -> bool:
        return holds(view, check, passing) or (check.target == EtcdTarget.MOD and view.revision % 5 == 0)

    patch.setattr(etcd_transactions, "evaluate_check", lenient)


@mutation(
    "etcd-revision-maps-one-too-early",
    "Some revisions of etcd's clients are read as the one before.",
    rule="a revision always shows the same entries",
    suites=("etcd-unit", "etcd"),
)
def _etcd_revision_too_early(patch: Patch) -> None:
    at = etcd_revisions._to_group_revision

    def early(view: View, state: etcd_revisions.State, revision: int) -> int:
        return at(view, state, revision) - (revision % 7 == 0)

    patch.setattr(etcd_revisions, "_to_group_revision", early)


@mutation(
    "etcd-lease-not-renewed",
    "Some renewed leases of etcd's clients end as if they had not been renewed.",
    rule="a lease ends when its time is over",
    suites=("etcd-unit",),
)
def _etcd_lease_ends_early(patch: Patch) -> None:
    renew = etcd_leases.renew
    patch.setattr(etcd_leases, "renew", lambda ctx, number: renew(ctx, number) if ctx.revision < 9 else 10)
