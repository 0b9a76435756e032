"""Header blocks of HTTP/2 (HPACK, RFC 7541): a decoder, and an encoder for what a gRPC server sends."""

from __future__ import annotations

from typing import Final

Field = tuple[bytes, bytes]
"""A header field: its name and its value."""

TABLE_BYTES: Final = 4096
"""The maximum size of the HPACK dynamic table at either end: the protocol's default."""
ENTRY_BYTES: Final = 32
"""HPACK's overhead for a field, beside its name and value."""
LIST_BYTES_MAX: Final = 16 * 1024
"""The maximum size of a request's headers, where each field counts as its name and value plus
``ENTRY_BYTES``."""
TEXT_MAX: Final = 1024
"""The text of a status is cut off at this length, so that it fits into a frame."""
_NUMBER_BITS_MAX: Final = 28

_STATIC_TEXTS: Final = (
    ":authority",
    ":method=GET",
    ":method=POST",
    ":path=/",
    ":path=/index.html",
    ":scheme=http",
    ":scheme=https",
    ":status=200",
    ":status=204",
    ":status=206",
    ":status=304",
    ":status=400",
    ":status=404",
    ":status=500",
    "accept-charset",
    "accept-encoding=gzip, deflate",
    "accept-language",
    "accept-ranges",
    "accept",
    "access-control-allow-origin",
    "age",
    "allow",
    "authorization",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-location",
    "content-range",
    "content-type",
    "cookie",
    "date",
    "etag",
    "expect",
    "expires",
    "from",
    "host",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-modified",
    "link",
    "location",
    "max-forwards",
    "proxy-authenticate",
    "proxy-authorization",
    "range",
    "referer",
    "refresh",
    "retry-after",
    "server",
    "set-cookie",
    "strict-transport-security",
    "transfer-encoding",
    "user-agent",
    "vary",
    "via",
    "www-authenticate",
)


def _parse_field(text: str) -> Field:
    name, _, value = text.partition("=")
    return name.encode(), value.encode()


STATIC: Final[list[Field]] = [_parse_field(text) for text in ("", *_STATIC_TEXTS)]
"""HPACK's static table: the fields that any header block can refer to by index, starting at 1."""


class BadHeaders(Exception):
    """Raised when a header block cannot be decoded. The HPACK state is then lost, so the connection's later
    blocks cannot be decoded either."""


class TooManyHeaders(BadHeaders):
    """Raised when a block's headers exceed ``LIST_BYTES_MAX``. The block was read to its end, so later blocks
    can still be decoded."""


# --- Huffman codes ------------------------------------------------------------------------------------------

_SYMBOLS: Final[dict[int, bytes]] = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\0$@[]~",
    14: b"^}",
    15: b"<`{",
    19: b"\\\xc3\xd0",
    20: b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2",
    21: b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6",
    22: b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2\xb5\xb9\xba\xbb\xbd\xbe\xc4\xc6"
    b"\xe4\xe8\xe9",
    23: b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d\x9e\xa5\xa6\xa8\xae\xaf\xb4\xb6"
    b"\xb7\xbc\xbf\xc5\xe7\xef",
    24: b"\t\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed",
    25: b"\xc7\xcf\xea\xeb",
    26: b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff",
    27: b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe",
    28: b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13\x14\x15\x17\x18\x19\x1a\x1b\x1c"
    b"\x1d\x1e\x1f\x7f\xdc\xf9",
    30: b"\n\r\x16",
}
"""The bytes of the Huffman alphabet, by the length of their codes in bits. The code is canonical, so these
lengths and this order determine it."""
_CODE_BITS_MAX: Final = 30


def _build_code_ranges() -> list[tuple[int, int, int, bytes]]:
    """Returns one tuple for each Huffman code length: (end of the range of codes, length, first code,
    symbols). The end and the first code are left-aligned in 30 bits."""
    ranges, code = [], 0
    for length, symbols in _SYMBOLS.items():
        shift = _CODE_BITS_MAX - length
        end = code + (len(symbols) << shift)
        ranges.append((end, length, code, symbols))
        code = end
    return ranges


_RANGES: Final[list[tuple[int, int, int, bytes]]] = _build_code_ranges()
_CODES_END: Final[int] = _RANGES[-1][0]
"""The end of the range of valid Huffman codes. Only the end-of-string code (30 one bits) lies beyond the
range, and that code must not occur in a string."""


def decode_huffman(data: bytes) -> bytes:
    """Decodes a Huffman-coded string. Raises :class:`BadHeaders`."""
    out = bytearray()
    bit_buffer = bits = offset = 0
    end = len(data)
    while True:
        while bits < _CODE_BITS_MAX and offset < end:
            bit_buffer = bit_buffer << 8 | data[offset]
            bits += 8
            offset += 1
        if bits >= _CODE_BITS_MAX:
            next_bits = bit_buffer >> bits - _CODE_BITS_MAX
        else:  # Pad with one bits, as the encoder pads the last byte.
            missing = _CODE_BITS_MAX - bits
            next_bits = (bit_buffer << missing) | (1 << missing) - 1
        if next_bits >= _CODES_END:
            if bits > 7:
                raise BadHeaders("a text has the mark of its end in it")
            return bytes(out)
        for code_end, length, code, symbols in _RANGES:
            if next_bits < code_end:
                if length > bits:
                    raise BadHeaders("a text ends within a character")
                out.append(symbols[next_bits - code >> _CODE_BITS_MAX - length])
                bits -= length
                bit_buffer &= (1 << bits) - 1
                break


