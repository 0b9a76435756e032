"""The query UNCHANGED, with which a client checks that entries are still as it has read them.

It looks at the partition's history. A second read would not do: a key that is absent twice may have had an
entry in between, and a counter may have returned to its number.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.levels import LEVEL_OF_WHOLE_READS
from quorate.primitives.replicated import entries
from quorate.primitives.replicated.arguments import CONDITION
from quorate.primitives.replicated.machine import OK, Result, View
from quorate.primitives.wire.limits import PAGE_ROWS_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.operations import LOOKUP_KEY, Number, Operation

UNCHANGED_OP: Final = 38
"""The number of the query in each type that has it. Never renumber it."""
EVENTS_MAX: Final = 1000
_EVENT_BYTES_MAX: Final = 4 * VALUE_BYTES_MAX

UNCHANGED: Final[Operation] = Operation(
    "UNCHANGED",
    Number("revision"),
    each=(LOOKUP_KEY,),
    least=1,
    most=PAGE_ROWS_MAX,
    level=LEVEL_OF_WHOLE_READS,
    doc="`revision` is that of an earlier answer of this partition",
    answer="CONDITION: an entry has changed since, or the partition has too many later events to tell",
)


def check_unchanged(view: View, args: list[Any], body: bytes) -> Result:
    """Answers UNCHANGED."""
    since: int = args[0]
    if since != view.revision and _may_have_events(view, since, set(args[1:])):
        return CONDITION
    # An entry disappears when its session ends, but has its event only when the cleanup reaches it.
    if view.list_ended_sessions():
        meta, rows = entries.meta_of(view), view.view(entries.ENTRIES)
        for key in args[1:]:
            row = rows.get(entries.row_key(meta, key))
            if row is not None and entries.is_void(view, row):
                return CONDITION
    return OK


def _may_have_events(view: View, since: int, keys: set[bytes]) -> bool:
    if not view.has_history_after(since):
        return True
    events = total_bytes = 0
    for key, size in view.changes_after(since):
        events, total_bytes = events + 1, total_bytes + size
        if not key or key in keys or events > EVENTS_MAX or total_bytes > _EVENT_BYTES_MAX:
            return True
    return False
