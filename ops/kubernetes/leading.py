"""Leader election among controllers, with a Kubernetes Lease, so that only one works at a time."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from typing import Final

import trio

from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable, path_of
from quorate.shards.logs import log

VERSION: Final = "coordination.k8s.io/v1"
LEASE_S: Final = 15
"""After this time without a renewal, another controller takes over."""
RENEW_S: Final = 3.0
GIVE_UP_S: Final = 10.0
"""A controller that could not renew its lease for this many seconds stops working, before another controller
can take over."""


class Lease:
    """A lease that one controller holds at a time."""

    def __init__(self, api: Api, namespace: str, name: str, holder: str) -> None:
        self._api: Final = api
        self._collection: Final = path_of(VERSION, "leases", namespace)
        self._path: Final = path_of(VERSION, "leases", namespace, name)
        self._name: Final = name
        self._holder: Final = holder
        self._seen_version = ""
        """The most recent resource version of the lease that this controller has seen. ``_seen_at`` is the
        local time at which it first saw that version. The lease's own timestamp is ignored, because clocks
        may differ."""
        self._seen_at = -float("inf")

    async def hold(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs ``work`` whenever this holder has the lease. Releases the lease when cancelled."""
        while True:
            if not await self._try_acquire():
                await trio.sleep(RENEW_S)
                continue
            log.info("this controller leads", holder=self._holder)
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(work)
                    await self._renew()
                    nursery.cancel_scope.cancel()
            finally:
                with trio.move_on_after(RENEW_S, shield=True):
                    await self._release()
            log.warning("this controller does not lead any more", holder=self._holder)

    async def _renew(self) -> None:
        """Renews the lease until it is lost."""
        renewed_at = trio.current_time()
        while trio.current_time() < renewed_at + GIVE_UP_S:
            await trio.sleep(RENEW_S)
            with trio.move_on_at(renewed_at + GIVE_UP_S):
                started_at = trio.current_time()
                if await self._try_acquire():
                    renewed_at = started_at

    async def _try_acquire(self) -> bool:
        """Takes or renews the lease. Returns whether this holder has it."""
        try:
            lease = await self._api.find(self._path)
            if lease is None:
                body: Object = {"apiVersion": VERSION, "kind": "Lease", "metadata": {"name": self._name}}
                await self._api.request("POST", self._collection, {**body, "spec": self._spec(0)})
                return True
            version, spec = lease["metadata"]["resourceVersion"], lease.get("spec") or {}
            if version != self._seen_version:
                self._seen_version, self._seen_at = version, trio.current_time()
            holder = spec.get("holderIdentity")
            if holder and holder != self._holder and trio.current_time() < self._seen_at + LEASE_S:
                return False
            # The resource version makes this write fail with a conflict if another controller was faster.
            transitions = (spec.get("leaseTransitions") or 0) + (holder != self._holder)
            await self._api.request("PUT", self._path, {**lease, "spec": self._spec(transitions)})
            return True
        except ApiError as error:
            if error.status != 409:
                log.warning("the API server refuses the lease", reason=str(error))
        except Unreachable as error:
            log.warning("the lease cannot be renewed", reason=str(error))
        return False

    def _spec(self, transitions: int) -> Object:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        return {
            "holderIdentity": self._holder,
            "leaseDurationSeconds": LEASE_S,
            "renewTime": now,
            "leaseTransitions": transitions,
        }

    async def _release(self) -> None:
        """Releases the lease, so that another controller can lead at once."""
        try:
            lease = await self._api.find(self._path)
            spec = (lease or {}).get("spec") or {}
            if lease is not None and spec.get("holderIdentity") == self._holder:
                spec = {**spec, "holderIdentity": ""}
                await self._api.request("PUT", self._path, {**lease, "spec": spec})
        except (ApiError, Unreachable) as error:
            log.warning("the lease cannot be given back; it ends by itself", reason=str(error))
