"""CRC-32C, the checksum of everything on disk.

``zlib.crc32`` cannot be used instead, because it has a different polynomial. Without its compiled extension,
google-crc32c computes the same checksum in Python, about a hundred times slower; a warning at import says so.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable
from typing import Final

import google_crc32c

IS_PURE_PYTHON: Final[bool] = google_crc32c.implementation != "c"
"""Whether only the pure-Python implementation is installed."""

if IS_PURE_PYTHON:
    warnings.warn(
        "google-crc32c has no compiled extension here: every log record is checksummed in pure Python, "
        "which makes the node many times slower; install a wheel of google-crc32c built with the extension",
        RuntimeWarning,
        stacklevel=2,
    )


_compute_crc: Final[Callable[[bytes], int]] = google_crc32c.value


def crc32c(data: bytes) -> int:
    """CRC-32C (Castagnoli) of ``data``, 32 bits unsigned."""
    return _compute_crc(data)


def crc32c_extend(crc: int, data: bytes) -> int:
    """Extends a running checksum. ``crc`` is the checksum of the bytes that precede ``data``. Returns the
    checksum of those bytes followed by ``data``."""
    return int(google_crc32c.extend(crc, data))
