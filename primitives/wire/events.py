"""The kinds of events that state machines emit and watches deliver."""

from __future__ import annotations

from typing import Final


class EventKind:
    """Kinds of events, in histories and on the wire. Never renumber. Kinds that are specific to one state
    machine start at 16."""

    PUT: Final = 1
    """A key has a new value."""
    REMOVED: Final = 2
    """A key was removed by a command."""
    EXPIRED: Final = 3
    """A key expired: its time to live ran out, or the session that it was bound to ended."""
    CLEARED: Final = 4
    """All keys were removed at once. The event has no key."""
    DELETED: Final = 5
    """The primitive itself was deleted. This is its last event."""
