"""The holders of a primitive and the sessions that wait for it, so that operators can see who blocks whom."""

from __future__ import annotations

from typing import NamedTuple


class Claim(NamedTuple):
    """A session that holds something, or waits for it."""

    session: int
    """The session's number in the partition's slot."""
    waits: bool
    """Whether it waits."""
    what: str = ""
    """The thing that it holds or wants, in words; empty if there is only one thing."""
    key: bytes = b""
    """The encoded key of the map whose lock this is."""
    number: int = 0
    """The token of what is held, or the sequence of the command that waits. It tells this claim from a later
    one of the same session."""
