"""Starts the process of a pod whose cluster keeps its data in a database.

A new pod has an empty cache, so it does not know its cluster. The config map ``NAME-founding`` therefore
records the cluster's id. The pod refuses a schema that is empty, or that holds another cluster.
"""

from __future__ import annotations

from contextlib import closing
from typing import Final

import trio

from quorate.ops.cli.exits import Failure, notice, reported_as
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable
from quorate.ops.kubernetes.founding import CHECK_S, Founding
from quorate.ops.kubernetes.lineage import CLUSTER_KEY, FOUNDERS_KEY, lineage_without_founders, may_serve
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.ops.kubernetes.starting import FOUNDED_KEY
from quorate.ops.nodes.host_processes import Plan, serve_health
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.database.cache import CacheDirectory
from quorate.shards.storage.database.connection import DatabaseConnection
from quorate.shards.storage.database.journal import (
    UNFINISHED,
    Incompatible,
    JournalError,
    JournalState,
    NoJournal,
    OutdatedFormat,
    Refused,
    run_blocking,
)
from quorate.shards.storage.database.postgres import PostgresJournal
from quorate.shards.storage.store.directory import DirectoryRefused
from quorate.shards.storage.store.rocks import OFFLINE

_RETRY_S: Final = 1.0
_CHECKING: Final = {"cluster": "the pod checks which cluster the database holds; its log says more"}


class DatabasePod:
    """Runs a pod's process, if the database holds the pod's cluster."""

    def __init__(self, api: Api, namespace: str, place: PodIdentity, plan: Plan) -> None:
        assert plan.settings.database is not None
        self._api: Final = api
        self._place: Final = place
        self._plan: Final = plan
        self._database: Final = plan.settings.database
        self._founding: Final = Founding(api, namespace, place)

    async def run(self) -> int:
        """Runs the process until a signal. Returns the exit code. Raises Failure."""
        # A restarted container keeps its cache, and the process refuses a database that does not match it. So
        # it need not wait for the API server.
        if not await trio.to_thread.run_sync(self._has_cache):
            host = self._place.host(self._place.ordinal)
            async with serve_health(self._plan.first.health, [host], lambda: _CHECKING):
                await self.check()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.keep_recorded)
            code = await self._plan.run(until_eof=False)
            nursery.cancel_scope.cancel()
        return code

    async def check(self) -> None:
        """Waits for the API server and the database. Raises Failure unless the schema holds the pod's
        cluster, or that cluster is new."""
        last_reported = ""
        while True:
            # Read these first: the journal is older than the record, and than any ready pod.
            record = await self._founding.fetch(self._founding.path)
            status = (await self._founding.fetch(self._founding.set_path)).get("status") or {}
            try:
                await self._accept(record, await self._look(), has_started=False)
                return
            except NoJournal as error:
                if FOUNDED_KEY in (record.get("data") or {}) or status.get("readyReplicas"):
                    raise self._make_refusal(f"{error}, but the cluster has run before") from None
                return
            except OutdatedFormat:
                return  # The process converts the journal, and `keep_recorded` then checks it.
            except (Refused, Incompatible) as error:
                raise Failure(str(error)) from None
            except (JournalError, ApiError, Unreachable) as error:
                if str(error) != last_reported:
                    last_reported = str(error)
                    notice(f"{error}; trying again")
            await trio.sleep(_RETRY_S)

    async def keep_recorded(self) -> None:
        """Records the cluster once its journal exists, and again whenever the record is emptied. Raises
        Failure if another cluster has come first."""
        is_recorded = False
        while True:
            try:
                record = await self._api.request("GET", self._founding.path)
                if not is_recorded or CLUSTER_KEY not in (record.get("data") or {}):
                    await self._accept(record, await self._look(), has_started=True)
                    is_recorded = True
            except (ApiError, Unreachable, JournalError, Incompatible) as error:
                log.info("cannot record the cluster's id yet", reason=str(error))
            await trio.sleep(CHECK_S if is_recorded else _RETRY_S)

    async def _accept(self, record: Object, state: JournalState, *, has_started: bool) -> None:
        """Records the journal's cluster as the pod's. Raises Failure if it is not."""
        recorded, cluster, schema = record.get("data") or {}, state.head.cluster, self._database.schema
        lineage = lineage_without_founders(cluster)
        if not may_serve(lineage, recorded):
            raise self._make_refusal(
                f"the schema {schema} holds cluster {cluster.hex()}, but the pods have served cluster "
                f"{recorded[CLUSTER_KEY]}"
            )
        if CLUSTER_KEY not in recorded and self._plan.options.database_schema is None:
            # Every release has the same default. So a cluster there is this one only if its pods run it.
            is_own = [self._is_own_pod(report.name, report.address) for report in state.reports]
            if not all(is_own) or not (is_own or has_started):
                raise Failure(
                    f"the default schema {schema} already holds a cluster: give this one its own "
                    f"database.schema, or set database.schema={schema} to continue with that cluster"
                )
        desired = {**lineage, FOUNDED_KEY: "true"}
        if not desired.items() <= recorded.items():
            await self._founding.update(record, desired)

    def _is_own_pod(self, name: str, address: str) -> bool:
        ordinal = name.rpartition("-")[2]
        return ordinal.isdecimal() and address.rpartition(":")[0] == self._place.host(int(ordinal))

    def _make_refusal(self, problem: str) -> Failure:
        command = self._founding.format_patch(dict.fromkeys((FOUNDED_KEY, CLUSTER_KEY, FOUNDERS_KEY)))
        return Failure(
            f"{problem}: check the database's URL and database.schema. If that is intended, stop all pods, "
            f"and run {command}"
        )

    async def _look(self) -> JournalState:
        """Reads the journal's state, and writes nothing. Raises JournalError and Incompatible."""

        def look() -> JournalState:
            with closing(DatabaseConnection(self._database.url, self._database.takeover_s)) as connection:
                return run_blocking(PostgresJournal(connection, self._database.schema).look())

        state = await trio.to_thread.run_sync(look, abandon_on_cancel=True)
        if state.head.timeline == UNFINISHED:
            raise JournalError(f"a restore into the schema {self._database.schema} has not finished")
        return state

    def _has_cache(self) -> bool:
        with (
            reported_as(Failure, DirectoryRefused, StoreFailed),
            closing(CacheDirectory(self._database.cache, OFFLINE)) as cache,
        ):
            return cache.last_seen_record is not None
