"""TLS connections of programs that do not keep to the protocol."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Final

from tests.fuzz.disorder import disordered, mutated
from tests.helpers.odd_certificates import ALICE, ODD, der, extension, sign

ALERT: Final = b"\x15\x03\x03\x00\x02"
"""What an alert begins with. Its level and its number follow."""
_HEADER_BYTES: Final = 5
_FLIGHTS_MAX: Final = 5
_LENGTH: Final = 16 * 1024
_EXTENSIONS: Final = (
    "551d11",
    "551d0e",
    "551d13",
    "551d1f",
    "551d20",
    "551d25",
    "551d1e",
    "2b06010505070101",
)


def records(data: bytes) -> Iterator[bytes]:
    """The TLS records in ``data``."""
    while len(data) > _HEADER_BYTES:
        end = _HEADER_BYTES + int.from_bytes(data[3:_HEADER_BYTES], "big")
        yield data[:end]
        data = data[end:]


def alert(random: Random) -> bytes:
    """An alert, mostly the one that says goodbye."""
    level, number = random.choice((1, 2, random.randrange(256))), random.choice((0, random.randrange(256)))
    return ALERT + bytes((level, number))


def signed(directory: Path, random: Random) -> ssl.SSLContext | None:
    """A client with a certificate that the CA has signed, whatever is in it. None if OpenSSL does not even
    load it."""
    subject, odd = random.choice(list(ODD.values()))
    if random.randrange(2):
        value = mutated([odd, der(0x30, der(0x82, b"a.test"), der(0x87, b"\x7f\0\0\1"))], random)
        odd = extension(random.choice(_EXTENSIONS), value, random.choice((b"", b"\1\1\0", b"\1\1\xff")))
    if not random.randrange(4):
        subject = der(0x30, mutated([ALICE[2:]], random))
    files = sign(directory, f"odd-{random.getrandbits(64)}", subject, odd)
    context = client(directory)
    try:
        context.load_cert_chain(str(files.cert), str(files.key))
    except ssl.SSLError:
        return None
    return context


def client(directory: Path, name: str = "") -> ssl.SSLContext:
    """A client, with the certificate of ``name`` if there is one."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(directory / "ca.crt")
    context.check_hostname = False
    if name:
        context.load_cert_chain(directory / f"{name}.crt", directory / f"{name}.key")
    return context


def converse(
    stream: socket.socket, context: ssl.SSLContext, messages: Sequence[bytes], random: Random
) -> None:
    """Shakes hands and sends the messages, perhaps in disorder, with alerts and garbage in between. Raises
    OSError once the other end has had enough."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    breaks_at = random.choice((0, 1, _FLIGHTS_MAX, _FLIGHTS_MAX, _FLIGHTS_MAX))
    is_open = False
    for flight in range(_FLIGHTS_MAX):
        try:
            tls.do_handshake()
            is_open = True
        except ssl.SSLWantReadError:
            pass
        own = list(records(outgoing.read()))
        if flight >= breaks_at:
            own = [*disordered(own, random, own), alert(random)]
        stream.sendall(b"".join(own))
        if is_open:
            break
        data = stream.recv(_LENGTH)
        if not data:
            return
        incoming.write(data)
    for message in messages:
        if not is_open:
            break
        tls.write(message)
        sent = list(records(outgoing.read()))
        if not random.randrange(8):
            sent = [*disordered(sent, random, sent), *([alert(random)] if random.randrange(2) else [])]
        stream.sendall(b"".join(sent))
