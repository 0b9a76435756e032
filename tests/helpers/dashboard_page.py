"""Questions to a node's dashboard over HTTP, without a browser."""

from __future__ import annotations

import json
from typing import Any

import trio


class Page:
    """Asks a node's dashboard, as its own page does."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.own = f"http://127.0.0.1:{port}"

    async def ask(
        self, target: str, body: Any = None, headers: dict[str, str] | None = None
    ) -> tuple[int, dict[str, str], str]:
        """Status, headers and text. A ``body`` is posted as JSON."""
        data = b"" if body is None else json.dumps(body).encode()
        usual = {"host": f"127.0.0.1:{self.port}", "connection": "close"}
        if body is not None:
            usual |= {"origin": self.own, "content-type": "application/json"}
            usual["content-length"] = str(len(data))
        lines = [f"{'GET' if body is None else 'POST'} {target} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in {**usual, **(headers or {})}.items() if value]
        async with await trio.open_tcp_stream("127.0.0.1", self.port) as stream:
            await stream.send_all("\r\n".join([*lines, "", ""]).encode() + data)
            answer = b"".join([part async for part in stream])
        head, _, text = answer.partition(b"\r\n\r\n")
        status, *fields = head.decode().split("\r\n")
        return int(status.split()[1]), dict(line.split(": ", 1) for line in fields), text.decode()

    async def answer(self, target: str, body: Any = None) -> Any:
        """The answer to a question that is granted."""
        status, _, text = await self.ask(target, body)
        assert status == 200, text
        return json.loads(text)

    async def news(self, *, until: str) -> dict[str, Any]:
        """The first news that have rows in this section."""
        async with await trio.open_tcp_stream("127.0.0.1", self.port) as stream:
            await stream.send_all(f"GET /api/live HTTP/1.1\r\nhost: 127.0.0.1:{self.port}\r\n\r\n".encode())
            found = b""
            async for part in stream:
                found += part
                for line in found.split(b"\n")[:-1]:
                    news = json.loads(line[6:]) if line.startswith(b"data: ") else {}
                    if news.get(until):
                        return news
        raise AssertionError(found)
