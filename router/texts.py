"""Text files in the encodings in which systems save them. Windows writes UTF-16, or a byte order mark before
UTF-8."""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"), (codecs.BOM_UTF32_LE, "utf-32"), (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"), (codecs.BOM_UTF16_BE, "utf-16"),
)
"""Each byte order mark and its encoding. One of UTF-32 begins like one of UTF-16."""


def encoding_of(content: bytes) -> str:
    """The encoding of a text that begins with a byte order mark or an ASCII character."""
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return encoding
    if content[1:2] == b"\0":
        return "utf-16-le"
    return "utf-16-be" if content[:1] == b"\0" else "utf-8"


def decode_text(content: bytes, errors: str = "strict") -> str:
    """The text, without a byte order mark. Raises ValueError unless ``errors`` is "replace"."""
    return content.decode(encoding_of(content), errors)
