"""Quorate's version. After a change, ``make generated`` copies it to the files that cannot read it.

Code reads the version from this module, not from the installed package's metadata. The metadata would be
wrong for an editable installation of an earlier commit, and for sources on ``PYTHONPATH``.
"""

from __future__ import annotations

from typing import Final

VERSION: Final = "2.0.0"
