"""``quorate quota``: how much a namespace may hold.

See [Quotas](docs/run/security.md#quotas).

```console
$ quorate quota set shop --keys 100000
$ quorate quota ls -w simple | cut -f 1,3
shop	100000
$ quorate quota remove shop
```

## quota ls

The columns are the namespace, its `keys`, their `quota`, and whether any limit is `reached`. Then come
`bytes`, `waiting_calls` and `watches`, each with its quota. A table omits the resources that no namespace
limits. The last two columns show how many seconds ago the oldest part of the usage was counted, and whether
that count is `stale`.

Each node reads the changed partitions again, at about 25,000 rows or 12 MB a second, and uses their previous
counts meanwhile. So the count of a busy namespace of 1 GB can be minutes old. A group that is down keeps its
last count. A count is stale if a part has been missing for 30 s, or has waited 15 minutes for its turn.
`quorate status` and the metric `quorate_quota_counts_stale` then say so, too.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

from quorate.ops.cli.arguments import NamespaceName, Whole
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer
from quorate.ops.cli.exits import DONE, UsageError, done_if
from quorate.ops.cli.output import Answer, Column, write_result, write_rows
from quorate.ops.cli.program import App, Parameter
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.shards.replica.system.quotas import AGE, QUOTA_KINDS, STALE, QuotaKind, quota_flag

app: Final = App("quota", help="Quotas of namespaces: set, list, remove.")

_Limit = Annotated[Whole | None, Parameter(metavar="N")]
_KEY_COLUMNS: Final = (Column("namespace"), Column("keys"), Column("quota"), "reached")
_OTHER_COLUMNS: Final = tuple((kind, f"{kind}_quota") for kind in QUOTA_KINDS[1:])
"""For each resource except keys, the names of its usage column and its quota column."""


@app.command
async def set_(
    namespace: NamespaceName,
    /,
    *,
    keys: _Limit = None,
    bytes: _Limit = None,
    waiting_calls: _Limit = None,
    watches: _Limit = None,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Limit what a namespace may use.

    Usage is counted every ten seconds. Once a limit is reached, the cluster refuses calls that may need more.
    Limits that you do not name stay as they are.

    Parameters
    ----------
    namespace
        The namespace. '' is the default one.
    keys
        Keys, elements and entries of all its primitives together. An empty primitive counts as 1, and
        so does a state machine.
    bytes
        The size of its keys and values, as they are stored.
    waiting_calls
        Calls that wait for a lock, an element of a queue, a message or the like.
    watches
        Open watches. A watch of a whole partitioned primitive counts once for each partition.
    """
    limit_options = {
        QuotaKind.KEYS: keys,
        QuotaKind.BYTES: bytes,
        QuotaKind.WAITING: waiting_calls,
        QuotaKind.WATCHES: watches,
    }
    limits = {kind: limit for kind, limit in limit_options.items() if limit is not None}
    if not limits:
        raise UsageError(f"name a limit: {', '.join(map(quota_flag, QUOTA_KINDS))}")
    for kind, limit in limits.items():
        if limit < 1:
            text = f"{quota_flag(kind)} {limit}: expected 1 or more"
            raise UsageError(f"{text}; `quorate quota remove` removes a quota")
    async with changing(common) as client:
        if limits.keys() == {QuotaKind.KEYS}:  # The output for keys alone has other fields.
            answer = await administer(client, "quota-set", namespace, keys)
        else:
            pairs = [part for pair in limits.items() for part in pair]
            answer = await administer(client, "limits-set", namespace, *pairs)
    return await write_result(common.write, Answer(answer))


@app.command
async def remove(
    namespace: NamespaceName,
    /,
    *,
    only: Literal["keys", "bytes", "waiting-calls", "watches"] | None = None,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Remove the quotas of a namespace.

    Exit code 3: the namespace has no such quota.

    Parameters
    ----------
    namespace
        The namespace. '' is the default one.
    only
        Remove this limit, and leave the others.
    """
    async with changing(common) as client:
        if only is None:
            answer = await administer(client, "quota-set", namespace, 0)
            had_quota = answer["former"] or answer.get("limits")
        else:
            kind = only.replace("-", "_")
            answer = await administer(client, "limits-set", namespace, kind, 0)
            had_quota = kind in answer["former"]
    quota_name = "quota" if only is None else f"quota of {only}"
    code = done_if(
        had_quota, f"the namespace {namespace!r} has no {quota_name}; `quorate quota ls` lists them"
    )
    return await write_result(common.write, Answer(answer, code=code))


@app.command
async def ls(*, common: CommonOptions = DEFAULTS) -> int:
    """List the quotas, with the usage at the last count."""
    async with reading(common) as client:
        answer = await administer(client, "quotas")
    rows = answer["quotas"]
    # The table format omits resources that no namespace limits. Other formats keep every column in a fixed
    # position.
    extra_columns = [
        column
        for used, quota in _OTHER_COLUMNS
        for column in (used, quota)
        if common.write != "table" or any(row.get(quota) is not None for row in rows)
    ]
    # Scripts split the simple format by position, and a further column would end up in their last field.
    freshness_columns = () if common.write == "simple" else (AGE, STALE)
    write_rows(common.write, (*_KEY_COLUMNS, *extra_columns, *freshness_columns), rows)
    return DONE
