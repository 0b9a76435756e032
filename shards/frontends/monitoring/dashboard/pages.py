"""The dashboard's HTTP routes: its static files, the stream of live updates, and the API for single queries
and changes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from importlib.resources import files
from typing import Any, Final, cast

import msgspec
import trio
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from quorate.primitives.errors import OutcomeUnknown, ProtocolError, QuorateError, TooLarge
from quorate.primitives.exception_groups import first_leaf_error
from quorate.router.client.admin import retry_refused
from quorate.router.client.client import Client
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import Denied
from quorate.shards.frontends.monitoring.dashboard.console import ClusterPoller
from quorate.shards.frontends.monitoring.dashboard.permission import (
    CHANGING,
    READING,
    Refusal,
    admit,
    refusal_of,
)
from quorate.shards.frontends.monitoring.dashboard.questions import Questions, WrongQuestion

POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
HEADERS: Final = {
    "content-security-policy": POLICY,
    "x-content-type-options": "nosniff",
    "x-frame-options": "DENY",
    "referrer-policy": "no-referrer",
    "cross-origin-resource-policy": "same-origin",
    "cross-origin-opener-policy": "same-origin",
    "cache-control": "no-store",
}
QUERY_TIMEOUT_S: Final = 8.0
"""The timeout for a dashboard query to the cluster. It is shorter than the port's timeout for a whole
request."""
_RETRY_S: Final = 0.25
"""The seconds to wait before retrying a query that the cluster has refused."""
_TYPES: Final = {
    "html": "text/html; charset=utf-8",
    "css": "text/css; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}

Ask = Callable[[dict[str, Any]], Awaitable[Any]]


class Pages:
    """The HTTP handlers of the dashboard."""

    def __init__(self, console: ClusterPoller, door: Door) -> None:
        self._console: Final = console
        self._door: Final = door
        questions = Questions(console.client, console.ids)
        self._reads: Final[dict[str, Ask]] = {
            "primitives": questions.primitives,
            "namespaces": questions.namespaces,
            "primitive": questions.primitive,
            "queues": questions.queues,
            "queue": questions.queue,
            "slots": questions.slots,
            "sessions": questions.sessions,
            "session": questions.session,
            "clients": questions.clients,
            "group": questions.group,
        }
        self._changes: Final[dict[str, Callable[[Client, dict[str, Any]], Awaitable[Any]]]] = {
            "move-leader": questions.move_leader,
            "move-slots": questions.move_slots,
            "end-session": questions.end_session,
        }
        self._files: Final = {
            entry.name: entry.read_bytes()
            for entry in (files(__package__) / "assets").iterdir()
            if entry.name.rpartition(".")[2] in _TYPES
        }
        self.routes: Final = [
            Route("/", self._serve_file),
            Route("/assets/{name}", self._serve_file),
            Route("/api/live", self._serve_live),
            Route("/api/{name}", self._serve_query),
            Route("/api/{name}", self._serve_change, methods=["POST"]),
        ]

    async def _serve_file(self, request: Request) -> Response:
        name = request.path_params.get("name", "index.html")
        content = self._files.get(name)
        if content is None:
            return Response("there is no such page\n", 404, HEADERS, "text/plain")
        return Response(content, 200, HEADERS, _TYPES[name.rpartition(".")[2]])

    async def _serve_live(self, request: Request) -> Response:
        caller = await self._admit(request)
        if isinstance(caller, Response):
            return caller
        if self._console.is_full:
            return _json_response({"error": "This node serves as many dashboards as it may."}, 503)
        return _Stream(self._stream_updates(caller), 200, HEADERS, "text/event-stream")

    async def _stream_updates(self, caller: Caller) -> AsyncGenerator[bytes]:
        """Yields server-sent events: first the complete state, then each change. The stream ends when the
        caller loses the right to read."""
        with (
            self._console.open_viewer() as viewer,
            suppress(Denied),
        ):  # The page reconnects, and then learns why.
            yield b": quorate\n\n"
            while True:
                with self._door.gate.while_permitted(caller, READING):
                    update = await viewer.next()
                yield b"data: " + msgspec.json.encode(update) + b"\n\n"

    async def _serve_query(self, request: Request) -> Response:
        caller = await self._admit(request)
        if isinstance(caller, Response):
            return caller
        ask = self._reads.get(request.path_params["name"])
        if ask is None:
            return _NOT_FOUND_RESPONSE
        try:
            # The query runs with the node's own rights. So check that the caller keeps its right to read
            # until the answer is ready.
            with self._door.gate.while_permitted(caller, READING):
                answer = await _answer(ask, dict(request.query_params))
            self._door.gate.require(caller, READING)
        except Denied as denied:
            refusal = refusal_of(denied.denial, READING, caller)
            return _json_response({"error": refusal.text}, refusal.status)
        return answer

    async def _serve_change(self, request: Request) -> Response:
        caller = await self._admit(request, changes=True)
        if isinstance(caller, Response):
            return caller
        try:
            arguments = msgspec.json.decode(await request.body(), type=dict[str, Any])
        except (msgspec.DecodeError, RecursionError) as error:
            return _json_response({"error": f"the request is not a JSON object: {error}"}, 400)
        change = self._changes.get(request.path_params["name"])
        if change is None:
            return _NOT_FOUND_RESPONSE

        async def act(arguments: dict[str, Any]) -> Any:
            async with self._console.connect_as(caller) as client:
                return await change(client, arguments)

        return await _answer(act, arguments)

    async def _admit(self, request: Request, *, changes: bool = False) -> Caller | Response:
        """Authorizes a request, and returns its caller. Returns an error response instead if the request is
        not permitted, or comes from another site's page."""
        origin, site = request.headers.get("origin"), request.headers.get("sec-fetch-site")
        own_origin = f"{request.url.scheme}://{request.headers.get('host', '')}"
        if (origin is not None and origin.lower() != own_origin.lower()) or (changes and origin is None):
            return _json_response({"error": "only the dashboard's own page may ask this"}, 403)
        if site is not None and site not in ("same-origin", "none"):
            return _json_response({"error": "only the dashboard's own page may ask this"}, 403)
        if changes and request.headers.get("content-type") != "application/json":
            return _json_response({"error": "the request must be application/json"}, 415)
        verdict = await admit(self._door, request, CHANGING if changes else READING)
        return (
            _json_response({"error": verdict.text}, verdict.status)
            if isinstance(verdict, Refusal)
            else verdict
        )


