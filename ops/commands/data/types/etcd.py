r"""``quorate etcd``: the key spaces of etcd's clients.

These commands access the entries of the [etcd API](docs/use/etcd.md), which nodes keep under the NAME `etcd`.
Keys and values are text, and bytes that are not text appear as escapes such as `\xff`. Lease ids are
hexadecimal, as `etcdctl` prints them.

```console
$ quorate etcd put documented /registry/a '{"kind": "Pod"}'
2
$ quorate etcd put documented /registry/b two
3
$ quorate etcd remove documented /registry/ --prefix
2
$ quorate etcd get documented /registry/ --prefix --revision 3 -w simple
/registry/a	{"kind": "Pod"}	2
/registry/b	two	3
```
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Annotated, Final

from quorate.ops.cli.arguments import NON_EMPTY, Condition, Flag, Positive, Revision
from quorate.ops.cli.common import DEFAULTS, CommonOptions
from quorate.ops.cli.exits import DONE, NOT_FOUND, UsageError
from quorate.ops.cli.output import Answer, Live, Row, Rows, answer_with, met
from quorate.ops.cli.program import read_by
from quorate.ops.cli.tables import printable
from quorate.ops.commands.data.following import follow
from quorate.ops.commands.data.typed import Commands, declare_compact
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.etcd.handle import Etcd, EtcdEntry
from quorate.primitives.wire.limits import INT_MAX, INT_MIN

commands: Final = Commands(Etcd, noun="key space", helps={"lease": "The lease's id."})
app: Final = commands.app

_COLUMNS: Final = ("key", "value", "mod_revision")
_EVENT_COLUMNS: Final = ("kind", "key", "value", "revision")


def _decode_for_display(data: bytes) -> str:
    """Decodes bytes as UTF-8 for display. Invalid bytes become backslash escapes."""
    return data.decode(errors="backslashreplace")


def _entry_row(entry: EtcdEntry) -> Row:
    lease = _format_lease_id(entry.lease) if entry.lease else None
    return {
        **entry._asdict(),
        "key": _decode_for_display(entry.key),
        "value": _decode_for_display(entry.value),
        "lease": lease,
    }


_LEASE_ID_PATTERN: Final = re.compile(r"-?[0-9a-fA-F]{1,16}")


def _format_lease_id(lease: int) -> str:
    """The id of a lease in hexadecimal, as ``etcdctl`` prints it."""
    return f"{lease:016x}"


def _parse_lease_id(text: str) -> int:
    """Parses a hexadecimal lease id, as :func:`_format_lease_id` writes it. Raises ValueError."""
    lease = 0 if _LEASE_ID_PATTERN.fullmatch(text) is None else int(text, 16)
    if not lease or not INT_MIN <= lease <= INT_MAX:
        raise ValueError(f"{text!r} is no id of a lease: expected up to 16 hexadecimal digits")
    return lease


Lease = Annotated[int, read_by(_parse_lease_id, "ID")]


# --- Entries ----------------------------------------------------------------------------------------------


@commands.create
async def put(
    entries: Etcd,
    key: str,
    value: str,
    /,
    *,
    lease: Lease | None = None,
    if_revision: Annotated[Revision | None, Condition] = None,
) -> Answer:
    """Set the value of a key, and print its revision.

    With a condition it prints nothing. Exit code 4: the condition is not met.

    Parameters
    ----------
    value
        The value, stored literally.
    lease
        Remove the entry when this lease ends; see `grant`.
    if_revision
        Only if the last change of the entry has this revision. 0 means that the key must not exist.
    """
    if if_revision is not None:
        return met({"key": key}, await entries.replace(key, value, revision=if_revision, lease=lease or 0))
    return answer_with(key=key, revision=await entries.put(key, value, lease=lease or 0))


@commands.query
async def get(
    entries: Etcd,
    key: str,
    /,
    *,
    prefix: Flag = False,
    revision: Revision | None = None,
    limit: Positive | None = None,
) -> Answer | Rows | None:
    """Print the value of a key.

    -w json also prints its revisions and its lease. Exit code 3: the key does not exist.

    Parameters
    ----------
    key
        The key. With --prefix: the prefix, which may be empty.
    prefix
        List all entries whose keys begin with the key.
    limit
        With --prefix: print at most this many.
    """
    if prefix:
        matches = entries.range(prefix=key, revision=revision, limit=limit)
        return Rows(_COLUMNS, (_entry_row(entry) async for entry in matches))
    entry = await entries.entry(key, revision=revision)
    return None if entry is None else Answer(_entry_row(entry), _decode_for_display(entry.value))


@commands.query
async def size(
    entries: Etcd, /, *, prefix: Annotated[str, NON_EMPTY] | None = None, revision: Revision | None = None
) -> Answer:
    """Print the number of entries."""
    return answer_with(name=entries.name, size=await entries.size(prefix=prefix, revision=revision))


@commands.change
async def remove(entries: Etcd, key: str, /, *, prefix: Flag = False) -> Answer:
    """Remove a key, and print how many were removed.

    Exit code 3: no key matched.

    Parameters
    ----------
    key
        The key. With --prefix: the prefix.
    prefix
        Remove all entries whose keys begin with the key, atomically.
    """
    if prefix and not key:
        text = "an empty key with --prefix would remove everything: `quorate primitive delete` does that"
        raise UsageError(text)
    removed = await entries.remove_range(prefix=key) if prefix else int(await entries.remove(key))
    return Answer({"key": key, "removed": removed}, str(removed), code=DONE if removed else NOT_FOUND)


@commands.follow
async def watch(
    entries: Etcd,
    key: str | None = None,
    /,
    *,
    prefix: Flag = False,
    revision: Revision | None = None,
    count: Positive | None = None,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Print changes as they happen, until interrupted.

    Parameters
    ----------
    key
        Only changes of this key. Default: all keys.
    prefix
        Watch all keys that begin with the key.
    revision
        Continue after this revision.
    count
        Stop after this many lines.
    """
    exact_key, key_prefix = (None, key) if prefix else (key, None)
    async with entries.watch(exact_key, prefix=key_prefix, revision=revision) as events:
        return await follow(common, Live(_format_event, _EVENT_COLUMNS), _event_rows(events), count=count)


