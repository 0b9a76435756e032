"""Users' files become text, or are refused with the cause and the remedy."""

from __future__ import annotations

import io
from itertools import batched

import pytest

from quorate.router.small_files import NotText, decode_chunks, decode_lines, decode_text

TEXT = "one\r\nzoë 😀\rthree\n"


def in_chunks(content: bytes, size: int) -> str:
    return "".join(decode_chunks(bytes(chunk) for chunk in batched(content, size, strict=False)))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", [TEXT, "a", ""])
def test_a_byte_order_mark_chooses_the_encoding_and_is_dropped(text: str, encoding: str) -> None:
    content = f"\ufeff{text}".encode(encoding)
    assert decode_text(content) == in_chunks(content, 1) == decode_text(text.encode()) == text


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", ""])
def test_lines_may_have_any_ends(end: str) -> None:
    stream = io.BytesIO(f"{TEXT}four{end}".encode("utf-16"))
    assert list(decode_lines(stream, 100)) == ["one", "zoë 😀", "three", "four"]


@pytest.mark.parametrize("size", [1, 5, 100])
@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"one\nzo\xeb two", "line 2: byte 6 is not UTF-8"),
        (b"\xef\xbb\xbfone\nzo\xeb", "line 2: byte 9 is not UTF-8"),
        ("a\nb".encode("utf-16")[:-1], "line 2: byte 6 is not UTF-16"),
        *[(TEXT.encode(f"utf-{form}"), "line 1: it has zero bytes") for form in ("16-le", "16-be", "32")],
        (f"\ufeff{TEXT}".encode("utf-32-be"), "line 1: it has zero bytes"),
    ],
)
def test_any_other_encoding_is_refused_with_its_place(content: bytes, cause: str, size: int) -> None:
    with pytest.raises(NotText, match=f"^{cause}.*; save it as UTF-8$"):
        in_chunks(content, size)
