"""Header blocks, compared with those of the package hpack."""

from __future__ import annotations

from random import Random
from urllib.parse import unquote

import hpack
import pytest
from hpack.huffman import HuffmanEncoder
from hpack.huffman_constants import REQUEST_CODES, REQUEST_CODES_LENGTH
from hpack.table import HeaderTable

from quorate.shards.frontends.grpc.wire.headers import (
    BEGIN,
    LIST_BYTES_MAX,
    STATIC,
    SUCCESS,
    BadHeaders,
    Decoder,
    Encoder,
    decode_huffman,
    encode_literal,
    encode_text,
)

HUFFMAN = HuffmanEncoder(REQUEST_CODES, REQUEST_CODES_LENGTH)
NAMES = [b":path", b":method", b"grpc-timeout", b"user-agent", b"te", b"x-other"]


def decoded(block: bytes) -> list[tuple[bytes, bytes]]:
    return Decoder().decode(block)


def test_the_table_of_usual_fields_is_the_standards() -> None:
    assert STATIC[1:] == [tuple(field) for field in HeaderTable.STATIC_TABLE]


def test_every_byte_has_the_standards_code() -> None:
    everything = bytes(range(256))
    assert decode_huffman(HUFFMAN.encode(everything)) == everything
    for byte in everything:
        assert decode_huffman(HUFFMAN.encode(bytes((byte,)))) == bytes((byte,))


@pytest.mark.parametrize("code", [b"\xff", b"\x00", b"\x1f\xff", b"\xff\xff\xff\xff", b"\xff\xff\xff\xfc"])
def test_a_wrong_end_of_a_code_is_refused(code: bytes) -> None:
    """A text ends with less than a byte of ones, and without the mark of the end."""
    with pytest.raises(BadHeaders):
        decode_huffman(code)


@pytest.mark.parametrize("seed", range(30))
def test_the_headers_of_another_encoder_arrive(seed: int) -> None:
    random, encoder, decoder = Random(seed), hpack.Encoder(), Decoder()
    for _ in range(60):
        if random.random() < 0.1:
            encoder.header_table_size = random.choice((0, 60, 500, 4096))
        fields = [
            (random.choice(NAMES), random.randbytes(random.choice((0, 1, 20, 300))))
            for _ in range(random.randrange(8))
        ]
        shown = [
            hpack.HeaderTuple(*field) if random.random() < 0.8 else hpack.NeverIndexedHeaderTuple(*field)
            for field in fields
        ]
        assert decoder.decode(encoder.encode(shown, huffman=random.random() < 0.5)) == fields


@pytest.mark.parametrize("seed", range(20))
def test_damaged_blocks_give_the_headers_of_another_decoder_or_an_error(seed: int) -> None:
    random = Random(seed)
    for _ in range(100):
        encoder = hpack.Encoder()
        block = bytearray(encoder.encode([(random.choice(NAMES), random.randbytes(9)) for _ in range(4)]))
        for _ in range(random.randrange(4)):
            block[random.randrange(len(block))] = random.randrange(256)
        del block[random.randrange(len(block) + 9) :]
        try:
            found = decoded(bytes(block))
        except BadHeaders:
            continue
        assert found == [tuple(field) for field in hpack.Decoder().decode(bytes(block), raw=True)]


@pytest.mark.parametrize(
    ("block", "reason"),
    [
        (b"\x80", "no header number 0"),
        (b"\xbe", "no header number 62"),
        (b"\xff\xff\xff\xff\xff\x7f", "a number is too large"),
        (b"\x82\x20", "may not change like this"),
        (b"\x3f\xe2\x1f", "may not change like this"),  # 4097 bytes
        (b"\x00\x01a", "ends early"),
        (b"\x00\x05ab", "ends early"),
    ],
)
def test_a_wrong_block_is_refused_with_the_reason(block: bytes, reason: str) -> None:
    with pytest.raises(BadHeaders, match=reason):
        decoded(block)


def test_a_small_block_cannot_grow_to_any_number_of_headers() -> None:
    """A byte may name a field of 4 KiB that the client has sent once."""
    block = encode_literal(b"a", b"b" * 4000, 0x40) + b"\xbe" * 10_000
    with pytest.raises(BadHeaders, match=str(LIST_BYTES_MAX)):
        decoded(block)


def test_the_usual_answer_has_three_bytes_of_headers() -> None:
    encoder, client = Encoder(), hpack.Decoder()
    first = client.decode(encoder.begin()), client.decode(encoder.end(0, ""))
    assert encoder.is_ready
    assert (encoder.begin(), encoder.end(0, "")) == (BEGIN, SUCCESS)
    assert len(BEGIN + SUCCESS) == 3
    assert (client.decode(BEGIN), client.decode(SUCCESS)) == first
    assert first == ([(":status", "200"), ("content-type", "application/grpc")], [("grpc-status", "0")])


@pytest.mark.parametrize("seed", range(20))
def test_a_client_understands_any_order_of_answers(seed: int) -> None:
    random, encoder, client = Random(seed), Encoder(), hpack.Decoder()
    kind = (":status", "200"), ("content-type", "application/grpc")
    for _ in range(30):
        step = random.randrange(5)
        if step == 0 and random.random() < 0.3:
            encoder.limit_table(0)
            client.max_allowed_table_size = 0
        elif step == 1:
            assert client.decode(encoder.encode_plain(404, b"text/plain", 9))[0] == (":status", "404")
        elif step == 2:
            found = client.decode(encoder.begin() + encoder.end(5, "not found"))
            assert found == [*kind, ("grpc-status", "5"), ("grpc-message", "not found")]
        else:
            assert client.decode(encoder.begin()) == [*kind]
            assert client.decode(encoder.end(0, "")) == [("grpc-status", "0")]


@pytest.mark.parametrize("text", ["", "plain text", "100%", "zwei\nZeilen", "größer als 5 €", "\x7f\0"])
def test_the_text_of_a_failure_arrives_as_it_was(text: str) -> None:
    encoded = encode_text(text)
    assert unquote(encoded.decode("ascii")) == text
    assert all(0x20 <= byte < 0x7F for byte in encoded)


@pytest.mark.parametrize("code", [0, 5])
def test_trailers_announce_a_table_that_has_shrunk_during_the_call(code: int) -> None:
    encoder, client = Encoder(), hpack.Decoder()
    client.decode(encoder.begin())
    encoder.limit_table(0)
    client.max_allowed_table_size = 0
    assert client.decode(encoder.end(code, "")) == [("grpc-status", str(code))]
