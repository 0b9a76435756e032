"""Notices what a call of a user's state machine changes in its rows."""

from __future__ import annotations

import marshal
from typing import Any, Final

_WITHOUT_REFERENCES: Final = 2
"""Later formats of ``marshal`` depend on what else refers to an object."""


def fingerprint(value: Any) -> bytes:
    """Returns bytes that change with the value; empty if it has types such as ``datetime``. That takes a
    tenth of the time of encoding it."""
    try:
        return marshal.dumps(value, _WITHOUT_REFERENCES)
    except ValueError:
        return b""