class _Stream(StreamingResponse):
    """A streaming response that closes its generator when the client disconnects."""

    async def stream_response(self, send: Any) -> None:
        """Sends the response, and closes the body's generator afterwards, even on an error."""
        async with aclosing(cast(AsyncGenerator[bytes], self.body_iterator)):
            await super().stream_response(send)


async def _ask_once(ask: Ask, arguments: dict[str, Any]) -> Any:
    """Runs a query once. A query may ask several groups concurrently. If several of these requests fail, only
    the first error is raised."""
    try:
        return await ask(arguments)
    except* (WrongQuestion, QuorateError) as errors:
        error = first_leaf_error(errors)
    raise error


async def _answer(ask: Ask, arguments: dict[str, Any]) -> Response:
    """Runs a query, and returns its result or error as a JSON response. Retries the query as long as the
    cluster refuses it without running it. That happens during a leader change, for example."""
    with trio.move_on_after(QUERY_TIMEOUT_S) as limit:
        try:
            return _json_response(
                await retry_refused(lambda: _ask_once(ask, arguments), _RETRY_S, limit.deadline)
            )
        except (WrongQuestion, TooLarge, ProtocolError) as error:  # ProtocolError: a node's "bad request".
            return _json_response({"error": str(error)}, 400)
        except QuorateError as error:
            return _json_response({"error": str(error)}, 504 if isinstance(error, OutcomeUnknown) else 503)
    return _json_response({"error": f"the cluster did not answer within {QUERY_TIMEOUT_S:g} s"}, 504)


def _json_response(value: Any, status: int = 200) -> Response:
    headers = {**HEADERS, "www-authenticate": "Bearer"} if status == 401 else HEADERS
    return Response(msgspec.json.encode(value), status, headers, "application/json")


_NOT_FOUND_RESPONSE: Final = _json_response({"error": "there is no such question"}, 404)
