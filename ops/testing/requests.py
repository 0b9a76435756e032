"""Requests from a test program to the process that starts nodes. Importing this module loads none of the
node's code."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

Flags = Mapping[str, str | int | list[str]]
"""Flags of ``quorate serve``, without dashes."""


class Start(msgspec.Struct, frozen=True, tag=True):
    """A request to start a node. The node's end of its control socket is passed with the request. The answer
    is the node's process id."""

    options: Flags
    log: str
    """File for everything that the node prints."""
    folders: list[str] = []
    """The test program's ``sys.path``. The node adds it to its own."""
    salt: str = ""
    """The test program's ``QUORATE_SALT``, which may have changed since the launcher started."""


class Signal(msgspec.Struct, frozen=True, tag=True):
    """Send a signal to a node, if it still runs. The answer is 0."""

    pid: int
    number: int


class Wait(msgspec.Struct, frozen=True, tag=True):
    """Wait for an exiting node. The answer is its exit code, or the negative number of the signal that killed
    it."""

    pid: int


class Delete(msgspec.Struct, frozen=True, tag=True):
    """Delete a directory when the test program ends. The answer is 0."""

    directory: str


Request = Start | Signal | Wait | Delete
