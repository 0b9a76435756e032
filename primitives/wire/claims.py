"""The holders of a primitive and the sessions that wait for it, so that operators can see who blocks whom."""

from __future__ import annotations

from typing import Any, NamedTuple


class Claim(NamedTuple):
    """A session that holds something, or waits for it."""

    session: int
    """The session's number in the partition's slot."""
    waits: bool
    """True if the session waits, False if it holds."""
    what: str = ""
    """A description of what the session holds or wants, such as ``3 permits``. Empty if the primitive has
    only one thing to hold."""
    key: bytes = b""
    """For the lock on a key of a map: the encoded key."""
    number: int = 0
    """The holder's fencing token, or the sequence number of the waiting command. The number distinguishes
    this claim from later claims of the same session."""


class Release(NamedTuple):
    """Describes the command that would release a grant. The command also serves to identify the grant."""

    op: int
    args: list[Any]
    end_ms: int = 0
    """The log time at which the grant expires on its own, or 0 if it does not expire."""
