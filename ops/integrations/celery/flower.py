"""Queue lengths for Flower. ``patches.py`` makes Flower use this class."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any, Final

from quorate.ops.integrations.celery.broker.options import read_options
from quorate.ops.integrations.celery.broker.topology import Topology, broker_outage
from quorate.ops.integrations.clients import shared_client


class Broker:
    """Supplies the data for Flower's ``/broker`` page and for ``/api/queues/length``.

    Flower lists the queues that workers consume, or the app's queues if it knows no worker. Its columns
    *Consumers* and *Idle since* stay empty.
    """

    def __init__(self, url: str, settings: Mapping[str, Any]) -> None:
        self._options: Final = read_options(settings)
        self._client: Final = shared_client(url, settings)

    async def queues(self, names: Iterable[str]) -> list[dict[str, Any]]:
        """Returns each queue's message counts, under the field names that RabbitMQ uses."""
        return await asyncio.to_thread(self._count_messages, list(names))

    def _count_messages(self, names: list[str]) -> list[dict[str, Any]]:
        topology, timeout = Topology(self._client, self._options), self._options.call_timeout
        with broker_outage(self._client, self._options).fail_fast(None):
            stats_by_queue = {name: topology.work_queue(name).stats(timeout=timeout) for name in names}
        return [
            {
                "name": name,
                "messages": stats.ready + stats.delayed + stats.assigned,
                "messages_ready": stats.ready,
                "messages_unacknowledged": stats.assigned,
            }
            for name, stats in stats_by_queue.items()
        ]