async def _event_rows(events: Watch) -> AsyncGenerator[Row]:
    async for event in events:
        value = None if event.value is None else _decode_for_display(event.value.value)
        yield {
            "kind": event.kind,
            "key": _decode_for_display(event.key),
            "value": value,
            "revision": event.revision,
        }


def _format_event(row: Row) -> str:
    parts = [f"{row['kind']:7}", row["key"], *([] if row["value"] is None else [row["value"]])]
    return printable("  ".join(parts))


# --- Leases -----------------------------------------------------------------------------------------------


@commands.create
async def grant(entries: Etcd, ttl: Positive, /, *, lease: Lease | None = None) -> Answer:
    """Create a lease, and print its id, in hexadecimal as etcdctl does.

    Entries that are put with this lease are removed when it ends.

    Parameters
    ----------
    ttl
        The lease expires this many seconds after its last renewal.
    lease
        The id; without it, the cluster chooses one.
    """
    lease_id = _format_lease_id(await entries.grant(ttl, lease=lease or 0))
    return Answer({"lease": lease_id, "ttl": ttl}, lease_id)


@commands.change
async def renew(entries: Etcd, lease: Lease, /) -> Answer:
    """Renew a lease for its full time to live.

    Exit code 3: the lease has ended.
    """
    return met(
        {"lease": _format_lease_id(lease)}, await entries.renew(lease), as_="renewed", otherwise=NOT_FOUND
    )


@commands.change
async def revoke(entries: Etcd, lease: Lease, /) -> Answer:
    """End a lease, and remove its entries.

    Exit code 3: the lease has ended.
    """
    return met(
        {"lease": _format_lease_id(lease)}, await entries.revoke(lease), as_="revoked", otherwise=NOT_FOUND
    )


@commands.query
async def leases(entries: Etcd) -> Rows:
    """List the leases, with their time to live, the seconds left, and their number of entries."""

    async def rows() -> AsyncIterator[Row]:
        for lease in await entries.leases():
            info = await entries.lease(lease)
            if info is not None:
                keys = len(await entries.lease_keys(lease))
                yield {"lease": _format_lease_id(lease), "ttl": info.ttl, "left": info.left, "entries": keys}

    return Rows(("lease", "ttl", "left", "entries"), rows())


# --- History ----------------------------------------------------------------------------------------------


declare_compact(commands)


@commands.query
async def history(entries: Etcd) -> Answer:
    """Print the oldest and the latest revision that can be read. An oldest revision of 0 means that no
    revision has been compacted."""
    bounds = await entries.history()
    return Answer({"oldest": bounds.oldest, "latest": bounds.latest}, parts=True)