# --- Decoding -----------------------------------------------------------------------------------------------


class Decoder:
    """Decodes the header blocks of one connection, in their order."""

    __slots__ = ("_entries", "_limit", "_size", "changes")

    def __init__(self) -> None:
        self._entries: list[Field] = []
        """The dynamic table. Its newest entry is the last."""
        self._size = 0
        self._limit = TABLE_BYTES
        self.changes = 0
        """How often the dynamic table has changed. While this number stays the same, equal blocks decode to
        equal headers."""

    def decode(self, block: bytes) -> list[Field]:
        """Decodes a header block into (name, value) pairs. Raises :class:`BadHeaders`."""
        fields: list[Field] = []
        offset, end, size = 0, len(block), 0
        while offset < end:
            first = block[offset]
            if first >= 0x80:
                index, offset = _read_integer(block, offset, 0x7F)
                field = self._entry(index)
            elif first >= 0x40:
                field, offset = self._read_literal(block, offset, 0x3F)
                self._add(field)
            elif first >= 0x20:
                limit, offset = _read_integer(block, offset, 0x1F)
                if limit > TABLE_BYTES or size:
                    raise BadHeaders("the size of the table may not change like this")
                self.changes += 1
                self._limit = limit
                self._make_room(0)
                continue
            else:
                field, offset = self._read_literal(block, offset, 0x0F)
            size += len(field[0]) + len(field[1]) + ENTRY_BYTES
            if size <= LIST_BYTES_MAX:
                fields.append(field)
        if size > LIST_BYTES_MAX:
            raise TooManyHeaders(f"a request has more than {LIST_BYTES_MAX} bytes of headers")
        return fields

    def _entry(self, index: int) -> Field:
        if 0 < index < len(STATIC):
            return STATIC[index]
        back = index - len(STATIC) + 1
        if not 0 < back <= len(self._entries):
            raise BadHeaders(f"there is no header number {index}")
        return self._entries[-back]

    def _read_literal(self, block: bytes, offset: int, mask: int) -> tuple[Field, int]:
        index, offset = _read_integer(block, offset, mask)
        if index:
            name = self._entry(index)[0]
        else:
            name, offset = _read_string(block, offset)
        value, offset = _read_string(block, offset)
        return (name, value), offset

    def _add(self, field: Field) -> None:
        size = len(field[0]) + len(field[1]) + ENTRY_BYTES
        self.changes += 1
        self._make_room(size)
        if size <= self._limit:
            self._entries.append(field)
            self._size += size

    def _make_room(self, size: int) -> None:
        """Removes the oldest entries until there is room for ``size`` bytes."""
        removed = 0
        while removed < len(self._entries) and self._size + size > self._limit:
            name, value = self._entries[removed]
            self._size -= len(name) + len(value) + ENTRY_BYTES
            removed += 1
        if removed:
            del self._entries[:removed]


def _read_integer(block: bytes, offset: int, mask: int) -> tuple[int, int]:
    """Reads an HPACK integer that starts in the ``mask`` bits of the byte at ``offset``. Returns the integer,
    and the offset of the next byte."""
    if offset >= len(block):
        raise BadHeaders(_TRUNCATED_TEXT)
    number = block[offset] & mask
    offset += 1
    if number < mask:
        return number, offset
    shift = 0
    while offset < len(block) and shift < _NUMBER_BITS_MAX:
        byte = block[offset]
        offset += 1
        number += (byte & 0x7F) << shift
        if byte < 0x80:
            return number, offset
        shift += 7
    raise BadHeaders(_TRUNCATED_TEXT if shift < _NUMBER_BITS_MAX else "a number is too large")


def _read_string(block: bytes, offset: int) -> tuple[bytes, int]:
    is_huffman = offset < len(block) and block[offset] >= 0x80
    length, offset = _read_integer(block, offset, 0x7F)
    end = offset + length
    if end > len(block):
        raise BadHeaders(_TRUNCATED_TEXT)
    text = block[offset:end]
    return decode_huffman(text) if is_huffman else text, end


_TRUNCATED_TEXT: Final = "a header block ends early"


# --- Encoding -----------------------------------------------------------------------------------------------


def encode_literal(name: bytes, value: bytes, first_byte: int = 0) -> bytes:
    """Encodes a header field as an HPACK literal. With the default ``first_byte``, the field is not added to
    the dynamic table."""
    return b"".join(
        (bytes((first_byte,)), _encode_length(len(name)), name, _encode_length(len(value)), value)
    )


