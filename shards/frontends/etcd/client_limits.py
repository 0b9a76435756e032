"""Counts the watches and waiting calls of etcd clients at one address of a node, and enforces the limits on
them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from quorate.shards.engine.access.audit import UNKNOWN_CALLER, Audit, Caller, NoAudit, audit_quota_refusal
from quorate.shards.frontends.etcd.wire.refusals import TOO_MANY_REQUESTS, refusal
from quorate.shards.replica.system import quotas
from quorate.shards.replica.system.quotas import QuotaKind

WATCHES_MAX: Final = 500_000
"""The maximum number of watches, including observers of elections."""
WAITING_MAX: Final = 100_000
"""The maximum number of calls that wait for a lock or a leadership."""
KEY_BYTES: Final = 1024
"""Long keys count extra toward ``WATCHES_MAX`` and ``WAITING_MAX``. A watch or a waiting call counts as one,
plus one more for every ``KEY_BYTES`` bytes of its keys."""
CALLER: Final[ContextVar[Caller]] = ContextVar("caller", default=UNKNOWN_CALLER)
"""The caller that the current task serves, for the audit log."""


class ClientUsage:
    """Counts the watches, waiting calls and buffered events of all etcd clients at one address."""

    def __init__(
        self, namespace: str, settings: Callable[[], Mapping[str, Any]], audit: Audit | None = None
    ) -> None:
        """``settings`` returns the cluster's settings, which include its quotas."""
        self._namespace: Final = namespace
        self._settings: Final = settings
        self._audit: Final = audit or NoAudit()
        self._cached_settings: Mapping[str, Any] | None = None
        self._quota_refusals: dict[str, str] = {}
        """The refusal message for each kind of quota that the namespace has reached, computed from the
        settings in ``_cached_settings``."""
        self.watches = self.waiting = 0
        self._watches_weight = self._waiting_weight = 0
        self.backlog_bytes = 0
        """The total size of the events that are buffered for slow clients."""

    def add_watch(self, key_bytes: int, *, is_resumed: bool = False) -> None:
        """Counts a new watch. Raises Failure if a limit or a quota is reached. Quotas do not apply to a watch
        that a client may be resuming."""
        weight = _weight(key_bytes)
        if self._watches_weight + weight > WATCHES_MAX:
            raise refusal(TOO_MANY_REQUESTS)
        if not is_resumed:
            self._check_quota(QuotaKind.WATCHES)
        self.watches += 1
        self._watches_weight += weight

    def remove_watch(self, key_bytes: int) -> None:
        """Stops counting a watch that has ended."""
        self.watches -= 1
        self._watches_weight -= _weight(key_bytes)

    @contextmanager
    def count_waiter(self, key_bytes: int) -> Iterator[None]:
        """Counts a waiting call for the duration of a ``with`` block. Raises Failure if a limit or a quota is
        reached."""
        weight = _weight(key_bytes)
        if self._waiting_weight + weight > WAITING_MAX:
            raise refusal(TOO_MANY_REQUESTS)
        self._check_quota(QuotaKind.WAITING)
        self.waiting += 1
        self._waiting_weight += weight
        try:
            yield
        finally:
            self.waiting -= 1
            self._waiting_weight -= weight

    def _check_quota(self, kind: str) -> None:
        settings, namespace = self._settings(), self._namespace
        if settings is not self._cached_settings:
            self._cached_settings = settings
            limits = quotas.read_quotas(settings).get(namespace, {})
            used = quotas.read_reached_quotas(settings).get(namespace, {})
            refusals = {quota: quotas.find_quota_error(namespace, limits, used, (quota,)) for quota in used}
            self._quota_refusals = {
                quota: refused.text for quota, refused in refusals.items() if refused is not None
            }
        if kind in self._quota_refusals:
            audit_quota_refusal(self._audit, CALLER.get(), self._quota_refusals[kind])
            raise refusal(TOO_MANY_REQUESTS)


def _weight(key_bytes: int) -> int:
    return 1 + key_bytes // KEY_BYTES
