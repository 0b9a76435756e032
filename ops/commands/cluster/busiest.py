"""``quorate busiest``: what keeps the cluster busy.

```text
calls/s   what        name         more
──────────────────────────────────────────────────────────────────
  2 310   primitive   market       map
     47   primitive   orders       map
  2 210   key         market       gold
  2 300   client      price feed   session 07bfdc043769, 10.0.0.9
```

A busy primitive with many keys can be spread over more groups. A hot key cannot, because all its calls go to
one group: change the programs that use it.

To try the command, make a key busy:

```console
$ for price in $(seq 20); do quorate map put market gold $price; done > revisions
$ quorate busiest -w simple > busiest.txt
```
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import trio

from quorate.ops.cli.arguments import Positive
from quorate.ops.cli.common import DEFAULTS, CommonOptions
from quorate.ops.cli.exits import DONE
from quorate.ops.cli.output import Column, Row, write_rows
from quorate.ops.cli.values import show_rate
from quorate.ops.commands.cluster.waits import reading
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client
from quorate.router.wire.answers import Busiest, BusyPrimitive, BusySession
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.observer import add_names, fetch_session_clients

DEFAULT_LIMIT: Final = 5
_COLUMNS: Final = (Column("calls_s", show_rate, "calls/s"), "what", Column("name"), Column("more"))


async def busiest(*, limit: Positive = DEFAULT_LIMIT, common: CommonOptions = DEFAULTS) -> int:
    """Show the primitives, keys and clients with the most calls.

    The rates are estimates for the last 10 to 20 seconds: each node samples its calls.

    Parameters
    ----------
    limit
        Print at most this many of each.
    """
    ids = SessionIds()
    async with reading(common) as client:
        answers = await _ask_nodes(client)
        primitives: list[BusyPrimitive] = _top_rows([one["primitives"] for one in answers], limit)
        keys: list[BusyPrimitive] = _top_rows([one["keys"] for one in answers], limit)
        await add_names(client, [*primitives, *keys])
        sessions: list[BusySession] = _top_rows([one["sessions"] for one in answers], limit)
        ids.shorten_all(sessions)
        clients = await fetch_session_clients(client, ids, [one["session"] for one in sessions])
    rows: list[Row] = [
        *(_primitive_row("primitive", one) for one in primitives),
        *(_primitive_row("key", one) for one in keys),
        *({"what": "client", **one, **clients.get(one["session"], {"name": None})} for one in sessions),
    ]
    if common.write in ("table", "simple"):
        rows = [{**row, "more": _format_details(row)} for row in rows]
    write_rows(common.write, _COLUMNS, rows)
    return DONE


async def _ask_nodes(client: Client) -> list[Busiest]:
    """Asks every node for its busiest items, and returns the answers. If no node answers, raises the first
    error."""
    answers: list[Busiest] = []
    errors: list[QuorateError] = []

    async def ask(node: int) -> None:
        try:
            answers.append(await client.admin("busiest", node))
        except QuorateError as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for node in (await client.shard_map()).nodes:
            nursery.start_soon(ask, int(node))
    if not answers:
        raise errors[0]
    return answers


def _top_rows(by_node: Iterable[Iterable[Row]], limit: int) -> list[Any]:
    """Adds up each row's rate over the nodes, and returns the ``limit`` busiest rows."""
    totals: dict[str, dict[str, Any]] = {}
    for node_row in (row for rows in by_node for row in rows):
        identity = repr([node_row.get(field) for field in ("id", "key", "session")])
        total = totals.setdefault(identity, {**node_row, "calls_s": 0.0})
        total["calls_s"] = round(total["calls_s"] + node_row["calls_s"], 1)
        total["name"] = total.get("name") or node_row.get("name")
    return sorted(totals.values(), key=lambda one: -one["calls_s"])[:limit]


def _primitive_row(what: str, primitive: BusyPrimitive) -> Row:
    namespace, name = primitive["name"] or (None, None)
    return {
        "what": what,
        "calls_s": primitive["calls_s"],
        "name": name,
        "type": primitive["type"],
        "key": primitive["key"] or None,
        "namespace": namespace,
    }


def _format_details(row: Row) -> str:
    """Returns the text of a row's ``more`` column. For a client, that is its session and host. For a
    primitive, it is the type or the key."""
    if row["what"] == "client":
        user = f", user {row['user']}" if row.get("user") else ""
        return f"session {row['session']}, {row.get('host') or 'not connected'}{user}"
    place = f" in namespace {row['namespace']}" if row["namespace"] else ""
    return f"{row['type'] if row['key'] is None else row['key']}{place}"