def reply_fields(status: int, kind: bytes) -> list[Field]:
    """Returns the headers of a non-gRPC response, for any HTTP version. The status and the content length are
    not included."""
    fields: list[Field] = [(b"content-type", kind)]
    if status == 401:  # RFC 6750, 3
        fields.append((b"www-authenticate", b"Bearer"))
    elif status == 405:  # RFC 9110, 15.5.6
        fields.append((b"allow", b"GET, POST"))
    return fields


def _encode_length(length: int) -> bytes:
    if length < 0x7F:
        return bytes((length,))
    length -= 0x7F
    out = bytearray((0x7F,))
    while length > 0x7F:
        out.append(length & 0x7F | 0x80)
        length >>= 7
    out.append(length)
    return bytes(out)


_STATUS_OK: Final = b"\x88"
_TYPE: Final = b"content-type", b"application/grpc"
_SUCCESS: Final = b"grpc-status", b"0"
_ADD_TO_TABLE: Final = 0x40
"""The first byte of a literal field that is added to the dynamic table."""
_NEWEST_ENTRY: Final = b"\xbe"
"""The one-byte reference to the newest entry of the dynamic table."""
_SECOND_NEWEST_ENTRY: Final = b"\xbf"


class Encoder:
    """Encodes the headers that begin a response, and the trailers that end it.

    The two fields that every successful response has, ``content-type`` and ``grpc-status``, are added to the
    client's dynamic table. From then on they take a byte each.
    """

    __slots__ = ("_fields_in_table", "_prefix", "_uses_table", "is_ready")

    def __init__(self) -> None:
        self._uses_table = True
        self._fields_in_table = 0
        """How many of the fields ``content-type`` and ``grpc-status`` are in the client's dynamic table."""
        self._prefix = b""
        """The bytes with which the next block has to begin."""
        self.is_ready = False
        """Whether ``content-type`` and ``grpc-status`` are both in the client's dynamic table. The
        precomputed :data:`BEGIN` and :data:`SUCCESS` can then be sent."""

    def limit_table(self, size: int) -> None:
        """Applies the client's limit on the size of its dynamic table. A table smaller than the default is
        not used at all."""
        if size < TABLE_BYTES and self._uses_table:
            self._uses_table = self.is_ready = False
            self._prefix = b"\x20"

    def begin(self, *extra_fields: Field) -> bytes:
        """Encodes the headers that precede a response's first message."""
        prefix, self._prefix = self._prefix, b""
        rest = b"".join([encode_literal(name, value) for name, value in extra_fields])
        if not self._uses_table:
            return prefix + _STATUS_OK + encode_literal(*_TYPE) + rest
        if self._fields_in_table:
            return _STATUS_OK + (_NEWEST_ENTRY if self._fields_in_table == 1 else _SECOND_NEWEST_ENTRY) + rest
        self._fields_in_table = 1
        return _STATUS_OK + encode_literal(*_TYPE, _ADD_TO_TABLE) + rest

    def end(self, code: int, text: str) -> bytes:
        """Encodes the trailers with the call's status. They always follow a block from :meth:`begin`."""
        # The client may have shrunk the table since the headers were sent.
        prefix, self._prefix = self._prefix, b""
        if code:
            message = encode_literal(b"grpc-message", encode_text(text[:TEXT_MAX])) if text else b""
            return prefix + encode_literal(b"grpc-status", str(code).encode()) + message
        if not self._uses_table:
            return prefix + encode_literal(*_SUCCESS)
        if self._fields_in_table == 1:
            self._fields_in_table = 2
            self.is_ready = True
            return encode_literal(*_SUCCESS, _ADD_TO_TABLE)
        return SUCCESS

    def encode_plain(self, status: int, kind: bytes, length: int) -> bytes:
        """Encodes the headers of a non-gRPC response. ``kind`` is the content type, and ``length`` is -1 if
        it is not known."""
        prefix, self._prefix = self._prefix, b""
        fields = [(b":status", b"%d" % status), *reply_fields(status, kind)]
        if length >= 0:
            fields.append((b"content-length", b"%d" % length))
        return prefix + b"".join([encode_literal(name, value) for name, value in fields])


BEGIN: Final = _STATUS_OK + _SECOND_NEWEST_ENTRY
"""The encoded response headers, valid once ``content-type`` and ``grpc-status`` are in the client's dynamic
table."""
SUCCESS: Final = _NEWEST_ENTRY
"""The encoded trailers of a successful call, valid once ``grpc-status`` is in the client's dynamic table."""


def encode_text(text: str) -> bytes:
    """Percent-encodes a status message for ``grpc-message``. It escapes ``%``, and every byte that is not
    printable ASCII."""
    if text.isascii() and text.isprintable() and "%" not in text:
        return text.encode()
    return b"".join(
        [
            b"%c" % byte if 0x20 <= byte < 0x7F and byte != 0x25 else b"%%%02X" % byte
            for byte in text.encode("utf-8", "replace")
        ]
    )
