"""Asks a node as an administrator does."""

from __future__ import annotations

import trio
import trio.lowlevel
import trio.testing

import quorate


async def ask(port: int, target: str, *headers: str, host: str = "127.0.0.1") -> tuple[int, str]:
    """The status and the text of a page."""
    stream = await trio.open_tcp_stream("127.0.0.1", port)
    async with stream:
        lines = [f"GET {target} HTTP/1.1", f"host: {host}", "connection: close", *headers, "", ""]
        await stream.send_all("\r\n".join(lines).encode())
        answer = b"".join([part async for part in stream])
    head, _, body = answer.partition(b"\r\n\r\n")
    return int(head.split()[1]), body.decode()


async def reached(client: quorate.Client) -> None:
    """Waits until a quota of the first namespace is reached."""
    while True:
        if (await client.admin("quotas"))["quotas"][0]["reached"]:
            return
        await trio.sleep(0.05)
